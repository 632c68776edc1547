//! Redis-backed distributed leases on smol.
//!
//! A distributed lock is a lease: it is held for a limited time, and its holder must stop when that
//! time is over. It is kept on one logical Redis, or on a majority of independent primaries (the
//! Redlock algorithm). Most programs need three types:
//!
//! | type | what it is | begin with |
//! | --- | --- | --- |
//! | **[`Manager`]** | the connections. Make one, and clone it | `single`, `redlock`, `lock`, `close` |
//! | **[`Lock`]** | a resource and its settings | `auto_renew`, `fencing`, `run`, `acquire` |
//! | **[`Lease`]** | a lock that is held | `run`, `lost`, `require_fencing_token`, `release` |
//!
//! ```no_run
//! use redlock_smol::{Config, Lease, Lock, Manager, Renewal};
//!
//! # async fn example() -> Result<(), redlock_smol::Error> {
//! let manager = Manager::single("redis://127.0.0.1:6379", Config::default())?;
//! let lock: Lock = manager.lock("orders:42").auto_renew(Renewal::ThirdOfTtl);
//!
//! let work = async |_lease: &Lease| { /* work that is dropped if the lease is lost */ };
//! let result = lock.run(work).await;
//!
//! // Before the program ends, also after an error, or a dropped lease may stay for its ttl.
//! manager.close().await;
//! result?;
//! # Ok(())
//! # }
//! ```
//!
//! # Other tasks
//!
//! | task | where |
//! | --- | --- |
//! | set the ttl, timeouts and attempts | [`ConfigBuilder`], from [`Config::builder`] |
//! | handle an error. Print it with `{}`, which names the server and the cause | [`Error`], [`RunError`], [`NotAcquired::is_taken`] |
//! | connect to Sentinel or a Cluster, or with TLS (feature `rustls`) | [`Address`] |
//! | lock several resources, or one of several | [`Locks`], [`AnyLock`] |
//! | lease the items of a queue | the module `claims`, with the feature `claims` |
//! | test without a server | [`MemoryServer`] |
//! | monitor a service | [`Health`], [`Stats`] |
//!
//! Whole recipes are in `docs/guide` of the source tree.
//!
//! # What is guaranteed, and what is not
//!
//! A lease is held if a quorum has granted it and its validity is not over. The validity counts
//! from before the first command was sent. Until its end, no other client of the same nodes holds
//! the lease, if the nodes keep their data and all clocks run equally fast to within the drift
//! factor. A process that was paused does not know that. If two holders would do harm, let the
//! protected resource check [`Lease::fencing_token`](redlock_driver::Lease::fencing_token).

#![forbid(unsafe_code)]
#![warn(clippy::exhaustive_enums, clippy::exhaustive_structs)]

#[cfg(feature = "claims")]
pub mod claims;
#[cfg(all(debug_assertions, not(test)))]
mod precompiled;
mod runtime;

#[doc(inline)]
pub use redlock_driver::shared_api::*;
pub use runtime::Smol;

/// A set of nodes and the settings for their leases, on smol. This is [`redlock_driver::Manager`],
/// with these methods:
#[doc = redlock_driver::manager_methods!()]
pub type Manager = redlock_driver::Manager<Smol>;

/// The resource and the settings of a lease, on smol. This is [`redlock_driver::Lock`], with these
/// methods:
#[doc = redlock_driver::lock_methods!()]
pub type Lock = redlock_driver::Lock<Smol>;

/// A lease that was acquired, on smol. This is [`redlock_driver::Lease`], with these methods:
#[doc = redlock_driver::lease_methods!()]
pub type Lease = redlock_driver::Lease<Smol>;

/// A future that resolves when its lease is lost, on smol. See [`redlock_driver::Lost`].
pub type Lost = redlock_driver::Lost<Smol>;

/// Several locks, of which all are acquired or none, on smol. This is [`redlock_driver::Locks`],
/// with these methods:
#[doc = redlock_driver::locks_methods!()]
pub type Locks = redlock_driver::Locks<Smol>;

/// The leases of several locks, held together, on smol. This is [`redlock_driver::Leases`], with
/// these methods:
#[doc = redlock_driver::leases_methods!()]
pub type Leases = redlock_driver::Leases<Smol>;

/// A lock for one of several resources, on smol. This is [`redlock_driver::AnyLock`], with these
/// methods:
#[doc = redlock_driver::any_lock_methods!()]
pub type AnyLock = redlock_driver::AnyLock<Smol>;

/// Compiles the program in the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
