//! A set of nodes and the settings for their leases.

use std::sync::Arc;
use std::time::Duration;

use redlock_driver::events::Event;
use redlock_driver::topology::{TopologyReport, Trial};
use redlock_driver::{Config, ConfigError, Error, Health, Holder, IntoNode, OldestLease, Stats};

use crate::any_lock::AnyLock;
use crate::background::{BackgroundThread, wait};
use crate::close_on_drop::CloseOnDrop;
use crate::holder_watch::HolderWatch;
use crate::lock::Lock;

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
/// Making a manager does no I/O. It connects when it is first used, and reconnects by itself. So if
/// Redis is down, the acquire reports that, and not the constructor.
///
/// The manager is closed when its last handle is dropped, those of its locks and leases included.
/// That drop waits as [`close`](Self::close) does, so a program leaves no locks on nodes that
/// reply. A manager in a `static` is never dropped: call [`close`](Self::close).
///
/// # Examples
///
/// ```no_run
/// use redlock_blocking::{Config, Error, Manager};
///
/// fn serve() -> Result<(), Error> {
///     let manager = Manager::single("redis://127.0.0.1:6379", Config::default())?;
///     ship(&manager, 42)
/// }
///
/// fn ship(manager: &Manager, order: u64) -> Result<(), Error> {
///     let lock = manager.lock(format!("lock:orders:{order}"));
///     lock.run(|_lease| println!("shipping order {order}"))?;
///     Ok(())
/// }
/// ```
#[derive(Clone, Debug)]
pub struct Manager {
    pub(crate) shared: Arc<CloseOnDrop>,
}

impl Manager {
    /// Makes a manager for one logical Redis: a server, a Sentinel deployment or a Cluster.
    /// [`Address`](crate::Address) lists their URLs.
    ///
    /// ```
    /// # use redlock_blocking::{Config, Manager};
    /// let url = "redis+cluster://redis-a:6379,redis-b:6379";
    /// let manager = Manager::single(url, Config::default())?;
    /// # Ok::<(), redlock_blocking::ConfigError>(())
    /// ```
    ///
    /// # Errors
    /// - [`ConfigError::InvalidNode`] for an address that cannot be used.
    /// - [`ConfigError::RestartGuardUnsupported`] for a node that cannot have a restart guard.
    /// - [`ConfigError::ReplicasUnsupported`] for a node whose replicas cannot be asked.
    pub fn single(
        node: impl IntoNode<BackgroundThread>,
        config: Config,
    ) -> Result<Self, ConfigError> {
        redlock_driver::Manager::single(node, config).map(Self::new)
    }

    /// Makes a manager for independent primaries, of which a majority must grant each lease (the
    /// Redlock algorithm). Their number must be odd, and at least three. Leases survive the loss of
    /// a minority.
    ///
    /// ```
    /// # use redlock_blocking::{Config, Manager};
    /// let nodes = ["redis://redis-a:6379", "redis://redis-b:6379", "redis://redis-c:6379"];
    /// let manager = Manager::redlock(nodes, Config::default())?;
    /// # Ok::<(), redlock_blocking::ConfigError>(())
    /// ```
    ///
    /// The servers must fail independently, and each must keep its keys. So do not pass a primary
    /// and its replicas, two names of one server, shards of one Cluster, or servers with automatic
    /// failover. [`verify`](Self::verify) examines the servers for that.
    ///
    /// # Errors
    /// - [`ConfigError::NodeCount`] for fewer than three nodes or an even number.
    /// - [`ConfigError::DuplicateNode`] for an address that is given twice.
    /// - Those of [`single`](Self::single).
    pub fn redlock<N: IntoNode<BackgroundThread>>(
        nodes: impl IntoIterator<Item = N>,
        config: Config,
    ) -> Result<Self, ConfigError> {
        redlock_driver::Manager::redlock(nodes, config).map(Self::new)
    }

    fn new(manager: redlock_driver::Manager<BackgroundThread>) -> Self {
        Self {
            shared: Arc::new(CloseOnDrop { manager }),
        }
    }

    /// Makes a lock for `resource`, which is the key in Redis. Nothing is sent yet. An invalid name
    /// is reported by the acquire.
    ///
    /// The resource and its fencing key may have 256 KiB together. Beyond that, the acquire fails
    /// with [`ConfigError::TooMany`].
    ///
    /// ```
    /// # fn example(manager: redlock_blocking::Manager, name: String, id: u32) {
    /// let report = manager.lock(&name);
    /// let order = manager.lock(format!("orders:{id}"));
    /// # }
    /// ```
    pub fn lock(&self, resource: impl AsRef<str>) -> Lock {
        Lock::new(Arc::clone(&self.shared), self.shared.manager.lock(resource))
    }

    /// Ends every lease, waits until the keys are deleted, and closes the connections.
    /// [`redlock_driver::Manager::close`] says how long it waits. Keys that are not deleted by then
    /// expire with their ttl.
    ///
    /// All clones are closed too. Callers on other threads who wait for a lease get an error at
    /// once.
    pub fn close(&self) {
        self.shared.close();
    }

    /// Makes a lock for all of these resources together: one lease, which excludes all others that
    /// have one of them. Nothing is sent yet. See [`redlock_driver::Manager::lock_all`].
    ///
    /// It takes 128 resources at most. For more, or for resources of several managers or slots, use
    /// [`Locks`](crate::Locks). The resources and the fencing key may have 256 KiB together. Beyond
    /// either limit, the acquire fails with [`ConfigError::TooMany`].
    pub fn lock_all(&self, resources: impl IntoIterator<Item: AsRef<str>>) -> Lock {
        Lock::new(
            Arc::clone(&self.shared),
            self.shared.manager.lock_all(resources),
        )
    }

    /// Makes a lock for one of these resources, whichever is free. Nothing is sent yet.
    pub fn lock_any(&self, resources: impl IntoIterator<Item: AsRef<str>>) -> AnyLock {
        AnyLock::new(
            Arc::clone(&self.shared),
            self.shared.manager.lock_any(resources),
        )
    }

    /// Reads who holds `resource`. The result is old when it arrives: use it for messages and
    /// routing only.
    ///
    /// # Errors
    /// As for [`redlock_driver::Manager::holder`].
    pub fn holder(&self, resource: impl AsRef<str>) -> Result<Option<Holder>, Error> {
        wait(|| self.shared.manager.holder(resource))
    }

    /// Reports what [`holder`](Self::holder) returns: first the present state, and then each
    /// change. Nothing is sent yet.
    pub fn watch_holder(&self, resource: impl AsRef<str>) -> HolderWatch {
        HolderWatch::new(
            Arc::clone(&self.shared),
            self.shared.manager.watch_holder(resource),
        )
    }

    /// The settings with which locks start.
    #[must_use]
    pub fn config(&self) -> &Config {
        self.shared.manager.config()
    }

    /// Returns the state of each node, as the last requests have shown it. Does no I/O. A health
    /// check calls [`probe`](Self::probe) instead, because the manager may be idle.
    #[must_use]
    pub fn health(&self) -> Health {
        self.shared.manager.health()
    }

    /// Asks each node whether it would grant a lease, and then returns [`health`](Self::health).
    /// `resource` is any name that the user may lock, and is not locked.
    ///
    /// # Errors
    /// As for [`redlock_driver::Manager::probe`].
    pub fn probe(&self, resource: impl AsRef<str>) -> Result<Health, Error> {
        wait(|| self.shared.manager.probe(resource))
    }

    /// Returns the counters of all operations so far, and the oldest lease that is held.
    #[must_use]
    pub fn stats(&self) -> Stats {
        self.shared.manager.stats()
    }

    /// Returns the oldest held lease for whose resource `predicate` is true: see
    /// [`redlock_driver::Manager::oldest_lease_where`].
    #[must_use]
    pub fn oldest_lease_where(&self, predicate: impl Fn(&str) -> bool) -> Option<OldestLease> {
        self.shared.manager.oldest_lease_where(predicate)
    }

    /// Calls `listener` with each event of this manager's leases: see
    /// [`redlock_driver::Manager::set_listener`]. It must not call a method that waits. Returns
    /// false, and does nothing, if the manager has a listener already.
    ///
    /// Dropping the last handle of a manager waits for the listener. So keep the `Manager` while
    /// you drop leases under a mutex that the listener needs.
    pub fn set_listener(&self, listener: impl Fn(&str, &Event) + Send + Sync + 'static) -> bool {
        self.shared.manager.set_listener(listener)
    }

    /// Checks whether the nodes are suitable for leases, and returns the problems and risks. Takes
    /// at most `limit`.
    ///
    /// # Errors
    /// [`Error::NoRuntime`] in a forked child, or if the background thread cannot be started.
    pub fn verify(&self, limit: Duration) -> Result<TopologyReport, Error> {
        wait(|| self.shared.manager.verify(limit))
    }

    /// Does the same as [`verify`](Self::verify) with other settings for the trial lease: for Redis
    /// users who may use only some keys, and for leases with fencing tokens.
    ///
    /// # Errors
    /// - [`Error::FencingUnsupported`] for fencing on several nodes, if a transport does not
    ///   support it.
    /// - Those of [`verify`](Self::verify).
    pub fn verify_with(&self, limit: Duration, trial: &Trial) -> Result<TopologyReport, Error> {
        wait(|| self.shared.manager.verify_with(limit, trial))
    }
}
