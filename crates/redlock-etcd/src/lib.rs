//! Leases on etcd, for tokio: the same `Lock` and `Lease` as on Redis.
//!
//! etcd keeps what it has granted although machines crash and networks fail, as long as a majority
//! of its members works. Use it if two holders would do harm, and a pause of some seconds would
//! not.
//!
//! This crate has the node, [`EtcdNode`]. The other types are those of `redlock-tokio`, which your
//! program needs too:
//!
//! | type | what it is |
//! | --- | --- |
//! | **[`Manager`](redlock_tokio::Manager)** | the connections. Make one from the node, and clone it |
//! | **[`Lock`](redlock_tokio::Lock)** | a resource and its settings |
//! | **[`Lease`](redlock_tokio::Lease)** | a lock that is held |
//!
//! ```no_run
//! use redlock_etcd::EtcdNode;
//! use redlock_tokio::{Config, Manager};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let members = ["http://etcd-a:2379", "http://etcd-b:2379", "http://etcd-c:2379"];
//! let manager = Manager::single(EtcdNode::new(members), Config::default())?;
//!
//! let lock = manager.lock("orders:42");
//! let token = lock.run(async |lease| lease.require_fencing_token()).await; // every lease has one
//! manager.close().await;
//! println!("{}", token??);
//! # Ok(())
//! # }
//! ```
//!
//! The README says what differs from Redis, what operators must do, and what it costs.
//!
//! # Features
//!
//! - `tls`: `https` URLs and client certificates.

#![forbid(unsafe_code)]
#![warn(clippy::exhaustive_enums, clippy::exhaustive_structs)]

mod api;
mod backoff;
mod check;
mod cluster;
mod keys;
mod line;
mod node;
mod provider;
mod reader;
#[cfg_attr(not(feature = "tls"), path = "no_tls.rs")]
mod tls;
mod transport;
mod watch;

pub use node::EtcdNode;
#[doc(hidden)]
pub use reader::KeyPage;
pub use reader::{HeldKey, KeyReader};
