//! Redis-backed distributed leases on tokio.
//!
//! A distributed lock is a lease: it is held for a limited time, and its holder must stop when that
//! time is over. It is kept on one logical Redis, or on a majority of independent primaries (the
//! Redlock algorithm). Most programs need three types:
//!
//! | type | what it is | begin with |
//! | --- | --- | --- |
//! | **[`Manager`]** | the connections. Make one, and clone it | [`single`](Manager::single), [`redlock`](Manager::redlock), [`lock`](Manager::lock), [`close`](Manager::close) |
//! | **[`Lock`]** | a resource and its settings | [`run`](Lock::run), [`acquire`](Lock::acquire), [`ttl`](Lock::ttl), [`fencing`](Lock::fencing) |
//! | **[`Lease`]** | a lock that is held | [`run`](Lease::run), [`lost`](Lease::lost), [`extend`](Lease::extend), [`release`](Lease::release) |
//!
//! ```no_run
//! use redlock_tokio::{Config, Lease, Lock, Manager};
//!
//! # async fn example() -> Result<(), redlock_tokio::Error> {
//! let manager = Manager::single("redis://127.0.0.1:6379", Config::default())?;
//! let lock: Lock = manager.lock("lock:orders:42");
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
//! While a lease is valid, no other client of the same nodes holds it. That needs clocks whose
//! rates differ by at most the drift factor, 1 % by default. The default settings cover most
//! restarts, failovers and full caches. `docs/guide/7-guarantees.md` lists the exceptions.
//!
//! A lease does not stop a write that comes too late. A paused process can resume after its lease
//! has expired, and a request can still be under way when its lease ends. If that would do harm,
//! let your database check [`Lease::fencing_token`].

#![forbid(unsafe_code)]
#![warn(clippy::exhaustive_enums, clippy::exhaustive_structs)]

#[cfg(feature = "claims")]
pub mod claims;
#[cfg(not(test))]
mod precompiled;
mod runtime;
mod write_half;

#[doc(inline)]
pub use redlock_driver::shared_api::*;
pub use runtime::Tokio;

/// The connections to Redis, and the settings with which locks start.
///
/// Make one manager when your program starts, and clone it: clones are cheap, and share the
/// connections. There are two modes:
///
/// - [`single`](crate::Manager::single) keeps leases on one Redis: a server, a Sentinel deployment
///   or a Cluster.
/// - [`redlock`](crate::Manager::redlock) keeps them on three or more independent servers, of which
///   a majority must grant each lease. A server that is down only loses its vote.
///
/// Making a manager does no I/O and needs no runtime. It connects when it is first used, and
/// reconnects by itself. So if Redis is down, the acquire reports that, and not the constructor.
///
/// Await [`close`](crate::Manager::close) before the program exits, also after an error. Without
/// it, the key of a dropped lease may stay in Redis until its ttl has passed.
///
/// # Examples
///
/// ```no_run
/// use redlock_tokio::{Config, Error, Manager};
///
/// async fn serve() -> Result<(), Error> {
///     let manager = Manager::single("redis://127.0.0.1:6379", Config::default())?;
///     let result = ship(&manager, 42).await;
///     manager.close().await;
///     result
/// }
///
/// async fn ship(manager: &Manager, order: u64) -> Result<(), Error> {
///     let lock = manager.lock(format!("lock:orders:{order}"));
///     lock.run(async |_lease| println!("shipping order {order}")).await?;
///     Ok(())
/// }
/// ```
///
/// # Methods
#[doc = redlock_driver::manager_methods!()]
pub type Manager = redlock_driver::Manager<Tokio>;

/// A resource that one client at a time can hold, and the settings for its leases.
///
/// [`Manager::lock`](crate::Manager::lock) makes a lock, and
/// [`lock_all`](crate::Manager::lock_all) one for several resources at once. Neither locks anything
/// yet. A lock is cheap to clone, and can be acquired any number of times, from any task. There
/// are two ways to acquire it:
///
/// - [`run`](crate::Lock::run) acquires a lease, runs a closure, and releases the lease. If the
///   lease is lost, it cancels the closure. This is the usual case.
/// - [`acquire`](crate::Lock::acquire) returns the [`Lease`]. Use it if the lease
///   must live in a struct or move to a thread, or if the work must clean up after a loss.
///
/// Both give up after about half a second if the resource is taken, with the default settings. To
/// wait longer, use [`run_within`](crate::Lock::run_within) or
/// [`acquire_within`](crate::Lock::acquire_within).
///
/// **A lease renews itself** until it is released or dropped. If its holder crashes, it expires
/// after its [`ttl`](crate::Lock::ttl), 30 seconds by default. The settings start as those of the
/// manager. The acquire reports an invalid one, before anything is sent.
///
/// **A lock is not reentrant.** A second acquire competes with the first, even on the same `Lock`
/// and in the same task, and fails with "locked by another client". If a function needs a lease
/// that its caller holds, pass it a `&Lease`.
///
/// # Examples
///
/// ```no_run
/// use std::time::Duration;
/// use redlock_tokio::{Error, Manager};
///
/// # async fn write_report() {}
/// /// Waits up to a minute for its turn. The lease is renewed for as long as the work takes.
/// async fn report(manager: &Manager) -> Result<(), Error> {
///     let lock = manager.lock("lock:report");
///     lock.run_within(Duration::from_secs(60), async |_lease| write_report().await).await?;
///     Ok(())
/// }
///
/// /// Skips the work if another client is doing it.
/// async fn report_unless_taken(manager: &Manager) -> Result<(), Error> {
///     let lease = match manager.lock("lock:report").acquire().await {
///         Ok(lease) => lease,
///         Err(error) if error.is_taken() => return Ok(()),
///         Err(error) => return Err(error),
///     };
///     lease.run(write_report()).await?;
///     lease.release().await
/// }
/// ```
///
/// # Methods
#[doc = redlock_driver::lock_methods!()]
pub type Lock = redlock_driver::Lock<Tokio>;

/// A lock that is held for a limited time, and is released when it is dropped.
///
/// While a lease is valid, no other client of the same nodes holds its resource, under the
/// assumptions in `docs/guide/7-guarantees.md`, such as clocks that run steadily. A process can
/// be paused beyond the end of its lease without noticing. If two holders would do harm, let the
/// protected resource check the [`fencing_token`](crate::Lease::fencing_token).
///
/// **A lease can be lost** while you have it, above all when the local clock reaches the end of its
/// validity, or when the nodes report that its key is gone. A loss is final, and does not stop your
/// code by itself. So do the work in [`run`](crate::Lease::run), await
/// [`lost`](crate::Lease::lost) beside it, or call [`check`](crate::Lease::check) between its
/// steps.
///
/// A lease borrows nothing, and is `Send` and `Sync`, so it can live in a struct or move to another
/// task or thread. Give it a name: `let _ = lock.acquire().await?` and
/// `if lock.try_acquire().await.is_ok()` drop it before the work begins.
///
/// # Examples
///
/// ```no_run
/// use redlock_tokio::{Error, Manager};
///
/// # async fn store(_page: u32, _token: redlock_tokio::FencingToken) {}
/// async fn export(manager: &Manager) -> Result<(), Error> {
///     let lock = manager.lock("lock:export").fencing("lock:export:fence");
///     let lease = lock.acquire().await?;
///     let token = lease.require_fencing_token()?;
///
///     for page in 1..=100 {
///         // If the lease is lost, `run` cancels the write, and `?` drops the lease.
///         lease.run(store(page, token)).await?;
///     }
///     lease.release().await
/// }
/// ```
///
/// [`lost`](crate::Lease::lost) has an example with `select!`.
///
/// # Release or drop
///
/// [`release`](crate::Lease::release) deletes the key, and returns whether the lease was held until
/// then. Dropping the lease deletes the key in the background: `drop` never waits for I/O, and
/// reports nothing.
///
/// **You can acquire a resource again right after you have dropped its lease.** Once `drop` has returned,
/// or a future that acquires or holds the lease has been dropped, later calls of the same manager
/// and its clones see the resource as free. That holds on any thread and in both modes, as long as
/// the nodes reply in time. There are exceptions:
///
/// - With [`hold_at_least`](crate::Lock::hold_at_least), the key stays.
/// - A caller that is already waiting may get the resource first.
/// - A call on another connection can overtake the delete. That concerns other managers and
///   processes, a manager that is used from several tokio runtimes at once, a connection that is
///   being replaced, and a connection or transport of your own that reorders commands. Await
///   `release` there.
///
/// The background work ends with the runtime. So await `release` or
/// [`Manager::close`](crate::Manager::close) at the end of a program, or the key may stay until its
/// ttl has passed. Await `release` also if the manager has used a runtime that no longer runs, such
/// as a current-thread runtime outside of `block_on`: the delete of a lease that is dropped on a
/// plain thread may wait for that runtime.
///
/// # If the runtime stops, or the process forks
///
/// If its runtime stops, the lease is lost with [`LossReason::Closed`]. Its key stays until it is
/// dropped, released or expired, or the manager is closed, so a thread can finish its current step.
///
/// In a forked child the copy of a lease is not valid: `extend` and `release` fail, and dropping it
/// does nothing. The parent still holds the lease.
///
/// # Methods
#[doc = redlock_driver::lease_methods!()]
pub type Lease = redlock_driver::Lease<Tokio>;

/// A future that resolves with the reason when its lease is lost.
///
/// [`Lease::lost`] returns it. Clones can be awaited in any task, and do not keep the lease alive.
/// It stays pending if the lease is released or handed over. If the lease is dropped or its manager
/// is closed, it resolves with [`LossReason::Closed`].
pub type Lost = redlock_driver::Lost<Tokio>;

/// Several locks, of which all are acquired or none.
///
/// The locks may belong to different managers, and each keeps its own settings. Callers may name
/// them in any order without a deadlock. For resources of one manager, [`Manager::lock_all`] is
/// simpler. [`generic::Locks`] has an example, and says how callers wait.
///
/// # Methods
#[doc = redlock_driver::locks_methods!()]
pub type Locks = redlock_driver::Locks<Tokio>;

/// The leases of several locks, held together.
///
/// [`Locks::acquire`] returns them. They count as held while each of them is, and dropping them
/// releases all. `leases[0]` is the [`Lease`] of the first lock.
///
/// # Methods
#[doc = redlock_driver::leases_methods!()]
pub type Leases = redlock_driver::Leases<Tokio>;

/// A lock for one of several resources, whichever is free.
///
/// [`Manager::lock_any`] makes it. Use it as a semaphore: with three resources, three tasks work at
/// a time. [`Lease::resource`] says which resource a lease has. [`generic::AnyLock`] has an
/// example, and says how callers wait.
///
/// # Methods
#[doc = redlock_driver::any_lock_methods!()]
pub type AnyLock = redlock_driver::AnyLock<Tokio>;
