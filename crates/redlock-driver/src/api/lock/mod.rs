//! The resource and the settings of a lease.

pub(super) mod acquire;
mod node_support;
mod part;
pub(super) mod repeat;
pub(super) mod repeat_rules;
mod settings_rules;
mod tokens;

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fmt, slice};

use redlock_core::{Config, ConfigBuilder, CounterSharing, Error, LeaseSpec, Renewal, Ticket};

use self::acquire::{Acquirer, Call};
use self::repeat::Repeated;
use self::repeat_rules::Try;
use self::settings_rules::always_fenced;
pub(super) use self::settings_rules::no_resource;
use crate::api::lease::{Lease, RunError};
use crate::lease::LoggedCauses;
use crate::runtime::{Runtime, cooperative_if};
use crate::wait::AcquireMode;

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
/// See [`run`](Self::run) and [`try_acquire`](Self::try_acquire). Making a lock locks nothing, so
/// the compiler warns if it is not used:
///
/// ```compile_fail
/// # #![deny(unused_must_use)]
/// # fn example<R: redlock_driver::Runtime>(manager: redlock_driver::Manager<R>) {
/// manager.lock("lock:report");
/// # }
/// ```
#[derive(Clone)]
#[must_use = "this locks nothing until you call a method such as `run` or `acquire`"]
pub struct Lock<R> {
    acquirer: Arc<Acquirer<R>>,
    /// The first of the resources.
    resource: Arc<str>,
    /// All resources, if there are several.
    several: Option<Arc<[Arc<str>]>>,
    /// The key of the fencing counter.
    fencing: Option<Arc<str>>,
    /// Whether other resources use that counter too.
    counter_sharing: CounterSharing,
    label: Option<Arc<str>>,
    builder: ConfigBuilder,
    /// Built from the fields above.
    spec: Result<LeaseSpec, Error>,
    /// What `try_acquire` has logged, if this is the lock of a queue. The queue makes a lock for each
    /// call, and a call that waits tries it again and again.
    logged: Option<LoggedCauses>,
}

// All public methods are in one block, the main ones first. The page of an adapter's alias keeps
// the order within a block, but not that of the blocks.
impl<R: Runtime> Lock<R> {
    /// Acquires a lease, runs `work` while it is held, and releases the lease, whatever the work
    /// returns.
    ///
    /// ```
    /// # use redlock_driver::{Lock, Runtime};
    /// # async fn example<R: Runtime>(lock: Lock<R>) -> Result<(), Box<dyn std::error::Error>> {
    /// let sent = lock.run(async |lease| format!("valid for {:?}", lease.valid_for())).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// If the lease is lost, the work is dropped at an await point. Otherwise the value of the work
    /// is returned as it is, even if that is an error. A release that reached too few nodes is only
    /// logged, because the lease was held until the work had ended.
    ///
    /// # Cancel safety
    /// Dropping the future drops the work, and releases the lease in the background. An HTTP server
    /// does that when its client disconnects. **What the work has started elsewhere goes on without
    /// the lease**: a statement or request that it has sent, a child process, a task or a thread.
    /// The same happens if the lease is lost. The guide has the cure for each, in
    /// `docs/guide/2-holding-a-lease.md#work-that-outlives-its-lease`.
    ///
    /// If the work writes to a database or another service, spawn the whole call. The task then
    /// keeps the lease until the work has ended, even if its caller is dropped:
    ///
    /// ```
    /// # use redlock_driver::{Error, Lock, Runtime};
    /// # async fn insert_payment() {}
    /// # async fn example<R: Runtime>(lock: Lock<R>) -> Result<(), Box<dyn std::error::Error>> {
    /// let task = tokio::spawn(async move { lock.run(async |_lease| insert_payment().await).await });
    /// task.await?.map_err(Error::from)?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Do not call `spawn_blocking` or `spawn` inside `run`. Acquire the lease, and move it to the
    /// thread:
    ///
    /// ```
    /// # use redlock_driver::{Lock, Runtime};
    /// # fn print_label(_parcel: u8) {}
    /// # async fn example<R: Runtime>(lock: Lock<R>) -> Result<(), Box<dyn std::error::Error>> {
    /// let lease = lock.acquire().await?;
    /// // The thread owns the lease, so it stays held if this future is dropped.
    /// let printed = tokio::task::spawn_blocking(move || {
    ///     for parcel in 1..=3 {
    ///         lease.check()?;
    ///         print_label(parcel);
    ///     }
    ///     lease.check().map(|()| lease)
    /// });
    /// // Unlike `check`, the release asks the nodes whether they still had the key.
    /// printed.await??.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// - [`RunError::Lease`], as for [`acquire`](Self::acquire), or with [`Error::LockLost`] if the
    ///   lease was lost before the work had ended. The work may then have run to its end, if its
    ///   last step blocked the thread. Repeat it only if it is safe to do twice.
    /// - [`RunError::LostMeanwhile`], with the result of the work, if the release found that the
    ///   lease was already lost.
    ///
    /// Write `.map_err(Error::from)?` if `?` does not compile, or if a caller downcasts the error
    /// to an [`Error`]. [`RunError`] says why.
    ///
    /// # Errors of the compiler
    /// The work must be an async closure, with `async` before its parameter:
    ///
    /// ```
    /// # async fn work() {}
    /// # async fn example<R: redlock_driver::Runtime>(lock: redlock_driver::Lock<R>) {
    /// let result = lock.run(async |_lease| work().await).await;
    /// # }
    /// ```
    ///
    /// For a plain closure that returns a future, the compiler says "implementation of
    /// `AsyncFnOnce` is not general enough":
    ///
    /// ```compile_fail
    /// # async fn work() {}
    /// # async fn example<R: redlock_driver::Runtime>(lock: redlock_driver::Lock<R>) {
    /// let result = lock.run(|_lease| async { work().await }).await;
    /// # }
    /// ```
    ///
    /// A function that passes its caller's work on to `run` may have to return a future that is
    /// `Send`, as a method under `async_trait` does. If it takes an `impl AsyncFnOnce`, the
    /// compiler says "future cannot be sent between threads safely":
    ///
    /// ```compile_fail
    /// # use futures_util::future::BoxFuture;
    /// # use redlock_driver::{Error, Lock, Runtime};
    /// fn locked<R: Runtime>(
    ///     lock: Lock<R>,
    ///     work: impl AsyncFnOnce() + Send + 'static,
    /// ) -> BoxFuture<'static, Result<(), Error>> {
    ///     Box::pin(async move { Ok(lock.run(async |_lease| work().await).await?) })
    /// }
    /// ```
    ///
    /// Take a future, or a closure that returns one:
    ///
    /// ```
    /// # use futures_util::future::BoxFuture;
    /// # use redlock_driver::{Error, Lock, Runtime};
    /// fn locked<R: Runtime, F: Future<Output = ()> + Send>(
    ///     lock: Lock<R>,
    ///     work: impl FnOnce() -> F + Send + 'static,
    /// ) -> BoxFuture<'static, Result<(), Error>> {
    ///     Box::pin(async move { Ok(lock.run(async |_lease| work().await).await?) })
    /// }
    /// ```
    pub async fn run<T>(&self, work: impl AsyncFnOnce(&Lease<R>) -> T) -> Result<T, RunError<T>> {
        self.acquire().await?.run_and_release(work).await
    }

    /// Does what [`run`](Self::run) does, but waits for a lease as
    /// [`acquire_within`](Self::acquire_within) does. `patience` does not limit the work.
    ///
    /// # Cancel safety
    /// As for [`acquire_within`](Self::acquire_within) while it waits, and then as for
    /// [`run`](Self::run).
    ///
    /// # Errors
    /// As for [`run`](Self::run).
    pub async fn run_within<T>(
        &self,
        patience: Duration,
        work: impl AsyncFnOnce(&Lease<R>) -> T,
    ) -> Result<T, RunError<T>> {
        self.acquire_within(patience)
            .await?
            .run_and_release(work)
            .await
    }

    /// Acquires a lease, with the configured number of attempts. By default there are three, which
    /// take about half a second if the resource is taken.
    ///
    /// ```
    /// # use redlock_driver::{Lock, Runtime};
    /// # async fn example<R: Runtime>(lock: Lock<R>) -> Result<(), Box<dyn std::error::Error>> {
    /// let lease = lock.acquire().await?;
    /// // Your work.
    /// lease.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Waiting
    /// Callers of one manager take turns for a resource, first in, first out. Only the first of
    /// them asks the nodes. Each `retry_delay` spent behind other callers uses up one attempt. With
    /// one attempt left, the caller stops waiting and asks the nodes. Between managers there is a
    /// line that works alike.
    ///
    /// # How long it can take
    /// An attempt that only lacks replies waits for them, in place of the attempts that would follow
    /// it: for four operation timeouts and a fifth of the ttl at most. The lease then has that much
    /// less validity. This needs Redis nodes to which the manager opens the connections.
    ///
    /// It takes at most `attempts * operation_timeout + (attempts - 1) * 1.5 * retry_delay`, plus a
    /// tenth of the operation timeout: 2.15 s by default. Behind other callers of its manager it
    /// can take one `retry_delay` more.
    ///
    /// A Redis that has just started grants nothing for 2 s: see
    /// [`restart_guard`](ConfigBuilder::restart_guard). Each acquiring call waits for that, and its
    /// own time begins afterwards.
    ///
    /// If the manager has more calls than the servers can take, an attempt waits before it is sent.
    /// That adds up to one operation timeout, and each further one uses up an attempt. A call that
    /// gets no room fails with [`CauseKind::Overloaded`](redlock_core::CauseKind::Overloaded).
    ///
    /// If several nodes refuse the last attempt although no client has a majority, it is repeated
    /// after random pauses. That takes up to six operation timeouts more. While sentinels replace
    /// the primary, and with `replicas` until those have copied the new one, the attempts begin
    /// again. They do so for up to 30 seconds after the first of these series has failed, and for
    /// half of `hold_at_least` at most.
    ///
    /// # Cancel safety
    /// The future may be dropped at any point. Keys that it has set are deleted in the background.
    ///
    /// A future that was polled, and is then kept without further polls, is not cancelled. It keeps
    /// its turn, and can acquire the lease and renew it until the future is dropped.
    ///
    /// # Errors
    /// - [`Error::NotAcquired`], with the reason and the outcome on each node.
    /// - [`Error::Config`] and [`Error::FencingUnsupported`] for settings that cannot work, and
    ///   `Config` for names of more than 256 KiB together.
    /// - [`Error::Closed`] if the manager is closed, also while the caller waits behind others of
    ///   the manager. A caller that has begun to ask the nodes gets `NotAcquired` with the reason
    ///   `Cancelled` instead.
    /// - [`Error::NoRuntime`] if no async runtime runs here, or it shuts down.
    /// - [`Error::NoRandomness`] if the operating system has no random bytes for the token.
    pub async fn acquire(&self) -> Result<Lease<R>, Error> {
        // Without sentinels, no failover repeats the acquire, which saves an allocation.
        let may_fail_over = self.acquirer.has_sentinels();
        let logged = may_fail_over.then(LoggedCauses::default);
        let has_asked = AtomicBool::new(false);

        let make_try = |next| self.make_try(next, logged.as_ref(), &has_asked);
        let call = pin!(self.repeat(Duration::ZERO, &has_asked, make_try));
        self.end_call(self.cooperative(call).await)
    }

    /// Does what [`acquire`](Self::acquire) does, and tries again within `limit` while the nodes are
    /// only slow. For the CLI, and not part of the API.
    #[doc(hidden)]
    pub async fn acquire_through_stalls(&self, limit: Duration) -> Result<Lease<R>, Error> {
        let (logged, has_asked) = (&LoggedCauses::default(), &AtomicBool::new(false));
        let make_try = |next: Try| async move {
            let lock = self.clone().configure(|settings| next.configure(settings));
            lock.make_try(next, Some(logged), has_asked).await
        };

        let call = pin!(self.repeat(limit, has_asked, make_try));
        self.end_call(self.cooperative(call).await)
    }

    /// Acquires a lease with as many attempts as fit into this time, whatever the failures: nodes
    /// that are down may come back. The first attempt gets its whole operation timeout, even with
    /// zero. The configured number of attempts does not count. Callers of one manager take turns as
    /// for [`acquire`](Self::acquire).
    ///
    /// Under overload, the first attempt waits until one operation timeout before the end of this
    /// time, and for at least one operation timeout.
    ///
    /// # Cancel safety
    /// As for [`acquire`](Self::acquire). A call that is dropped loses its place in the line, and a
    /// new call begins at the end of it. So a `select!` loop that makes a new call in each round
    /// may never get a busy lock. Pin one call before the loop, and poll that.
    ///
    /// # Errors
    /// As for [`acquire`](Self::acquire). The reason is
    /// [`WaitedInVain`](redlock_core::NotAcquiredReason::WaitedInVain), with the last obstacle. A
    /// node that has no time to reply to the last attempt does not count as unreachable. Behind a
    /// key that is seen to have no expiry, it is
    /// [`NeverExpires`](redlock_core::NotAcquiredReason::NeverExpires).
    pub async fn acquire_within(&self, patience: Duration) -> Result<Lease<R>, Error> {
        let call = Call {
            limit: Some(patience),
            ..Call::default()
        };
        let call = pin!(self.acquire_in(AcquireMode::Within(patience), call));
        self.end_call(self.cooperative(call).await)
    }

    /// Acquires a lease with one attempt, without waiting behind other callers of the resource.
    /// Under overload, it waits up to one operation timeout before the attempt is sent. A grant
    /// waits for a late replica, usually for at most 8 s.
    ///
    /// ```
    /// # use redlock_driver::{Lock, Runtime};
    /// # async fn example<R: Runtime>(lock: Lock<R>) -> Result<(), Box<dyn std::error::Error>> {
    /// match lock.try_acquire().await {
    ///     Ok(lease) => lease.release().await?,
    ///     Err(error) if error.is_taken() => println!("another client has it"),
    ///     Err(other) => return Err(other.into()),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Give the lease a name. `if lock.try_acquire().await.is_ok() { .. }` compiles, but drops the
    /// lease before the block runs.
    ///
    /// On independent nodes the attempt can fail although no other caller gets the lease: if
    /// several ask at the same moment, each may win only a minority. If one of them must get it,
    /// allow several attempts with [`acquire`](Self::acquire), or some time with
    /// [`acquire_within`](Self::acquire_within).
    ///
    /// # Cancel safety
    /// As for [`acquire`](Self::acquire).
    ///
    /// # Errors
    /// As for [`acquire`](Self::acquire).
    pub async fn try_acquire(&self) -> Result<Lease<R>, Error> {
        self.try_acquire_within(None).await
    }

    /// Does what [`try_acquire`](Self::try_acquire) does, but waits for replicas for `limit` at most.
    /// For `redlock-claims`, and not part of the API.
    #[doc(hidden)]
    pub async fn try_acquire_within(&self, limit: Option<Duration>) -> Result<Lease<R>, Error> {
        let call = pin!(self.acquire_once(limit));
        self.end_call(self.cooperative(call).await)
    }

    /// Does what [`try_acquire`](Self::try_acquire) does, and tries again while sentinels replace
    /// the primary. For `redlock-claims`, and not part of the API.
    #[doc(hidden)]
    pub async fn try_acquire_through_failover(&self) -> Result<Lease<R>, Error> {
        if !self.acquirer.has_sentinels() {
            return self.try_acquire().await;
        }

        let repeated = Repeated::for_reported_failover(slice::from_ref(self));
        let call = pin!(repeated.run(|error| error, |_| &[], |_| self.acquire_once(None)));
        self.end_call(self.cooperative(call).await)
    }

    /// Sets the time after which a lease expires if it is not renewed. After a crash of the holder,
    /// the resource stays locked for up to this time.
    pub fn ttl(self, ttl: Duration) -> Self {
        self.configure(|settings| settings.ttl(ttl))
    }

    /// Sets when the lease is renewed. A duration is the interval. The default is a third of the
    /// ttl, and with [`Renewal::Off`] the lease ends with its ttl.
    ///
    /// The runtime's threads send the renewals. If work computes for long without an `.await`, no
    /// renewal is sent and the lease is lost. Run such work on a thread that owns the lease: see
    /// [`run`](Self::run).
    pub fn auto_renew(self, renewal: impl Into<Renewal>) -> Self {
        self.configure(|settings| settings.auto_renew(renewal))
    }

    /// Takes a fencing token with each lease: a number that is larger than those of earlier
    /// holders. The resource that the lease protects remembers the largest token that it has seen,
    /// and refuses smaller ones.
    ///
    /// ```
    /// # use redlock_driver::{Lock, Runtime};
    /// # async fn example<R: Runtime>(lock: Lock<R>) -> Result<(), Box<dyn std::error::Error>> {
    /// let lease = lock.fencing("report:fence").acquire().await?;
    /// let token = lease.fencing_token(); // store it with each write
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Each node has a counter at `key`, which stays when the lease is released. Tokens follow the
    /// clock and have 16 digits, so they grow even if a node loses its counter. See
    /// [`fencing_by_clock`](ConfigBuilder::fencing_by_clock).
    ///
    /// For a counter that several resources share, use [`shared_fencing`](Self::shared_fencing).
    pub fn fencing(mut self, key: impl AsRef<str>) -> Self {
        self.fencing = Some(key.as_ref().into());
        self.counter_sharing = match self.several {
            Some(_) => CounterSharing::Inferred,
            None => CounterSharing::None,
        };
        self.rebuild_spec()
    }

    /// Takes a fencing token from a counter that other resources use too. Unlike with
    /// [`fencing`](Self::fencing), their restores after a restart cannot cost this lease.
    ///
    /// On several nodes, acquires of other resources cannot make this one fail. It takes one or two
    /// round trips, within one operation timeout. Tokens of one resource grow from holder to
    /// holder, even if some use `fencing`. Leases on different resources that are acquired at the
    /// same time may get equal tokens.
    ///
    /// On several nodes it does not work through a transport of your own.
    pub fn shared_fencing(mut self, key: impl AsRef<str>) -> Self {
        self.fencing = Some(key.as_ref().into());
        self.counter_sharing = CounterSharing::Declared;
        self.rebuild_spec()
    }

    /// Keeps the resource locked for this long, even if the lease is released or dropped before. So
    /// a job runs once per interval on one of several machines, although their clocks differ.
    ///
    /// If [`Lease::release`] returns `Ok`, a majority of the nodes keeps the span.
    /// [`run`](Self::run) only logs a release that is not confirmed, because the work is done.
    /// [`ConfigBuilder::hold_at_least`] has the limits.
    ///
    /// ```
    /// # use redlock_driver::{Lock, Runtime};
    /// # async fn example<R: Runtime>(lock: Lock<R>) -> Result<(), Box<dyn std::error::Error>> {
    /// let lock = lock.hold_at_least(std::time::Duration::from_secs(30));
    /// lock.run(async |_lease| println!("the nightly report")).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn hold_at_least(self, span: Duration) -> Self {
        self.configure(|settings| settings.hold_at_least(span))
    }

    /// Stores this text, the host, the process id and the time with each lease, for
    /// [`Manager::holder`](crate::Manager::holder). The text has at most 256 bytes and no control
    /// characters, and may be empty. Each client that can read the key can read it.
    pub fn label(mut self, label: impl AsRef<str>) -> Self {
        self.label = Some(label.as_ref().into());
        self.rebuild_spec()
    }

    /// Changes any of the settings.
    ///
    /// ```
    /// # use redlock_driver::{Lock, Runtime};
    /// # fn example<R: Runtime>(lock: Lock<R>) -> Lock<R> {
    /// lock.configure(|settings| settings.attempts(10).max_hold(std::time::Duration::from_secs(60)))
    /// # }
    /// ```
    pub fn configure(mut self, change: impl FnOnce(ConfigBuilder) -> ConfigBuilder) -> Self {
        self.builder = change(self.builder);
        self.rebuild_spec()
    }

    /// Takes over a lease that was [handed over](Lease::hand_over), with one attempt. The new lease
    /// has the settings of this lock, a new token, and a new fencing token as from
    /// [`shared_fencing`](Self::shared_fencing).
    ///
    /// ```
    /// # use redlock_driver::{Lock, Runtime};
    /// # async fn example<R: Runtime>(lock: Lock<R>, message: &str) -> Result<(), Box<dyn std::error::Error>> {
    /// let lease = lock.take_over(&message.parse()?).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Two callers with one ticket never both hold the lease. Success within the span shows that no
    /// other client has acquired the resource in between. A free resource is not acquired.
    ///
    /// # Cancel safety
    /// A call that is dropped or fails may use up the ticket, and so free the resource. If only the
    /// confirmation of a replica is missing, the ticket is put back.
    ///
    /// # Errors
    /// - [`Error::LockLost`] if the nodes do not have the ticket: it was used, its span is over, or
    ///   it is for another resource. The reason is
    ///   [`InvalidTicket`](redlock_core::LossReason::InvalidTicket).
    /// - [`Error::NotAcquired`] if too few nodes replied, or they refuse scripts.
    /// - [`Error::Config`] for several resources, `hold_at_least`, etcd, or a transport of your
    ///   own.
    /// - The others of [`acquire`](Self::acquire).
    pub async fn take_over(&self, ticket: &Ticket) -> Result<Lease<R>, Error> {
        let call = pin!(async { self.acquirer.take_over(self.spec.clone()?, ticket).await });
        self.end_call(self.cooperative(call).await)
    }

    /// The resource, which is the key in Redis. Of several resources it is the first by name.
    #[must_use]
    pub fn resource(&self) -> &str {
        &self.resource
    }

    /// All resources of the lock, in the order of their names.
    #[must_use]
    pub fn resources(&self) -> &[Arc<str>] {
        self.several
            .as_deref()
            .unwrap_or_else(|| slice::from_ref(&self.resource))
    }

    /// The settings, if they are valid.
    ///
    /// # Errors
    /// Those of an acquire for invalid settings.
    pub fn config(&self) -> Result<&Config, Error> {
        self.spec
            .as_ref()
            .map(LeaseSpec::config)
            .map_err(Clone::clone)
    }
}

impl<R: Runtime> Lock<R> {
    /// Makes a lock for one resource, with the settings of the manager. An error is kept for the
    /// acquire.
    pub(crate) fn new(acquirer: Arc<Acquirer<R>>, resource: Arc<str>) -> Self {
        let defaults = acquirer.defaults();
        let builder = defaults.config().to_builder();
        let spec = defaults
            .for_resource(Arc::clone(&resource))
            .map_err(Error::from);
        // Some nodes, such as etcd, give each lease a fencing token without being asked.
        let spec = if acquirer.always_fences() {
            spec.and_then(|spec| always_fenced(spec, &acquirer))
        } else {
            spec
        };

        let is_of_queue = acquirer.context().counters.is_of_claims;

        Self {
            acquirer,
            resource,
            several: None,
            fencing: None,
            counter_sharing: CounterSharing::None,
            label: None,
            builder,
            spec,
            logged: is_of_queue.then(LoggedCauses::default),
        }
    }

    /// Makes a lock for all of these resources together.
    pub(crate) fn for_all(acquirer: Arc<Acquirer<R>>, mut resources: Vec<Arc<str>>) -> Self {
        resources.sort_unstable();
        resources.dedup();

        let first = resources.first().cloned().unwrap_or_default();
        let mut lock = Self::new(acquirer, first);
        if resources.len() == 1 {
            return lock;
        }

        // An empty list is stored too, so that the acquire reports it.
        lock.several = Some(resources.into());
        lock.rebuild_spec()
    }

    /// Repeats a call of `acquire`. After a split vote, only a caller that has asked the nodes itself
    /// asks again.
    fn repeat<F: Future<Output = Result<Lease<R>, Error>>>(
        &self,
        stall_limit: Duration,
        has_asked: &AtomicBool,
        make_try: impl Fn(Try) -> F,
    ) -> impl Future<Output = Result<Lease<R>, Error>> {
        let locks = slice::from_ref(self);
        let contended = move |_: &Error| match has_asked.load(Ordering::Relaxed) {
            true => locks,
            false => &[],
        };
        Repeated::new(locks, stall_limit).run(|error| error, contended, make_try)
    }

    /// Makes one try of such a call.
    async fn make_try(
        &self,
        next: Try,
        logged: Option<&LoggedCauses>,
        has_asked: &AtomicBool,
    ) -> Result<Lease<R>, Error> {
        // The stats count a part as no call.
        let is_part = matches!(next, Try::AfterSplit(_));
        let call = Call {
            limit: None,
            part_of: is_part.then(|| self.runtime().now()),
            logged,
            has_asked: Some(has_asked),
        };

        let lease = self
            .acquirer
            .acquire(self.spec.clone()?, next.mode(), call)
            .await?;
        Ok(if is_part {
            lease.part_into_use()
        } else {
            lease
        })
    }

    /// Makes one attempt, which waits for replicas for `limit` at most.
    fn acquire_once(
        &self,
        limit: Option<Duration>,
    ) -> impl Future<Output = Result<Lease<R>, Error>> {
        let call = Call {
            limit,
            logged: self.logged.as_ref(),
            ..Call::default()
        };
        self.acquire_in(AcquireMode::Once, call)
    }

    async fn acquire_in(&self, mode: AcquireMode, call: Call<'_>) -> Result<Lease<R>, Error> {
        self.acquirer.acquire(self.spec.clone()?, mode, call).await
    }

    fn rebuild_spec(mut self) -> Self {
        self.spec = self.build_spec();
        self
    }

    /// Makes an acquire yield before it fails, so that a loop around it does not block its runtime.
    fn cooperative(
        &self,
        call: Pin<&mut impl Future<Output = Result<Lease<R>, Error>>>,
    ) -> impl Future<Output = Result<Lease<R>, Error>> {
        cooperative_if(call, |error| match error {
            // Outside of a runtime, programs get this error at the first poll. Within one that
            // shuts down, the acquirer has yielded. That leaves a forked child.
            Error::NoRuntime => self.acquirer.context().check_process().is_err(),
            _ => true,
        })
    }

    /// Gives a lease to the caller, or counts its error.
    #[inline]
    fn end_call(&self, acquired: Result<Lease<R>, Error>) -> Result<Lease<R>, Error> {
        let count = |error: &Error| {
            let is_whole_call = true;
            self.acquirer
                .context()
                .counters
                .count_failed_call(error, is_whole_call);
        };
        acquired.map(Lease::into_use).inspect_err(count)
    }
}

impl<R> fmt::Debug for Lock<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lock")
            .field("resource", &self.resource)
            .field("several", &self.several)
            .field("fencing", &self.fencing)
            .field("label", &self.label)
            .field("settings", &self.builder)
            .finish_non_exhaustive()
    }
}
