//! A TCP relay that simulates faults of the network.

mod byte_queue;
pub(super) mod narrow_link;
mod state;
mod threads;

use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

pub use byte_queue::Cut;
use byte_queue::Direction;
use state::Shared;

use crate::harness::util::clock::Stopwatch;
use crate::harness::util::ports;

/// A TCP relay in front of a server, with switches for faults.
///
/// A switch applies to open and to new connections, from the moment when its call returns. "Requests" are bytes from
/// the client to the server, "replies" are bytes from the server to the client.
///
/// The relay always reads, and keeps up to 1 MiB per direction of a connection that it must not deliver yet. So
/// requests still arrive after their client has closed the connection, as on a real network. The end of a stream is
/// held and delayed like its bytes, and is delivered after them.
///
/// It serves up to 256 connections at once, and closes further ones at once.
///
/// Dropping the relay closes all connections, discards the bytes that it holds, and waits for its threads.
#[derive(Debug)]
pub struct Relay {
    port: u16,
    address: String,
    shared: Arc<Shared>,
    accepting: Option<JoinHandle<()>>,
}

impl Relay {
    /// Starts a relay to `target`, which is `host:port`.
    #[track_caller]
    pub fn start(target: impl Into<String>) -> Self {
        Self::on(ports::listener().0, target.into())
    }

    /// Starts a relay that listens at `address`, for a test with a network namespace of its own.
    #[track_caller]
    pub fn start_at(address: &str, target: impl Into<String>) -> Self {
        Self::on(TcpListener::bind(address).unwrap(), target.into())
    }

    fn on(listener: TcpListener, target: String) -> Self {
        let address = listener.local_addr().unwrap();
        let shared = Arc::new(Shared::new(target));
        let accepting = threads::spawn("relay-accept", {
            let shared = Arc::clone(&shared);
            move || accept(&listener, &shared)
        });
        Self {
            port: address.port(),
            address: address.to_string(),
            shared,
            accepting: Some(accepting),
        }
    }

    /// The address for clients: `127.0.0.1:port`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The port of that address.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The same as a URL, without the password of the server.
    pub fn url(&self) -> String {
        format!("redis://{}/", self.address)
    }

    /// The number of connections accepted so far, including those that were closed at once or never served.
    pub fn connections(&self) -> usize {
        self.shared.lock().accepted
    }

    /// Whether it has bytes that are not delivered yet, in either direction.
    pub fn is_holding(&self) -> bool {
        self.shared.lock().is_holding()
    }

    /// The number of round trips so far: one for each connection, and one for each time that a client has sent bytes
    /// after a reply. Commands that are sent without waiting for a reply in between share one.
    pub fn round_trips(&self) -> usize {
        let state = self.shared.lock();
        state.accepted + state.exchanges
    }

    /// Connects new clients to another address, like a host name whose address changes. Open connections stay as they
    /// are.
    pub fn set_target(&self, target: impl Into<String>) {
        self.shared
            .change(|state| state.targets = vec![target.into()]);
    }

    /// Adds an address. New clients are connected to each in turn, as by a load balancer.
    pub fn add_target(&self, target: impl Into<String>) {
        self.shared
            .change(|state| state.targets.push(target.into()));
    }

    /// Replaces a port in the replies of a sentinel, so that its clients reach that server through another relay.
    ///
    /// A port that arrives in two pieces is not replaced. A sentinel writes each of its short replies at once.
    pub fn replace_port(&self, old: u16, new: u16) {
        self.shared.change(|state| {
            state
                .ports
                .push([old, new].map(|port| port.to_string().into_bytes()));
        });
    }

    /// Holds requests back. Switched off, it delivers them in order.
    pub fn hold_requests(&self, on: bool) {
        self.shared
            .change(|state| state.rules_mut(Direction::Requests).hold = on);
    }

    /// Holds replies back. Switched off, it delivers them in order.
    pub fn hold_replies(&self, on: bool) {
        self.shared
            .change(|state| state.rules_mut(Direction::Replies).hold = on);
    }

    /// Discards replies, including those that the relay holds.
    ///
    /// TCP never delivers a stream with a gap. So a connection that has lost a reply gets no more replies, even after
    /// this is switched off. Its requests and its end are still delivered. Other connections are not affected.
    pub fn drop_replies(&self, on: bool) {
        self.shared.change(|state| state.drop_replies(on));
    }

    /// Delays requests. Zero switches it off and delivers waiting requests at once.
    pub fn delay_requests(&self, delay: Duration) {
        self.shared
            .change(|state| state.rules_mut(Direction::Requests).delay = delay);
    }

    /// Delays replies. Zero switches it off and delivers waiting replies at once.
    pub fn delay_replies(&self, delay: Duration) {
        self.shared
            .change(|state| state.rules_mut(Direction::Replies).delay = delay);
    }

    /// Delays what a primary sends to its replicas, and nothing that it sends to other clients. Zero
    /// switches it off.
    pub fn delay_replication(&self, delay: Duration) {
        self.delay_replies_to("PSYNC", delay);
    }

    /// Delays the replies on the connections that have `text` in their first requests.
    pub fn delay_replies_to(&self, text: impl Into<String>, delay: Duration) {
        self.shared
            .change(|state| state.delays_by_client.insert(text.into(), delay));
    }

    /// Discards all bytes of the open and new connections that have `text` in their first requests,
    /// and their end too. The text names a client, for example by its user. This lasts.
    pub fn cut_off(&self, text: impl Into<String>) {
        self.shared.change(|state| state.cut_off(text.into()));
    }

    /// Closes new connections at once.
    pub fn refuse(&self, on: bool) {
        self.shared.change(|state| state.refuse = on);
    }

    /// Accepts new connections and never replies on them, even after this is switched off.
    pub fn black_hole_new(&self, on: bool) {
        self.shared.change(|state| state.black_hole = on);
    }

    /// Discards all bytes on the open connections, in both directions, and their end too. Both sides still take them
    /// for alive. New connections work. A firewall does this when it forgets a connection.
    ///
    /// A connection that has not carried any bytes yet may be too new to be affected.
    pub fn black_hole_existing(&self) {
        self.shared.change(|state| state.silence_all());
    }

    /// Delivers this many more bytes of requests on each open connection, and cuts it at the next byte.
    pub fn cut_requests_after(&self, bytes: usize, cut: Cut) {
        self.shared
            .change(|state| state.limit_all(Direction::Requests, bytes, cut));
    }

    /// The same for replies.
    pub fn cut_replies_after(&self, bytes: usize, cut: Cut) {
        self.shared
            .change(|state| state.limit_all(Direction::Replies, bytes, cut));
    }

    /// Closes all connections on both sides at once, and discards the bytes that are held or delayed.
    pub fn reset_all(&self) {
        self.shared.change(|state| state.close_all());
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.shared.change(|state| {
            state.stopping = true;
            state.close_all();
        });
        // Only a new connection wakes the thread in `accept`. It fails if the listener is already closed.
        let _ = TcpStream::connect(&self.address);
        if let Some(thread) = self.accepting.take() {
            // A panic of that thread has been printed. Another one here would abort the process.
            let _ = thread.join();
        }
    }
}

/// Accepts connections until the relay stops, then waits for the threads that serve them.
fn accept(listener: &TcpListener, shared: &Arc<Shared>) {
    let mut serving: Vec<JoinHandle<()>> = Vec::new();
    while let Some(client) = next_client(listener, shared) {
        serving.retain(|thread| !thread.is_finished());
        if let Some(id) = shared.accepted(&client) {
            let shared = Arc::clone(shared);
            serving.push(threads::spawn("relay-serve", move || {
                threads::serve(&shared, id, &client);
            }));
        }
    }
    for thread in serving {
        let _ = thread.join();
    }
}

/// Waits for the next client. `None` when the relay stops.
fn next_client(listener: &TcpListener, shared: &Shared) -> Option<TcpStream> {
    let watch = Stopwatch::start();
    loop {
        let accepted = listener.accept();
        if shared.lock().stopping {
            return None;
        }
        match accepted {
            Ok((client, _)) => return Some(client),
            // The client has closed the connection already, or there is no free file descriptor at the moment.
            Err(error) if watch.elapsed() > Duration::from_secs(60) => panic!("relay: {error}"),
            Err(_) => thread::sleep(Duration::from_millis(10)),
        }
    }
}

#[cfg(test)]
mod tests;
