//! Redis-backed distributed leases for programs with threads.
//!
//! The API of `redlock-tokio` without `async`. Calls block their thread. One background thread runs
//! the connections and renews leases while your threads work. Most programs need three types:
//!
//! | type | what it is | begin with |
//! | --- | --- | --- |
//! | **[`Manager`]** | the connections. Make one, and clone it | [`single`](Manager::single), [`redlock`](Manager::redlock), [`lock`](Manager::lock), [`close`](Manager::close) |
//! | **[`Lock`]** | a resource and its settings | [`run`](Lock::run), [`acquire`](Lock::acquire), [`ttl`](Lock::ttl), [`fencing`](Lock::fencing) |
//! | **[`Lease`]** | a lock that is held | [`check`](Lease::check), [`lost`](Lease::lost), [`extend`](Lease::extend), [`release`](Lease::release) |
//!
//! ```no_run
//! use redlock_blocking::{Config, Manager};
//!
//! # fn copy(shard: u32) -> Result<u64, std::io::Error> { Ok(shard.into()) }
//! # fn main() -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
//! let manager = Manager::single("redis://127.0.0.1:6379", Config::default())?;
//! let lock = manager.lock("lock:nightly-report");
//! let rows = lock.run(|lease| {
//!     let mut rows = 0;
//!     for shard in 0..8 {
//!         lease.check()?; // fails if the lease is lost; needs no network
//!         rows += copy(shard)?;
//!     }
//!     Ok::<_, Box<dyn std::error::Error + Send + Sync>>(rows)
//! })??;
//! println!("{rows} rows");
//! # Ok(())
//! # }
//! ```
//!
//! # Other tasks
//!
//! | task | where |
//! | --- | --- |
//! | set the ttl, timeouts and attempts | [`ConfigBuilder`], from [`Config::builder`] |
//! | handle an error. Print it with `{}`, which names the server and the cause | [`Error`], [`RunError`], [`Error::is_taken`] |
//! | connect to Sentinel or a Cluster, or with TLS (feature `rustls`) | [`Address`] |
//! | lock several resources, or one of several | [`Locks`], [`AnyLock`] |
//! | lease the items of a queue | the module `claims`, with the feature `claims` |
//! | test without a server | [`MemoryServer`] |
//! | monitor a service | [`Health`], [`Stats`], and [`events`] for listeners and logs |
//!
//! The source tree has a tutorial in `docs/guide`, and whole programs in `docs/recipes`.
//!
//! # What is guaranteed, and what is not
//!
//! Until [`Lease::valid_for`] is over, no other client of the same nodes holds the lease, under the
//! assumptions in `docs/guide/7-guarantees.md`, such as clocks that run steadily. A process that
//! was paused does not know that. If two holders would do harm, let the protected resource check
//! [`Lease::fencing_token`].
//!
//! # In async programs
//!
//! A task of tokio, smol or async-std may call this crate. The calls do not panic, but they block
//! the runtime's thread. Use `spawn_blocking`, or the crate for that runtime. A node with TLS is
//! connected by a task on smol's global executor, so do not call this crate from a task there.
//!
//! # After a fork
//!
//! Threads and connections do not survive a `fork`. If a process has used this crate, every call in
//! its child that needs a server fails with [`Error::NoRuntime`], and dropping a lease or a manager
//! does nothing there. So the parent's leases are safe. A process may fork first and use this crate
//! afterwards.

#![forbid(unsafe_code)]
#![warn(clippy::exhaustive_enums, clippy::exhaustive_structs)]

mod any_lock;
mod background;
#[cfg(feature = "claims")]
pub mod claims;
mod close_on_drop;
mod holder_watch;
mod lease;
mod lock;
mod locks;
mod lost;
mod manager;
#[cfg(not(test))]
mod precompiled;

pub use any_lock::AnyLock;
pub use background::BackgroundThread;
pub use holder_watch::HolderWatch;
pub use lease::Lease;
pub use lock::Lock;
pub use locks::{Leases, Locks};
pub use lost::{LeaseEnd, Lost};
pub use manager::Manager;
#[doc(inline)]
pub use redlock_driver::shared_api::*;

/// Compiles the program in the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
