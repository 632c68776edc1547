//! Keeps the connection to one member, and replaces it if it is closed or gives no replies.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hyper::rt::Executor as _;
use redlock_driver::{Cause, CauseKind, ConnectStep, Problem};
use tokio::runtime::{Handle, Id};
use tokio::sync::watch;

use super::connection::Connection;
use super::connector::Connector;
use super::error::TryError;
use super::executor::Executor;

/// One address of the node.
///
/// tonic can also balance one channel over several members. It then goes on sending requests to a
/// member that is down.
pub(super) struct Member {
    connector: Arc<Connector>,
    /// `None` when the member is closed.
    state: Mutex<Option<State>>,
}

#[derive(Default)]
struct State {
    /// The runtime that has the tasks of the connection and the dial.
    runtime: Option<Id>,
    /// A silent connection stays until a new one is open, because it may work again.
    connection: Option<Arc<Connection>>,
    dial: Option<Dial>,
    /// How many connections and dials in a row were silent.
    silent: u32,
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
            connector: Arc::new(connector),
            state: Mutex::new(Some(State::default())),
        }
    }

    pub(super) fn name(&self) -> &str {
        self.connector.name()
    }

    /// Returns the step of connecting that is under way.
    pub(super) fn step(&self) -> Option<ConnectStep> {
        self.connector.step()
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

    /// Closes the connection as soon as the last request in flight has a reply.
    pub(super) fn close(&self) {
        // The connection is dropped outside the lock.
        let state = self.lock().take();
        drop(state);
    }

    /// Starts a dial if one is due, and returns what a request is to do.
    fn next(&self) -> Result<Next, TryError> {
        let runtime = Handle::try_current().map_err(|_| closed())?;
        let mut guard = self.lock();
        let state = guard.as_mut().ok_or_else(closed)?;

        if state.runtime != Some(runtime.id()) {
            *state = State {
                runtime: Some(runtime.id()),
                ..State::default()
            };
        }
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
        let limit = 2 * state.max_silence();
        drop(guard);

        let connector = Arc::clone(&self.connector);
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

    fn lock(&self) -> MutexGuard<'_, Option<State>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Takes the result of the dial, if it has one.
    fn end_dial(&mut self) {
        let Some(result) = self.dial.as_ref().and_then(|dial| dial.borrow().clone()) else {
            return;
        };

        self.dial = None;
        match result {
            Ok(connection) => self.connection = Some(connection),
            Err(cause) if cause.problem() == Problem::NoReply => self.on_silent(),
            Err(_) => {}
        }
    }

    /// Returns the connection, unless a dial is due.
    fn review_connection(&mut self) -> Option<Arc<Connection>> {
        let connection = self.connection.clone()?;
        if connection.has_had_reply() {
            self.silent = 0;
        }

        if connection.is_retired() {
            self.connection = None;
            return None;
        }
        if connection.silence() >= self.max_silence() {
            // If the dial fails, requests use this connection again.
            connection.reset();
            self.on_silent();
            return None;
        }
        Some(connection)
    }

    fn on_silent(&mut self) {
        self.silent = MAX_DOUBLINGS.min(self.silent + 1);
    }

    /// Returns after how much silence a connection is replaced. The time doubles, because
    /// handshakes would keep an overloaded member overloaded.
    fn max_silence(&self) -> Duration {
        MAX_SILENCE * (1 << self.silent)
    }
}

const fn closed() -> TryError {
    TryError::refused(Cause::new(CauseKind::Closed))
}

/// One call with the default timeout takes longer, so the next call gets a new connection.
const MAX_SILENCE: Duration = Duration::from_millis(1_500);
/// How often that time is doubled while the silence lasts, which gives 12 s at most.
const MAX_DOUBLINGS: u32 = 3;
