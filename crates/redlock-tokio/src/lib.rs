//! Redis-backed distributed leases on tokio.
//!
//! A distributed lock is a lease: it is held for a limited time, and its holder must stop when that time is over. This
//! crate acquires, renews, watches and releases leases on one logical Redis or on a majority of
//! independent primaries (the Redlock algorithm).
//!
//! ```no_run
//! use std::time::Duration;
//! use redlock_tokio::{Config, Manager};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let manager = Manager::redlock(
//!     ["redis://127.0.0.1:6381", "redis://127.0.0.1:6382", "redis://127.0.0.1:6383"],
//!     Config::builder().ttl(Duration::from_secs(10)).build()?,
//! )?;
//! let lock = manager.lock("orders:42").auto_renew(Duration::from_secs(3));
//!
//! let lease = lock.acquire().await?;
//! lease.run(async { /* work that is dropped if the lease is lost */ }).await?;
//! lease.release().await?;
//! manager.close().await; // before the program ends, or a lease that was just dropped stays for its ttl
//! # Ok(())
//! # }
//! ```
//!
//! # Where to look
//!
//! A [`Manager`] makes [`Lock`]s, a lock acquires [`Lease`]s, and [`Config`] has the settings. The first three are the
//! driver's types with [`Tokio`] as their runtime. Their pages here list their methods.
//!
//! # What is guaranteed, and what is not
//!
//! A lease is held if a quorum has granted it and its validity is not over. The validity counts from before the first
//! command was sent. Until its end, no other client of the same nodes holds the lease, if the nodes keep their data and
//! all clocks run equally fast to within the drift factor. A process that was paused does not know that. If two holders
//! would do harm, let the protected resource check [`Lease::fencing_token`](redlock_driver::Lease::fencing_token).

#![forbid(unsafe_code)]
#![warn(clippy::exhaustive_enums, clippy::exhaustive_structs)]

#[cfg(feature = "claims")]
pub mod claims;
mod runtime;

#[doc(inline)]
pub use redlock_driver::shared_api::*;
pub use runtime::Tokio;

/// A set of nodes and the settings for their leases, on tokio. This is [`redlock_driver::Manager`], with these methods:
#[doc = redlock_driver::manager_methods!()]
pub type Manager = redlock_driver::Manager<Tokio>;

/// The resource and the settings of a lease, on tokio. This is [`redlock_driver::Lock`], with these methods:
#[doc = redlock_driver::lock_methods!()]
pub type Lock = redlock_driver::Lock<Tokio>;

/// A lease that was acquired, on tokio. This is [`redlock_driver::Lease`], with these methods:
#[doc = redlock_driver::lease_methods!()]
pub type Lease = redlock_driver::Lease<Tokio>;

/// A future that resolves when its lease is lost, on tokio. See [`redlock_driver::Lost`].
pub type Lost = redlock_driver::Lost<Tokio>;

/// Several locks, of which all are acquired or none, on tokio. This is [`redlock_driver::Locks`], with these methods:
#[doc = redlock_driver::locks_methods!()]
pub type Locks = redlock_driver::Locks<Tokio>;

/// The leases of several locks, held together, on tokio. This is [`redlock_driver::Leases`], with these methods:
#[doc = redlock_driver::leases_methods!()]
pub type Leases = redlock_driver::Leases<Tokio>;

/// A lock for one of several resources, on tokio. This is [`redlock_driver::AnyLock`], with these methods:
#[doc = redlock_driver::any_lock_methods!()]
pub type AnyLock = redlock_driver::AnyLock<Tokio>;
