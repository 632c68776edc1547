//! Leases on etcd, for tokio: the same `Lock` and `Lease` as on Redis.
//!
//! etcd keeps what it has granted although machines crash and networks fail, as long as a majority of its members works.
//! Use it if two holders would do harm, and a pause of some seconds would not.
//!
//! ```no_run
//! use redlock_etcd::EtcdNode;
//! use redlock_tokio::{Config, Manager};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let etcd = EtcdNode::new(["http://10.0.0.1:2379", "http://10.0.0.2:2379", "http://10.0.0.3:2379"]);
//! let manager = Manager::single(etcd, Config::default())?;
//!
//! let lease = manager.lock("orders:42").acquire().await?;
//! println!("{:?}", lease.fencing_token()); // every lease has one
//! lease.release().await?;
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
mod check;
mod cluster;
mod keys;
mod line;
mod node;
mod reader;
#[cfg(feature = "tls")]
mod tls;
mod transport;
mod watch;

pub use node::EtcdNode;
#[doc(hidden)]
pub use reader::KeyPage;
pub use reader::{HeldKey, KeyReader};
