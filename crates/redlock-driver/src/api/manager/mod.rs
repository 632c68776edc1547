//! A set of nodes and the settings for their leases.

mod close;
mod constructors;
mod for_cli;

use std::fmt;
use std::future::pending;
use std::mem::DropGuard;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_channel::oneshot;
use futures_util::FutureExt as _;
use futures_util::future::{join, join_all};
use redlock_core::{Config, ConfigError, Error, Event, Instant, LeaseSpec};

use crate::api::holder::{Holder, HolderReader, HolderWatch};
use crate::api::lock::Lock;
use crate::api::lock::acquire::Acquirer;
use crate::api::locks::AnyLock;
use crate::lease::{Context, Counters, OldestLease, Stats};
use crate::node::{IntoNode, Node, store_of};
use crate::request::POLL_INTERVAL;
use crate::runtime::{Runtime, fork, lock, timeout};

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
/// See [`single`](Self::single), [`redlock`](Self::redlock) and [`lock`](Self::lock). The page of
/// your adapter's `Manager` shows them with `close`.
pub struct Manager<R> {
    acquirer: Arc<Acquirer<R>>,
}

impl<R: Runtime> Manager<R> {
    /// Makes a lock for `resource`, which is the key in Redis. Nothing is sent yet. An invalid name
    /// is reported by the acquire.
    ///
    /// The resource and its fencing key may have 256 KiB together. Beyond that, the acquire fails
    /// with [`ConfigError::TooMany`].
    ///
    /// ```
    /// # fn example<R: redlock_driver::Runtime>(manager: redlock_driver::Manager<R>, name: String, id: u32) {
    /// let report = manager.lock(&name);
    /// let order = manager.lock(format!("orders:{id}"));
    /// # }
    /// ```
    pub fn lock(&self, resource: impl AsRef<str>) -> Lock<R> {
        Lock::new(Arc::clone(&self.acquirer), resource.as_ref().into())
    }

    /// Releases all leases, waits until their keys are deleted, and closes the connections.
    ///
    /// It waits for the reply of each node to each delete, also to those that are sent again
    /// because their connection broke. It goes on while Redis confirms deletes. It gives up one
    /// operation timeout after the last confirmation, and after at most one second for leases on a
    /// node that is down. While sentinels replace the primary, it waits for the new one, for up to
    /// 15 seconds and one operation timeout. Keys that are not deleted by then expire with their
    /// ttl. On Redis, their leases count in [`Stats::not_released`], and a warning is logged.
    ///
    /// It may run on any runtime, and also releases the leases of runtimes that have stopped.
    ///
    /// Leases that are still held are lost with
    /// [`LossReason::Closed`](redlock_core::LossReason::Closed). Acquires that have begun to ask
    /// the nodes end as cancelled, and all others fail with [`Error::Closed`]. All clones are
    /// closed too, and so are the queues on this manager. In a forked child it does nothing.
    ///
    /// # Cancel safety
    /// The manager is closed even if the future is dropped after its first poll.
    pub async fn close(&self) {
        self.close_within(self.config().operation_timeout()).await;
    }

    /// Makes a lock for all of these resources together: one lease, and one step at each node.
    /// Nothing is sent yet.
    ///
    /// ```
    /// # use redlock_driver::{Manager, Runtime};
    /// # async fn example<R: Runtime>(manager: Manager<R>) -> Result<(), Box<dyn std::error::Error>> {
    /// let accounts = manager.lock_all(["account:7", "account:4"]);
    /// accounts.run(async |_lease| println!("transferring")).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The lease excludes all others that have one of these resources, also those of
    /// [`lock`](Self::lock). If one resource is taken, none is held while the caller waits. So
    /// callers never wait for each other in a circle, whatever order they name the resources in. A
    /// resource that is given twice counts once.
    ///
    /// Fencing tokens are in order only if they come from the same counter. So use
    /// [`shared_fencing`](Lock::shared_fencing) with one counter for all locks that have any of
    /// these resources.
    ///
    /// It takes 128 resources at most, and on a Redis Cluster their names must share a `{tag}`. For
    /// more, or for resources of several managers or slots, hold their locks together with
    /// [`Locks`](crate::Locks). The resources and the fencing key may have 256 KiB together. Beyond
    /// either limit, the acquire fails with [`ConfigError::TooMany`].
    pub fn lock_all(&self, resources: impl IntoIterator<Item: AsRef<str>>) -> Lock<R> {
        let resources = resources.into_iter().map(|name| name.as_ref().into());
        Lock::for_all(Arc::clone(&self.acquirer), resources.collect())
    }

    /// Makes a lock for one of these resources, whichever is free. Nothing is sent yet.
    ///
    /// ```
    /// # use redlock_driver::{Error, Manager, Runtime};
    /// # async fn example<R: Runtime>(manager: Manager<R>) -> Result<(), Error> {
    /// let lease = manager.lock_any(["gpu:0", "gpu:1"]).acquire().await?;
    /// println!("training on {}", lease.resource());
    /// # Ok(())
    /// # }
    /// ```
    pub fn lock_any(&self, resources: impl IntoIterator<Item: AsRef<str>>) -> AnyLock<R> {
        AnyLock::new(resources.into_iter().map(|name| self.lock(name)))
    }

    /// Reads who holds `resource`, with one `GET` at each node. Returns `None` if no value has a
    /// majority. Takes at most one operation timeout.
    ///
    /// ```
    /// # use redlock_driver::{Error, Manager, Runtime};
    /// # async fn example<R: Runtime>(manager: Manager<R>) -> Result<(), Error> {
    /// if let Some(holder) = manager.holder("leader").await? {
    ///     println!("{:?} on {:?}", holder.label(), holder.host());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The result is old when it arrives, and may name a process that has crashed. Use it for
    /// messages and routing. Only a lease permits work on the resource. After
    /// [`hand_over`](crate::Lease::hand_over) it names the giver, until the lease is taken over.
    ///
    /// Call it only for the keys of locks. It reads the whole value, and one of more than 4 MiB can
    /// end the connection, which fails the commands that are under way on it.
    ///
    /// A node that is known to refuse leases also gets the writes of [`probe`](Self::probe), which
    /// shows when it grants them again.
    ///
    /// # Errors
    /// - [`Error::HolderUnknown`] if the nodes without a reply could complete a majority.
    /// - [`Error::Config`] for a resource that is empty or has more than 256 KiB, and for a
    ///   transport of your own.
    /// - [`Error::Closed`] and [`Error::NoRuntime`], as for [`Lock::acquire`].
    pub async fn holder(&self, resource: impl AsRef<str>) -> Result<Option<Holder>, Error> {
        self.holder_reader(resource.as_ref().into())
            .in_task(HolderReader::read_and_retry)
            .await
    }

    /// Reports what [`holder`](Self::holder) returns: first the present state, and then each
    /// change. Nothing is sent yet.
    ///
    /// ```
    /// # use redlock_driver::{Manager, Runtime};
    /// # async fn example<R: Runtime>(manager: Manager<R>) {
    /// let mut leader = manager.watch_holder("leader");
    /// while let Some(state) = leader.next().await {
    ///     match state {
    ///         Ok(Some(holder)) => println!("the leader is {holder}"),
    ///         Ok(None) => println!("there is no leader"),
    ///         Err(error) => println!("{error}"),
    ///     }
    /// }
    /// # }
    /// ```
    pub fn watch_holder(&self, resource: impl AsRef<str>) -> HolderWatch {
        HolderWatch::new(self.holder_reader(resource.as_ref().into()))
    }

    /// Returns the counters of all operations so far, and the oldest lease that is held. To find
    /// that, it looks at each running lease.
    #[must_use]
    pub fn stats(&self) -> Stats {
        let context = self.context();
        let running = context.leases.count();
        context
            .counters
            .snapshot(running, context.oldest_lease(|_| true))
    }

    /// Returns the oldest held lease for whose resource `predicate` is true. Of several resources, it
    /// gets the first.
    ///
    /// Use it to find work that hangs beside a leader, whose lease is always the
    /// [oldest of all](Stats::oldest_lease):
    ///
    /// ```
    /// # use redlock_driver::{Manager, Runtime};
    /// # fn example<R: Runtime>(manager: &Manager<R>) {
    /// if let Some(lease) = manager.oldest_lease_where(|resource| resource != "lock:leader") {
    ///     println!("{} has been held for {:?}", lease.resource(), lease.age());
    /// }
    /// # }
    /// ```
    #[must_use]
    pub fn oldest_lease_where(&self, predicate: impl Fn(&str) -> bool) -> Option<OldestLease> {
        self.context().oldest_lease(predicate)
    }

    /// Calls `listener` with the resource and each [`Event`] of this manager's leases, such as a
    /// renewal or a failed attempt. Set it before the first acquire. Returns false, and does
    /// nothing, if the manager has a listener already.
    ///
    /// Exactly one closing event follows each `Acquired`. This listener names all of them:
    ///
    /// ```
    /// # use std::sync::Arc;
    /// # use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
    /// # use redlock_driver::events::{Event, ReleaseOutcome};
    /// # use redlock_driver::{LossReason, Manager, Runtime};
    /// # fn example<R: Runtime>(manager: Manager<R>, held: Arc<AtomicI64>, lost: Arc<AtomicI64>) {
    /// manager.set_listener(move |_resource, event| match event {
    ///     Event::Acquired { .. } => {
    ///         held.fetch_add(1, Relaxed);
    ///     }
    ///     // `Closed` is no loss: the program has dropped the lease, or closed the manager.
    ///     Event::Lost {
    ///         reason: LossReason::Closed,
    ///     }
    ///     | Event::Released(ReleaseOutcome::Released)
    ///     | Event::ReleaseFailed(_)
    ///     | Event::HandedOver => {
    ///         held.fetch_sub(1, Relaxed);
    ///     }
    ///     Event::Lost { .. } | Event::LostAtRelease => {
    ///         held.fetch_sub(1, Relaxed);
    ///         lost.fetch_add(1, Relaxed);
    ///     }
    ///     _ => {}
    /// });
    /// # }
    /// ```
    ///
    /// # Which events come
    /// Events describe leases, and not calls. A call that tries several leases, as `lock_any` does,
    /// can report `AcquireFailed` and still succeed. [`stats`](Self::stats) counts failed calls.
    /// A lease of `lock_all` has the name of its first resource. Claims are not reported. Times
    /// are on the clock of the runtime: see [`Runtime::now`].
    ///
    /// # When the listener runs
    /// It gets one event at a time, in order. It runs in a task of the library, or in a call that
    /// waits. It never runs inside a `drop`, or inside a method that does not wait, such as
    /// `check`. So it may drop a lease, and lock a mutex under which other code drops leases.
    ///
    /// An acquire, an extension and a release return after the listener has had their event, and
    /// [`close`](Self::close) after it has had all events. So **do not hold a mutex that the
    /// listener needs during a call that waits**. Once the runtime has stopped, only such a call
    /// delivers the remaining events.
    ///
    /// The listener must return quickly, and must not wait for a lease: its time delays renewals,
    /// and adds to the time limits of calls. Its panic is caught. If it owns a clone of the
    /// manager, that is never dropped: call `close`.
    pub fn set_listener(&self, listener: impl Fn(&str, &Event) + Send + Sync + 'static) -> bool {
        self.context().events.set_listener(Box::new(listener))
    }

    /// The settings with which locks start.
    #[must_use]
    pub fn config(&self) -> &Config {
        self.acquirer().defaults().config()
    }

    /// Does the same as [`single`](Self::single) on this runtime handle.
    ///
    /// # Errors
    /// As for [`single`](Self::single).
    pub fn single_on(
        runtime: R,
        node: impl IntoNode<R>,
        config: Config,
    ) -> Result<Self, ConfigError> {
        let node = node
            .into_node(&runtime)?
            .check_replicas(&config)?
            .build(&runtime, &config)?;
        Self::new(runtime, [node].into(), config)
    }

    /// Does the same as [`redlock`](Self::redlock) on this runtime handle.
    ///
    /// # Errors
    /// As for [`redlock`](Self::redlock).
    pub fn redlock_on<N: IntoNode<R>>(
        runtime: R,
        nodes: impl IntoIterator<Item = N>,
        config: Config,
    ) -> Result<Self, ConfigError> {
        let nodes = nodes
            .into_iter()
            .map(|node| node.into_node(&runtime)?.check_replicas(&config))
            .collect::<Result<Vec<_>, _>>()?;
        // `new` refuses an even number. It accepts one node, which is too few for Redlock.
        if nodes.len() < 3 {
            return Err(ConfigError::NodeCount { given: nodes.len() });
        }

        let nodes = nodes
            .iter()
            .map(|node| node.build(&runtime, &config))
            .collect::<Result<_, _>>()?;
        Self::new(runtime, nodes, config)
    }

    /// Makes a manager of nodes that are built already.
    pub(crate) fn new(runtime: R, nodes: Arc<[Node]>, config: Config) -> Result<Self, ConfigError> {
        Self::with_counters(runtime, nodes, config, Counters::default())
    }

    /// Makes a manager that records its operations in `counters`.
    #[inline(never)]
    fn with_counters(
        runtime: R,
        nodes: Arc<[Node]>,
        config: Config,
        counters: Counters,
    ) -> Result<Self, ConfigError> {
        let names: Arc<[_]> = nodes.iter().map(|node| Arc::clone(node.name())).collect();
        let config = config.for_store(store_of(&nodes));
        // This checks the settings once. Each lock replaces the placeholder with its own resource.
        let spec = LeaseSpec::new("resource", names, config)?;
        let context = Arc::new(Context::new(runtime, nodes, counters));
        let acquirer = Arc::new(Acquirer::new(context, spec));

        Ok(Self { acquirer })
    }

    pub(crate) fn holder_reader(&self, key: Arc<str>) -> HolderReader<R> {
        HolderReader {
            context: Arc::clone(self.context()),
            defaults: self.acquirer().defaults().clone(),
            key,
        }
    }

    /// Does what [`close`](Self::close) does, and gives up `limit` after the last confirmation.
    #[doc(hidden)]
    pub async fn close_within(&self, limit: Duration) {
        // A forked child must leave the leases of its parent alone.
        if self.check_process().is_err() {
            return;
        }

        if self.begin_close(limit).await.is_err() {
            // The runtime has stopped, so no task delivers the last events.
            self.context().flush_events().await;
        }
    }

    /// Spawns the task that closes the manager. The receiver is cancelled if that task is dropped.
    #[inline(never)]
    fn begin_close(&self, limit: Duration) -> oneshot::Receiver<()> {
        // This begins to release the leases. Each future in `idle` resolves when the last lease of
        // one manager has ended.
        let mut idle = vec![self.context().leases.close()];
        self.acquirer.close();

        let dependents = lock(&self.context().dependents).clone();
        // A dependent manager may send through one that was made earlier, so the latest is closed
        // first.
        let mut contexts: Vec<_> = dependents.iter().rev().filter_map(Weak::upgrade).collect();
        idle.extend(contexts.iter().map(|context| context.leases.close()));
        contexts.push(Arc::clone(self.context()));
        let nodes: Vec<_> = close::all_nodes(&contexts).cloned().collect();

        // The connections are closed when the task below ends, or is dropped.
        let own = Arc::clone(self.context());
        let stop_all = DropGuard::new(contexts.clone(), move |to_stop| {
            close::give_up_releases(&own, &to_stop);
            for context in &to_stop {
                stop(context);
            }
        });

        let own = Arc::clone(self.context());
        let (sender, closed) = oneshot::channel();
        let finish = async move {
            let settled = async {
                // `settled` is polled once here only for its first step: a node that is down and has
                // pending releases dials at once, without its backoff. The claim of a queue's item
                // ends only with its repeated release, so `idle` would wait for that backoff.
                for node in &nodes {
                    let _ = node.settled().now_or_never();
                }

                // In this order: the last deletes are known when the last lease has ended.
                join(join_all(idle), close::send_leftover_releases(&own, limit)).await;
                join_all(nodes.iter().map(Node::settled)).await;
                // Another runtime may have stopped meanwhile.
                close::send_leftover_releases(&own, limit).await;

                // The managers also give up their places in the lines of those that wait for a key.
                join_all(contexts.iter().map(|it| it.lines.left(&own.runtime))).await;
            };
            close::while_confirmed(&own.runtime, &contexts, limit, settled).await;
            drop(stop_all);

            // The caller may be the `drop` of a blocking manager, so this task calls the listener.
            own.events.flush().await;
            // The caller may have stopped waiting.
            let _ = sender.send(());
        };

        // Without a runtime the task is dropped, which stops everything at once.
        let _ = fork::spawn(self.runtime(), finish);
        closed
    }

    /// Resolves when [`close`](Self::close) begins.
    #[doc(hidden)]
    pub fn closing(&self) -> impl Future<Output = ()> + Send + 'static + use<R> {
        self.context().leases.closing().map(drop)
    }

    /// Returns until when a worker that can wait should not claim from this queue, because the
    /// replies to the claims of this manager stay late.
    #[doc(hidden)]
    #[must_use]
    pub fn end_of_backoff(&self, queue: &str) -> Option<Instant> {
        // In a forked child, a thread of the parent may hold the window's mutex.
        self.check_process().ok()?;

        let end = self.context().end_of_backoff(queue);
        (self.runtime().now() < end).then_some(end)
    }

    /// Resolves when claims from this queue wait for the end of the pause after a lost replica.
    #[doc(hidden)]
    pub async fn paused_for_replica(&self, queue: &str) {
        let runtime = self.runtime();

        loop {
            let next_check = runtime.now().saturating_add(POLL_INTERVAL);
            if timeout::sleep_in_task(runtime, next_check).await.is_err() {
                // Without a runtime, the claim fails by itself.
                return pending().await;
            }

            let pauses = &self.context().pauses;
            if pauses.is_paused_for_replica(queue, runtime.now()) {
                return;
            }
        }
    }

    /// Makes a manager for a queue, on the same runtime. It is closed together with this one.
    pub(crate) fn dependent(&self, node: Node, config: Config) -> Result<Self, ConfigError> {
        let manager = Self::with_counters(
            self.runtime().clone(),
            [node].into(),
            config,
            self.context().counters.for_claims(),
        )?;
        self.add_dependent(&manager);
        Ok(manager)
    }

    /// Closes `manager` together with this one.
    pub(crate) fn add_dependent(&self, manager: &Self) {
        let mut dependents = lock(&self.context().dependents);
        if dependents.len() == dependents.capacity() {
            dependents.retain(|context| context.strong_count() > 0);
            // With room for `left` more, the next clean-up comes only after that many additions.
            let left = dependents.len();
            dependents.reserve(left);
        }
        dependents.push(Arc::downgrade(manager.context()));
        drop(dependents);

        // Read after the push. `close` sets it before it looks for dependents, so one of them sees
        // the other.
        if self.context().leases.is_closed() {
            drop(manager.context().leases.close());
            stop(manager.context());
        }
    }

    /// Fails in a forked child of the process that has used the manager.
    pub(crate) fn check_process(&self) -> Result<(), Error> {
        self.context().check_process()
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.context().leases.is_closed()
    }

    pub(crate) fn runtime(&self) -> &R {
        &self.context().runtime
    }

    pub(crate) fn acquirer(&self) -> &Acquirer<R> {
        &self.acquirer
    }

    pub(crate) fn context(&self) -> &Arc<Context<R>> {
        self.acquirer().context()
    }

    pub(crate) fn nodes(&self) -> &Arc<[Node]> {
        &self.context().nodes
    }
}

/// Ends all leases and closes all connections.
fn stop<R: Runtime>(context: &Context<R>) {
    context.leases.stop();
    context.nodes.iter().for_each(Node::close);
}

impl<R> Clone for Manager<R> {
    fn clone(&self) -> Self {
        Self {
            acquirer: Arc::clone(&self.acquirer),
        }
    }
}

impl<R> fmt::Debug for Manager<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let spec = self.acquirer.defaults();
        f.debug_struct("Manager")
            .field("nodes", spec.nodes())
            .field("config", spec.config())
            .finish_non_exhaustive()
    }
}
