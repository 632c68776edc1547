//! Keeps a connection to one member for each runtime, and replaces it if it is closed or gives no
//! replies.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hyper::rt::Executor as _;
use redlock_driver::{Cause, CauseKind, ConnectStep, Problem};
use tokio::runtime::{Handle, Id};
use tokio::sync::{oneshot, watch};

use super::connection::{Connection, MAX_SILENCE, Replied};
use super::connector::Connector;
use super::error::TryError;
use super::executor::Executor;
use super::time::jittered;

/// One address of the node.
///
/// tonic can also balance one channel over several members. It then goes on sending requests to a
/// member that is down.
pub(super) struct Member {
    connector: Connector,
    /// One for each runtime, because a caller cannot rely on another one to run.
    /// `None` when the member is closed.
    states: Mutex<Option<Vec<State>>>,
}

struct State {
    /// The runtime that has the tasks of the connection and the dial.
    runtime: Id,
    connector: Arc<Connector>,
    /// A task has the receiver, so this is closed when the runtime stops.
    running: oneshot::Sender<()>,
    /// A silent connection stays until a new one is open, because it may work again.
    connection: Option<Arc<Connection>>,
    dial: Option<Dial>,
    /// How many connections and dials were silent since the last reply that was in time.
    silent: u32,
    /// After how much silence the connection is replaced.
    max_silence: Duration,
}

/// The result of a task that connects. The task outlasts requests, and ends with its last receiver.
type Dial = watch::Receiver<Option<Result<Arc<Connection>, Cause>>>;

enum Next {
    Use(Arc<Connection>),
    WaitFor(Dial),
}

impl Member {
    pub(super) fn new(connector: Connector) -> Self {
        Self {
            connector,
            states: Mutex::new(Some(Vec::new())),
        }
    }

    pub(super) fn name(&self) -> &str {
        self.connector.name()
    }

    /// Returns the step of connecting that is under way on this runtime.
    pub(super) fn step(&self) -> Option<ConnectStep> {
        let runtime = Handle::try_current().ok()?;
        let guard = self.lock();
        let mut states = guard.iter().flatten();
        let state = states.find(|it| it.runtime == runtime.id())?;
        state.connector.step()
    }

    /// Begins to connect, unless there is a usable connection.
    pub(super) fn begin_connecting(&self) {
        // A request reports the error.
        let _ = self.next();
    }

    /// Returns the connection for a request. If the future is dropped, connecting goes on.
    pub(super) async fn connection(&self) -> Result<Arc<Connection>, TryError> {
        let mut dial = match self.next()? {
            Next::Use(connection) => return Ok(connection),
            Next::WaitFor(dial) => dial,
        };

        let result = dial.wait_for(Option::is_some).await;
        match result.ok().and_then(|result| result.clone()) {
            Some(result) => result.map_err(TryError::not_sent),
            // The runtime has stopped.
            None => Err(closed()),
        }
    }

    /// Closes each connection as soon as its last request in flight has a reply.
    pub(super) fn close(&self) {
        // The connections are dropped outside the lock.
        let states = self.lock().take();
        drop(states);
    }

    /// Starts a dial if one is due, and returns what a request is to do.
    fn next(&self) -> Result<Next, TryError> {
        let runtime = Handle::try_current().map_err(|_| closed())?;
        let mut guard = self.lock();
        let states = guard.as_mut().ok_or_else(closed)?;

        states.retain(|state| !state.running.is_closed());
        let known = states.iter().position(|it| it.runtime == runtime.id());
        let index = known.unwrap_or(states.len());
        if known.is_none() {
            states.push(State::new(self.connector.for_runtime(), &runtime));
        }
        let state = &mut states[index];

        state.end_dial();
        if let Some(dial) = &state.dial {
            return Ok(Next::WaitFor(dial.clone()));
        }
        if let Some(connection) = state.review_connection() {
            return Ok(Next::Use(connection));
        }

        let (sender, dial) = watch::channel(None);
        state.dial = Some(dial.clone());
        // Handshakes take several round trips, and cost the member more than a request.
        let limit = 2 * state.backoff();
        let connector = Arc::clone(&state.connector);
        drop(guard);

        Executor(runtime).execute(Box::pin(async move {
            tokio::select! {
                result = connector.connect(limit) => {
                    sender.send_replace(Some(result.map(Arc::new)));
                }
                () = sender.closed() => {}
            }
        }));
        Ok(Next::WaitFor(dial))
    }

    fn lock(&self) -> MutexGuard<'_, Option<Vec<State>>> {
        self.states.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn new(connector: Connector, runtime: &Handle) -> Self {
        let (running, dropped) = oneshot::channel();
        runtime.spawn(dropped);

        Self {
            runtime: runtime.id(),
            connector: Arc::new(connector),
            running,
            connection: None,
            dial: None,
            silent: 0,
            max_silence: MAX_SILENCE,
        }
    }

    /// Takes the result of the dial, if it has one. Otherwise gives it up if the old connection has
    /// replied meanwhile.
    fn end_dial(&mut self) {
        let Some(result) = self.dial.as_ref().and_then(|dial| dial.borrow().clone()) else {
            let old = self.connection.as_ref();
            if old.is_some_and(|old| old.replied() != Replied::Never) {
                self.dial = None;
            }
            return;
        };

        self.dial = None;
        match result {
            Ok(connection) => {
                self.connection = Some(connection);
                self.max_silence = self.backoff();
            }
            Err(cause) if cause.problem() == Problem::NoReply => {
                self.on_silent();
                // The old connection has been silent for the time of the dial too.
                self.max_silence = MAX_SILENCE;
            }
            Err(_) => {}
        }
    }

    /// Returns the connection, unless a dial is due.
    fn review_connection(&mut self) -> Option<Arc<Connection>> {
        let connection = self.connection.clone()?;
        // If a late reply ended the backoff, a slow member would get a connection for each call.
        if connection.replied() == Replied::InTime {
            self.silent = 0;
            self.max_silence = MAX_SILENCE;
        }

        if connection.is_retired() {
            self.connection = None;
            return None;
        }
        if connection.is_silent_for(self.max_silence) {
            // If the dial fails, requests use this connection again.
            connection.reset();
            self.on_silent();
            self.max_silence = self.backoff();
            return None;
        }
        Some(connection)
    }

    fn on_silent(&mut self) {
        self.silent = MAX_DOUBLINGS.min(self.silent + 1);
    }

    /// Returns for how long a new connection may be silent. The time doubles, because handshakes
    /// would keep an overloaded member overloaded.
    fn backoff(&self) -> Duration {
        match self.silent {
            0 => MAX_SILENCE,
            doublings => jittered(MAX_SILENCE * (1 << doublings)),
        }
    }
}

const fn closed() -> TryError {
    TryError::refused(Cause::new(CauseKind::Closed))
}

/// How often [`MAX_SILENCE`] is doubled while the silence lasts, which gives 12 s at most.
const MAX_DOUBLINGS: u32 = 3;
