//! Redis servers in this process, for tests and demonstrations.

mod runs;
mod waiting;

use std::collections::BTreeMap;
use std::fmt;
use std::future::{Future, poll_fn};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use redlock_core::{Fault, Instant, MemoryNode, Pttl, Reply};

use self::runs::Runs;
use crate::request::Request;
use crate::runtime::{KeptSleep, Runtime, lock};

/// Simulates a Redis server in this process, for tests and demonstrations. Its keys and faults are
/// those of a [`MemoryNode`].
///
/// It uses the clock of a runtime. With a paused clock, a lease of 30 s expires in microseconds.
///
/// A new server grants leases at once. After a restart it has the
/// [restart guard](redlock_core::ConfigBuilder::restart_guard) of a real one: it grants nothing for
/// 2 s, in which holders set their keys again.
///
/// Clones are handles to the same server. Each new server has a name of its own.
///
/// The methods take effect at once, without the simulated network. [`with`](Self::with) gives
/// access to everything that has no method here.
///
/// ```
/// # use redlock_driver::{Config, Error, Manager, MemoryServer, Runtime};
/// # async fn example<R: Runtime + Default>(runtime: R) -> Result<Manager<R>, Error> {
/// // `runtime` is that of your adapter, such as `Tokio::default()`.
/// let server = MemoryServer::new(runtime);
/// let manager = Manager::single(&server, Config::default())?;
///
/// server.set("lock:orders:42", "another client", None);
/// assert!(manager.lock("lock:orders:42").try_acquire().await.is_err());
///
/// server.hang(); // accepts commands, but does not reply until `server.resume()`
/// # Ok(manager)
/// # }
/// ```
#[derive(Clone)]
pub struct MemoryServer {
    shared: Arc<MemoryServerInner>,
}

struct MemoryServerInner {
    name: String,
    clock: Box<dyn Fn() -> Instant + Send + Sync>,
    state: Mutex<MemoryState>,
}

#[derive(Default)]
struct MemoryState {
    node: MemoryNode,
    runs: Runs,
    last_number: u64,
    /// The commands whose reply is still wanted.
    waiting: BTreeMap<u64, ReplySlot>,
    /// Wakers of the watches. They are woken after each call that may have changed a key.
    watching: BTreeMap<u64, Waker>,
    /// The callers that wait in a line, by key and number.
    lines: BTreeMap<MemoryPlaceId, Waker>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct MemoryPlaceId {
    key: Arc<str>,
    number: u64,
}

enum ReplySlot {
    Waiting(Option<Waker>),
    Replied(Result<Reply, Fault>),
}

impl MemoryServer {
    /// Creates a server without keys and faults. It uses the clock of this runtime, but leases on
    /// other runtimes can use it too.
    #[must_use]
    pub fn new(runtime: impl Runtime) -> Self {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let number = COUNT.fetch_add(1, Ordering::Relaxed) + 1;
        let shared = MemoryServerInner {
            name: format!("memory-{number}"),
            clock: Box::new(move || runtime.now()),
            state: Mutex::default(),
        };
        Self {
            shared: Arc::new(shared),
        }
    }

    /// The name of the server: `memory-` and a number that is unique in this process.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.shared.name
    }

    /// Calls `act` with the simulated node and the time of the server. The closure must not use
    /// this server in any other way, because that is a deadlock.
    ///
    /// Requests that are due are executed before the call, and again after it.
    pub fn with<T>(&self, act: impl FnOnce(&mut MemoryNode, Instant) -> T) -> T {
        let mut state = lock(&self.shared.state);
        let now = (self.shared.clock)();
        let mut wakers = state.catch_up(now);

        let result = act(&mut state.node, now);
        wakers.extend(state.catch_up(now));

        // The change may have moved the time of a reply, so all waiting futures set their timers
        // again.
        wakers.extend(state.waiting.values_mut().filter_map(ReplySlot::take_waker));
        wakers.extend(state.take_watchers());
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
        result
    }

    /// Sends a command during this call, so commands arrive in the order of the calls. The future
    /// resolves with the reply, or never. Dropping it cancels only the reply, not the command.
    pub(crate) fn send<R: Runtime>(
        &self,
        runtime: &R,
        command: &Request,
    ) -> impl Future<Output = Result<Reply, Fault>> + Send + 'static + use<R> {
        let mut pending = Pending::new(Arc::clone(&self.shared), runtime.clone(), command);
        // The simulated network has no reads. So a read goes through it as a command that changes
        // nothing, to get its delays and faults, and the value is read when that has its reply.
        let read = command
            .is_read()
            .then(|| (self.clone(), Arc::clone(&command.key)));

        async move {
            let reply = poll_fn(|context| pending.poll(context)).await?;
            let Some((server, key)) = read else {
                return Ok(reply);
            };

            match server.get(&key) {
                Some(value) => Ok(Reply::Text(value.into_bytes().into())),
                None => Ok(Reply::Nil),
            }
        }
    }
}

/// # Faults
/// [`MemoryNode`] has methods with the same names, and describes them.
impl MemoryServer {
    /// Stops the server, as SIGSTOP does. It accepts commands, and executes them after
    /// [`resume`](Self::resume).
    pub fn hang(&self) {
        self.with(|node, _| node.hang());
    }

    /// Resumes a server that hangs.
    pub fn resume(&self) {
        self.with(MemoryNode::resume);
    }

    /// Refuses new commands, as a closed port does.
    pub fn refuse(&self, refuse: bool) {
        self.with(|node, _| node.refuse(refuse));
    }

    /// Refuses writes, as a replica does.
    pub fn set_read_only(&self, read_only: bool) {
        self.with(|node, _| node.set_read_only(read_only));
    }

    /// Loses new commands before they arrive.
    pub fn lose_requests(&self, lose: bool) {
        self.with(|node, _| node.lose_requests(lose));
    }

    /// Loses the replies to commands.
    pub fn lose_replies(&self, lose: bool) {
        self.with(|node, _| node.lose_replies(lose));
    }

    /// Sets how long commands take to arrive.
    pub fn set_request_delay(&self, delay: Duration) {
        self.with(|node, _| node.set_request_delay(delay));
    }

    /// Sets how long replies take to arrive.
    pub fn set_reply_delay(&self, delay: Duration) {
        self.with(|node, _| node.set_reply_delay(delay));
    }

    /// Restarts the server without its keys. Commands without a reply fail with an unknown outcome.
    ///
    /// Holders restore their keys, unless their restart guard is off. To take a lease away, call
    /// [`remove`](Self::remove).
    pub fn restart_empty(&self) {
        self.with(|node, _| node.restart_empty());
    }

    /// Restarts the server with its keys. Commands without a reply fail with an unknown outcome.
    pub fn restart_with_data(&self) {
        self.with(|node, _| node.restart_with_data());
    }

    /// Sets the server's clock forward.
    pub fn jump_clock_forward(&self, by: Duration) {
        self.with(|node, _| node.jump_clock_forward(by));
    }

    /// Sets the server's clock back.
    pub fn jump_clock_back(&self, by: Duration) {
        self.with(|node, _| node.jump_clock_back(by));
    }
}

/// # Reading and changing keys
impl MemoryServer {
    /// The value of a key.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<String> {
        self.with(|node, now| node.get(now, key).map(String::from))
    }

    /// The time until a key expires.
    #[must_use]
    pub fn pttl(&self, key: &str) -> Pttl {
        self.with(|node, now| node.pttl(now, key))
    }

    /// All keys, sorted. Of a queue, only the key `:added` is shown.
    #[must_use]
    pub fn keys(&self) -> Vec<String> {
        self.with(|node, now| node.keys(now).map(String::from).collect())
    }

    /// Sets a key, even if it exists. Without a `ttl` it does not expire.
    pub fn set(&self, key: &str, value: &str, ttl: Option<Duration>) {
        self.with(|node, now| node.set(now, key, value, ttl));
    }

    /// Deletes a key, whatever its value. Returns whether it existed.
    pub fn remove(&self, key: &str) -> bool {
        self.with(|node, now| node.remove(now, key))
    }
}

/// Shows only the name, because the values are tokens.
impl fmt::Debug for MemoryServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryServer")
            .field("name", &self.shared.name)
            .finish_non_exhaustive()
    }
}

impl MemoryState {
    /// Passes the replies that have arrived to their futures. Returns the wakers, which must be
    /// called outside the lock.
    fn catch_up(&mut self, now: Instant) -> Vec<Waker> {
        let mut wakers = Vec::new();
        while let Some((ticket, result)) = self.node.poll(now) {
            if let Some(waiting) = self.waiting.get_mut(&ticket) {
                wakers.extend(waiting.take_waker());
                *waiting = ReplySlot::Replied(result);
            }
            wakers.extend(self.take_watchers());
        }

        // After a restart, the watches of the holders go first. A lease that finds its key missing
        // before it knows of the restart does not restore it.
        let mut all = self.runs.take_wakers(&self.node);
        all.append(&mut wakers);
        all
    }

    fn take_watchers(&mut self) -> impl Iterator<Item = Waker> + use<> {
        std::mem::take(&mut self.watching).into_values()
    }

    /// Returns a number that no other request, watch or place has.
    const fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Passes a request to the simulated network, and returns the number of the slot for its reply.
    fn submit(&mut self, now: Instant, request: &Request) -> u64 {
        let number = self.next_number();
        let (command, extras) = request.to_command();
        let script = request.to_memory_script();
        let holder = request.holder().cloned();
        let submitted = self
            .node
            .submit_script(now, number, &command, &extras, script, holder);

        let slot = match submitted {
            Ok(()) => ReplySlot::Waiting(None),
            Err(fault) => ReplySlot::Replied(Err(fault)),
        };
        self.waiting.insert(number, slot);
        number
    }
}

impl ReplySlot {
    const fn take_waker(&mut self) -> Option<Waker> {
        match self {
            Self::Waiting(waker) => waker.take(),
            Self::Replied(_) => None,
        }
    }
}

/// A command that was sent, and the future that waits for its reply. The server has no task: each
/// waiting future advances it in time.
struct Pending<R> {
    shared: Arc<MemoryServerInner>,
    runtime: R,
    ticket: u64,
    /// Lasts until the next event of the server.
    sleep: KeptSleep,
}

impl<R: Runtime> Pending<R> {
    /// Sends a command.
    fn new(shared: Arc<MemoryServerInner>, runtime: R, command: &Request) -> Self {
        let mut state = lock(&shared.state);
        let now = (shared.clock)();
        // Replies without a waiting future would count towards the node's limit of pending
        // requests.
        let wakers = state.catch_up(now);
        let ticket = state.submit(now, command);
        drop(state);

        wakers.into_iter().for_each(Waker::wake);
        Self {
            shared,
            runtime,
            ticket,
            sleep: KeptSleep::default(),
        }
    }

    /// Advances the server from one of its events to the next, until the reply is there.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<Reply, Fault>> {
        let mut fired_at = None;
        loop {
            match self.advance_server(fired_at, context.waker()) {
                ReplyProgress::Replied(result) => return Poll::Ready(result),
                ReplyProgress::Stalled => {
                    self.sleep = KeptSleep::default();
                    return Poll::Pending;
                }
                ReplyProgress::NextEvent { at, left } => {
                    ready!(self.sleep.poll(at, context, || {
                        // The server's clock may have another epoch than this runtime's.
                        let deadline = self.runtime.now().saturating_add(left);
                        self.runtime.sleep_until(deadline)
                    }));
                    fired_at = Some(at);
                }
            }
        }
    }

    /// Lets the server do what is due, and takes the reply or leaves `waker` for it. `fired_at` is
    /// the time of the event whose timer has just fired.
    fn advance_server(&self, fired_at: Option<Instant>, waker: &Waker) -> ReplyProgress {
        let mut state = lock(&self.shared.state);
        let mut now = (self.shared.clock)();
        // A timer may fire slightly early. It counts as on time, because `poll` would otherwise not
        // end.
        if let Some(fired_at) = fired_at {
            now = now.max(fired_at);
        }
        let wakers = state.catch_up(now);

        let mut old_slot = None;
        let progress = match state.waiting.remove(&self.ticket) {
            Some(ReplySlot::Replied(result)) => ReplyProgress::Replied(result),
            without_reply => {
                old_slot = without_reply;
                let slot = ReplySlot::Waiting(Some(waker.clone()));
                state.waiting.insert(self.ticket, slot);

                match state.node.next_timeout() {
                    Some(at) => ReplyProgress::NextEvent {
                        at,
                        left: at.saturating_since(now),
                    },
                    None => ReplyProgress::Stalled,
                }
            }
        };
        drop(state);

        // A waker may be the last owner of a task that uses this server. So wakers are dropped and
        // called outside the lock.
        drop(old_slot);
        wakers.into_iter().for_each(Waker::wake);
        progress
    }
}

enum ReplyProgress {
    Replied(Result<Reply, Fault>),
    /// The server has something to do `at` this time of its clock.
    NextEvent {
        at: Instant,
        left: Duration,
    },
    /// The server has nothing to do until a caller changes it.
    Stalled,
}

impl<R> Drop for Pending<R> {
    fn drop(&mut self) {
        // In two steps, so that a waker in it is dropped outside the lock.
        let forgotten = lock(&self.shared.state).waiting.remove(&self.ticket);
        drop(forgotten);
    }
}

#[cfg(test)]
mod tests;
