//! The switches and the connections of a relay, which its threads share.

use std::collections::BTreeMap;
use std::io;
use std::net::{Shutdown, TcpStream};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustix::net::sockopt::set_socket_linger;

use super::byte_queue::{ByteQueue, Cut, Direction, Rules, Step};
use crate::harness::util::clock::now;

/// The shared state, and conditions that signal its changes.
#[derive(Debug)]
pub(super) struct Shared {
    state: Mutex<State>,
    /// One for each connection. With one for all, each packet of 64 clients would wake hundreds of threads.
    changed: [Condvar; MAX_OPEN],
}

/// The switches and the connections.
#[derive(Debug, Default)]
pub(super) struct State {
    /// The addresses for new connections, which take turns.
    pub(super) targets: Vec<String>,
    pub(super) refuse: bool,
    pub(super) black_hole: bool,
    pub(super) stopping: bool,
    pub(super) accepted: usize,
    /// How often a client has sent bytes after it had connected or had got a reply.
    pub(super) exchanges: usize,
    /// Ports in replies, and what replaces each. All ports of the harness have five digits.
    pub(super) ports: Vec<[Vec<u8>; 2]>,
    /// Further delays of replies, each for the connections whose greeting has that text.
    pub(super) delays_by_client: BTreeMap<String, Duration>,
    /// The connections whose [greeting](Connection::greeting) has one of these texts are silent.
    cut_off: Vec<String>,
    drop_replies: bool,
    request_rules: Rules,
    reply_rules: Rules,
    /// The open connections. The threads of a connection end when it is removed.
    open: BTreeMap<usize, Connection>,
}

#[derive(Debug)]
struct Connection {
    client: TcpStream,
    /// `None` until the relay has connected. A connection in the black hole never gets one.
    server: Option<TcpStream>,
    black_hole: bool,
    /// It was opened by a client that is cut off, so no partition would have let it reach the server.
    is_unreached: bool,
    /// Whether the next request starts a round trip: the client has got a reply, or has not sent anything yet.
    replied: bool,
    /// The first bytes of its requests, which tell who has connected.
    greeting: String,
    requests: ByteQueue,
    replies: ByteQueue,
}

/// The next action for the writer of one direction of a connection.
pub(super) enum WriterStep {
    /// Deliver these bytes.
    Deliver(Vec<u8>),
    /// Deliver the end of the stream.
    End,
    /// Reset the connection.
    Reset,
    /// The connection has been closed.
    Closed,
}

impl Shared {
    pub(super) fn new(target: String) -> Self {
        let state = Mutex::new(State {
            targets: vec![target],
            ..State::default()
        });
        Self {
            state,
            changed: [const { Condvar::new() }; MAX_OPEN],
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the state and wakes all waiting threads.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let result = change(&mut self.lock());
        self.changed.iter().for_each(Condvar::notify_all);
        result
    }

    /// Registers a new client. Returns its id, or `None` if its connection must be closed at once.
    pub(super) fn accepted(&self, client: &TcpStream) -> Option<usize> {
        let mut state = self.lock();
        state.accepted += 1;
        // A relay that stops has already closed all connections.
        if state.refuse || state.stopping || state.open.len() >= MAX_OPEN {
            return None;
        }
        let id = state.accepted;
        let mut connection = Connection {
            client: client.try_clone().ok()?,
            server: None,
            black_hole: state.black_hole,
            is_unreached: false,
            replied: true,
            greeting: String::new(),
            requests: ByteQueue::default(),
            replies: ByteQueue::default(),
        };
        if connection.black_hole {
            connection.silence();
        }
        state.open.insert(id, connection);
        Some(id)
    }

    /// Whether a connection only reads and discards requests, without a server.
    pub(super) fn is_black_hole(&self, id: usize) -> bool {
        self.lock()
            .open
            .get(&id)
            .is_some_and(|connection| connection.black_hole)
    }

    /// Registers the server's side of a connection. `false` if it was closed meanwhile.
    pub(super) fn connected(&self, id: usize, server: &TcpStream) -> io::Result<bool> {
        let server = server.try_clone()?;
        Ok(self
            .lock()
            .open
            .get_mut(&id)
            .map(|connection| connection.server = Some(server))
            .is_some())
    }

    /// Waits for room and adds bytes that were read. `false` if the connection was closed.
    pub(super) fn arrived(&self, id: usize, direction: Direction, bytes: &mut [u8]) -> bool {
        let mut state = self.lock();
        match direction {
            Direction::Requests => state.add_to_greeting(id, bytes),
            Direction::Replies => state.replace_ports(bytes),
        }
        loop {
            if direction == Direction::Requests
                && let Some(connection) = state.open.get_mut(&id)
                && std::mem::take(&mut connection.replied)
            {
                state.exchanges += 1;
            }
            let drops = state.drop_replies && direction == Direction::Replies;
            let Some(queue) = state.queue(id, direction) else {
                return false;
            };
            if drops {
                queue.discard();
            }
            if !queue.is_full() {
                queue.push(now(), bytes);
                self.changed(id).notify_all();
                return true;
            }
            state = self
                .changed(id)
                .wait(state)
                .unwrap_or_else(PoisonError::into_inner);
        }
    }

    /// Marks the end of one direction.
    pub(super) fn ended(&self, id: usize, direction: Direction) {
        // Clients that are cut off dial again and again, and would use up all connections.
        let is_unreached = self.lock().open.get(&id).is_some_and(|it| it.is_unreached);
        if is_unreached && matches!(direction, Direction::Requests) {
            return self.close(id);
        }

        self.change_queue(id, direction, |queue| queue.end(now()));
    }

    /// Discards all further bytes of a direction, because they cannot be written.
    pub(super) fn sink_lost(&self, id: usize, direction: Direction) {
        self.change_queue(id, direction, ByteQueue::discard);
    }

    /// Waits until there is something to do for the writer.
    pub(super) fn next(&self, id: usize, direction: Direction) -> WriterStep {
        let mut state = self.lock();
        loop {
            let (now, rules) = (now(), state.rules_of(id, direction));
            let Some(queue) = state.queue(id, direction) else {
                return WriterStep::Closed;
            };
            state = match queue.next(now, rules) {
                Step::Deliver(bytes) => {
                    if direction == Direction::Replies
                        && let Some(connection) = state.open.get_mut(&id)
                    {
                        connection.replied = true;
                    }
                    // A reader may be waiting for room.
                    self.changed(id).notify_all();
                    return WriterStep::Deliver(bytes);
                }
                Step::End => return WriterStep::End,
                Step::Reset => return WriterStep::Reset,
                Step::Wait => self
                    .changed(id)
                    .wait(state)
                    .unwrap_or_else(PoisonError::into_inner),
                Step::WaitUntil(due) => {
                    let waited = self
                        .changed(id)
                        .wait_timeout(state, due.saturating_duration_since(now));
                    waited.unwrap_or_else(PoisonError::into_inner).0
                }
            };
        }
    }

    /// Closes a connection on both sides.
    pub(super) fn close(&self, id: usize) {
        self.change_one(id, |state| {
            state.open.remove(&id).as_ref().map(Connection::shut_down)
        });
    }

    /// Resets a connection on both sides.
    pub(super) fn reset(&self, id: usize) {
        self.change_one(id, |state| {
            state.open.remove(&id).as_ref().map(Connection::reset)
        });
    }

    fn change_queue(&self, id: usize, direction: Direction, change: impl FnOnce(&mut ByteQueue)) {
        self.change_one(id, |state| state.queue(id, direction).map(change));
    }

    /// Changes the state and wakes the threads of one connection.
    fn change_one<T>(&self, id: usize, change: impl FnOnce(&mut State) -> T) {
        change(&mut self.lock());
        self.changed(id).notify_all();
    }

    fn changed(&self, id: usize) -> &Condvar {
        &self.changed[id % MAX_OPEN]
    }
}

impl State {
    /// The switches for one direction.
    pub(super) fn rules_mut(&mut self, direction: Direction) -> &mut Rules {
        match direction {
            Direction::Requests => &mut self.request_rules,
            Direction::Replies => &mut self.reply_rules,
        }
    }

    pub(super) fn drop_replies(&mut self, on: bool) {
        self.drop_replies = on;
        let queues = self
            .open
            .values_mut()
            .map(|connection| &mut connection.replies);
        queues
            .filter(|queue| on && !queue.is_empty())
            .for_each(ByteQueue::discard);
    }

    pub(super) fn limit_all(&mut self, direction: Direction, bytes: usize, cut: Cut) {
        for connection in self.open.values_mut() {
            connection.queue(direction).limit(bytes, cut);
        }
    }

    pub(super) fn silence_all(&mut self) {
        self.open.values_mut().for_each(Connection::silence);
    }

    pub(super) fn cut_off(&mut self, text: String) {
        self.open
            .values_mut()
            .filter(|connection| connection.greeting.contains(&text))
            .for_each(Connection::silence);
        self.cut_off.push(text);
    }

    pub(super) fn close_all(&mut self) {
        self.open.values().for_each(Connection::shut_down);
        self.open.clear();
    }

    pub(super) fn is_holding(&self) -> bool {
        self.open
            .values()
            .any(|connection| !connection.requests.is_empty() || !connection.replies.is_empty())
    }

    #[cfg(test)]
    pub(super) fn open_count(&self) -> usize {
        self.open.len()
    }

    /// Returns the switches for one direction of one connection.
    fn rules_of(&self, id: usize, direction: Direction) -> Rules {
        if direction == Direction::Requests {
            return self.request_rules;
        }

        let greeting = self.open.get(&id).map_or("", |it| &it.greeting);
        let mut rules = self.reply_rules;
        for (text, delay) in &self.delays_by_client {
            if greeting.contains(text) {
                rules.delay += *delay;
            }
        }
        rules
    }

    /// Keeps the first requests of a connection, and silences it if its client is cut off.
    fn add_to_greeting(&mut self, id: usize, bytes: &[u8]) {
        let Some(connection) = self.open.get_mut(&id) else {
            return;
        };
        let room = GREETING_LENGTH.saturating_sub(connection.greeting.len());
        if room == 0 {
            return;
        }

        let greeting = &mut connection.greeting;
        greeting.push_str(&String::from_utf8_lossy(&bytes[..room.min(bytes.len())]));

        if self.cut_off.iter().any(|text| greeting.contains(text)) {
            connection.is_unreached = true;
            connection.silence();
        }
    }

    fn replace_ports(&self, bytes: &mut [u8]) {
        for [old, new] in &self.ports {
            let words = bytes.split_mut(u8::is_ascii_whitespace);
            words
                .filter(|word| word == old)
                .for_each(|word| word.copy_from_slice(new));
        }
    }

    fn queue(&mut self, id: usize, direction: Direction) -> Option<&mut ByteQueue> {
        Some(self.open.get_mut(&id)?.queue(direction))
    }
}

impl Connection {
    fn queue(&mut self, direction: Direction) -> &mut ByteQueue {
        match direction {
            Direction::Requests => &mut self.requests,
            Direction::Replies => &mut self.replies,
        }
    }

    fn silence(&mut self) {
        self.requests.silence();
        self.replies.silence();
    }

    /// Closes both sides, which ends all reads and writes on them.
    fn shut_down(&self) {
        for side in self.sides() {
            // Fails if the peer has already closed it.
            let _ = side.shutdown(Shutdown::Both);
        }
    }

    /// Ends all reads. The system then resets both sides when the last thread has closed its handle.
    fn reset(&self) {
        for side in self.sides() {
            // Fails if the peer has already closed it.
            let _ = set_socket_linger(side, Some(Duration::ZERO));
            let _ = side.shutdown(Shutdown::Read);
        }
    }

    fn sides(&self) -> impl Iterator<Item = &TcpStream> {
        [Some(&self.client), self.server.as_ref()]
            .into_iter()
            .flatten()
    }
}

/// The length of a greeting in bytes. It has room for the handshake of a replica. It ends before the
/// part of a message of the cluster bus that names other members than the sender.
const GREETING_LENGTH: usize = 1_024;

/// The limit for open connections.
const MAX_OPEN: usize = 256;
