//! The handle of a queue.

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::lock::Mutex;
use redlock_core::{Fault, LeaseSpec, server_at};
use redlock_driver::{
    Config, ConfigBuilder, Error as LeaseError, Lock, LuaScript, Manager, NotAcquiredReason,
    Renewal, Reply, Runtime, ScriptRunner, cooperative,
};

use crate::claim::Claim;
use crate::error::Error;
use crate::keys::Keys;
use crate::queue::{Queue, replicas_argument, unexpected};

/// A queue whose items are claimed by one worker at a time. Cheap to clone.
///
/// Any number of processes may add and claim items. A queue need not be created, and its fencing
/// tokens go on growing when it is empty. It has connections of its own, unless the manager was
/// made from a connection of yours.
///
/// Any number of calls such as [`add`](Self::add) may be made at once. They wait for room, in
/// order, for as long as the server replies, and each has the operation timeout from when it is
/// sent. If the server stops replying, each call ends within two operation timeouts.
///
/// Calls that are in flight together may run in another order if the server has lost its scripts,
/// as after `SCRIPT FLUSH`. If the order of items matters, await each add before the next, or use
/// [`add_many`](Self::add_many).
///
/// With their feature `claims`, the adapters have this type without a parameter, such as
/// `redlock_tokio::claims::Claims`.
pub struct Claims<R> {
    pub(crate) name: Arc<str>,
    pub(crate) queue: Arc<Queue<R>>,
    /// Its leases go to the queue, and not to keys of their own.
    pub(crate) manager: Manager<R>,
    /// The manager of the handle that [`new`](Self::new) has made. Closing it closes those of all
    /// configured clones.
    owner: Manager<R>,
    /// Held by the caller who is the next to get an item that is added. The others wait for their
    /// turn.
    pub(crate) turn: Arc<Mutex<()>>,
}

impl<R: Runtime> Claims<R> {
    /// Makes a handle for the queue `name`, on the server of a manager with one node. Does no I/O.
    ///
    /// The keys of `jobs` begin with `{jobs}:`. A name with a `{tag}` of its own is used as it is,
    /// so those of `shop:{jobs}` begin with `shop:{jobs}:`.
    ///
    /// Claims have the settings of the manager, with these differences: they are renewed after each
    /// third of their ttl if the manager has no automatic renewal, and an item has 5 attempts.
    ///
    /// # Errors
    /// - [`Error::NoServer`] for a manager with several nodes, or with neither Redis nor a
    ///   `MemoryServer`.
    /// - [`Error::InvalidName`] for a name that is empty, or has a brace and no `{tag}`.
    /// - [`Error::Lease`] for a name of more than 256 KiB.
    /// - [`Error::Unsupported`] for a manager with `hold_at_least`.
    pub fn new(manager: &Manager<R>, name: impl AsRef<str>) -> Result<Self, Error> {
        let scripts = manager.script_runner().ok_or(Error::NoServer)?;
        let settings = manager.config().to_builder().attempts(ATTEMPTS);
        let settings = match manager.config().renewal() {
            Renewal::Off => settings.auto_renew(Renewal::ThirdOfTtl),
            _ => settings,
        };

        Self::build(manager, scripts, name.as_ref().into(), settings, None)
    }

    /// Changes the settings of the claims. `attempts` is how often an item is handed out before it
    /// is set aside, and `retry_delay` is the pause between two looks at a server that cannot
    /// report new items.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use redlock_claims::{Claims, Error};
    /// # fn example<R: redlock_claims::Runtime>(images: Claims<R>) -> Result<Claims<R>, Error> {
    /// images.configure(|settings| settings.ttl(Duration::from_secs(10)).attempts(3))
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Lease`] for settings that cannot work, and [`Error::Unsupported`] for
    /// `hold_at_least`, and for another `restart_guard` than that of the manager.
    pub fn configure(
        self,
        change: impl FnOnce(ConfigBuilder) -> ConfigBuilder,
    ) -> Result<Self, Error> {
        let settings = change(self.config().to_builder());
        Self::build(
            &self.queue.parent,
            self.queue.scripts.clone(),
            self.name,
            settings,
            Some(self.owner),
        )
    }

    /// Makes a handle for another queue that shares the connections and the settings. For the
    /// program `redlock`, and not part of the API.
    ///
    /// # Errors
    /// As for [`new`](Self::new).
    #[doc(hidden)]
    pub fn with_name(&self, name: &str) -> Result<Self, Error> {
        Self::build(
            &self.queue.parent,
            self.queue.scripts.clone(),
            name.into(),
            self.config().to_builder(),
            None,
        )
    }

    /// Checks the name and the settings, and makes a handle. Closing `owner` closes this handle
    /// too. Without one, the handle's new manager is the owner.
    #[inline(never)]
    fn build(
        parent: &Manager<R>,
        scripts: ScriptRunner<R>,
        name: Arc<str>,
        settings: ConfigBuilder,
        owner: Option<Manager<R>>,
    ) -> Result<Self, Error> {
        LeaseSpec::check_name_bytes(name.len())?;
        let keys = Keys::new(&name)?;
        let config = settings.build()?;
        let has_own_guard = config.restart_guard() != parent.config().restart_guard();
        for (setting, is_set) in [
            ("restart_guard", has_own_guard),
            ("hold_at_least", config.hold_at_least().is_some()),
        ] {
            if is_set {
                return Err(Error::Unsupported { setting });
            }
        }

        // A claim is a lease of a manager that sends the queue's scripts in place of its commands.
        let queue = Arc::new(Queue::new(parent.clone(), scripts, keys, &config));
        let manager = queue
            .scripts
            .manager(Arc::clone(&queue), config, owner.as_ref())?;
        let owner = owner.unwrap_or_else(|| manager.clone());

        Ok(Self {
            name,
            queue,
            manager,
            owner,
            turn: Arc::default(),
        })
    }

    /// Claims the next item, or returns `None` if there is none at the moment.
    ///
    /// It takes one request, and one more for each 64 items on its way that it has to set aside or
    /// put off. While sentinels replace the primary, it waits for up to 30 s.
    ///
    /// # Cancel safety
    /// The future may be dropped at any point. An item that the server has handed out meanwhile is
    /// given back, and the attempt does not count.
    ///
    /// # Errors
    /// [`Error::Lease`], as for [`Lock::try_acquire`]: if the server cannot be reached or refuses
    /// the script, or if no async runtime runs here. It has `Closed` if the manager or the queue is
    /// closed, also during the call.
    pub async fn try_claim(&self) -> Result<Option<Claim<R>>, Error> {
        self.claim_once(&self.lock_for_call(), None).await
    }

    /// Makes the lock through which one call claims. A queue's lock logs each cause of a failure
    /// once, so a call that waits through an outage keeps its lock, and calls do not share one.
    pub(crate) fn lock_for_call(&self) -> Lock<R> {
        // The fencing counter is a field of `items`.
        let fence = Arc::clone(&self.queue.keys.items);
        self.manager.lock(Arc::clone(&self.name)).fencing(fence)
    }

    /// Claims the next item through the lock of a call. `limit` ends a wait for replicas.
    pub(crate) async fn claim_once(
        &self,
        lock: &Lock<R>,
        limit: Option<Duration>,
    ) -> Result<Option<Claim<R>>, Error> {
        let lease = loop {
            let unfinished = self.queue.unfinished();

            // A caller with a limit tries again by itself, for as long as it has time.
            let acquired = match limit {
                Some(_) => lock.try_acquire_within(limit).await,
                None => lock.try_acquire_through_failover().await,
            };

            match acquired {
                Ok(lease) => break lease,
                // To the lock, a claim that finds no item is a key that is taken.
                Err(error) if error.is_taken() => {}
                // Closing the queue cancels an acquire under way. A worker gets `Closed` for
                // that too, so that it has one error to end at, whenever the queue is closed.
                Err(LeaseError::NotAcquired(failure))
                    if failure.reason == NotAcquiredReason::Cancelled =>
                {
                    return Err(LeaseError::Closed.into());
                }
                Err(error) => return Err(error.into()),
            }

            // A script reads a limited number of entries. If it has stopped early, the count of
            // unfinished claims has grown, and the claim is repeated. A change by another caller
            // only costs this call one more request.
            if self.queue.unfinished() == unfinished {
                return Ok(None);
            }
        };

        // If this task was not polled for longer than the ttl, `tokens` has forgotten the item, and
        // the lease is over too.
        let item = self.queue.tokens.deliver(lease.token());
        let operation_timeout = self.config().operation_timeout();
        Ok(item.map(|item| Claim::new(lease, item, Arc::clone(&self.queue), operation_timeout)))
    }

    /// Gives back the items of all claims that this handle and its clones have made, configured
    /// ones too, and waits for the replies for as long as [`Manager::close`] does. Callers that
    /// wait for an item fail at once, and so do later claims. Other calls, such as
    /// [`add`](Self::add), work until the manager is closed.
    ///
    /// Call it before the program ends, or close the manager, which does this too.
    ///
    /// The attempts count, because the work may have begun. To avoid that,
    /// [`release`](Claim::release) the claims.
    pub async fn close(&self) {
        self.owner
            .close_within(self.config().operation_timeout())
            .await;
    }

    /// The settings of the claims.
    #[must_use]
    pub fn config(&self) -> &Config {
        self.manager.config()
    }

    /// Runs a script that replies 1 if it has changed something, and otherwise 0.
    pub(crate) async fn change(
        &self,
        script: &'static LuaScript,
        keys: &[&str],
        arguments: &[&[u8]],
    ) -> Result<bool, Error> {
        let arguments = [arguments, &[self.replicas_argument()]].concat();

        match self.call(script, keys, &arguments).await? {
            Reply::Int(changed @ (0 | 1)) => Ok(changed == 1),
            _ => Err(self.server_error(unexpected())),
        }
    }

    /// Returns the error for a fault, with the name of the server in its detail.
    pub(crate) fn server_error(&self, mut fault: Fault) -> Error {
        let (Fault::NotExecuted(cause) | Fault::Unknown(cause)) = &mut fault;

        if let [node] = self.manager.health().nodes() {
            // The name comes last, because the detail of a server's error begins with its code.
            let server = server_at(node.name());
            let text = match cause.detail() {
                Some(detail) => format!("{detail} ({server})"),
                None => server,
            };
            *cause = cause.restated(cause.kind(), text);
        }

        Error::Server(fault)
    }

    /// Returns the last argument of a script that replicas confirm.
    pub(crate) fn replicas_argument(&self) -> &'static [u8] {
        replicas_argument(self.config())
    }

    /// Runs a script once, with the operation timeout. If that fails at the first poll, it yields
    /// once, so that a caller that retries in a loop does not block its runtime.
    pub(crate) async fn call(
        &self,
        script: &'static LuaScript,
        keys: &[&str],
        arguments: &[&[u8]],
    ) -> Result<Reply, Error> {
        let timeout = self.config().operation_timeout();
        let call = async {
            self.manager.wait_for_dropped_claims(&self.name).await;

            let scripts = &self.queue.scripts;
            match scripts.call(script, keys, arguments, timeout).await {
                Some(reply) => reply.map_err(|fault| self.server_error(fault)),
                None => Err(LeaseError::NoRuntime.into()),
            }
        };

        cooperative(pin!(call)).await
    }
}

/// How often an item is handed out unless [`Claims::configure`] says otherwise.
const ATTEMPTS: u32 = 5;

impl<R> Clone for Claims<R> {
    fn clone(&self) -> Self {
        Self {
            name: Arc::clone(&self.name),
            queue: Arc::clone(&self.queue),
            manager: self.manager.clone(),
            owner: self.owner.clone(),
            turn: Arc::clone(&self.turn),
        }
    }
}

impl<R> fmt::Debug for Claims<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Claims")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}
