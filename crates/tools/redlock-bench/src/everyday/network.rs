//! Plays a history in a relay in front of each node.
//!
//! The relay of the tests has four threads for each connection, which is too many for thousands.

use std::future::pending;
use std::rc::Rc;

use futures_util::future::try_join_all;
use redlock_tests::harness::{Server, unused_address};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep_until};

use super::history::{Fault, History};
use crate::failure::Failure;
use crate::measure::delay;

/// The way to all nodes for the clients of one history.
pub(super) struct Network {
    history: History,
    /// The address of each relay, and that of its server.
    relays: Vec<(String, String)>,
}

impl Network {
    pub(super) fn new(history: History, servers: &[Server]) -> Self {
        // Waiters on different networks find the same line only if their addresses sort alike.
        let mut addresses: Vec<_> = servers.iter().map(|_| unused_address()).collect();
        addresses.sort();

        let targets = servers.iter().map(|server| server.address().to_owned());
        let relays = addresses.into_iter().zip(targets).collect();
        Self { history, relays }
    }

    pub(super) fn urls(&self) -> Vec<String> {
        let relays = self.relays.iter();
        relays
            .map(|(address, _)| format!("redis://{address}/"))
            .collect()
    }

    /// Names the last fault that has begun.
    pub(super) fn last_fault(&self) -> &'static str {
        self.history.last_fault(Instant::now())
    }

    /// Runs the relays until one of them fails.
    pub(super) async fn run(self: Rc<Self>) -> Result<(), Failure> {
        let relays = self.relays.iter();
        try_join_all(relays.map(|(address, target)| self.relay(address, target))).await?;
        Ok(())
    }

    async fn relay(self: &Rc<Self>, address: &str, target: &str) -> Result<(), Failure> {
        loop {
            let listener = TcpListener::bind(address).await?;
            let restarted = tokio::select! {
                end = self.wait_for(&[Fault::Restart]) => end,
                failed = self.accept(listener, target) => return failed,
            };

            // The listener is closed, so connections are refused meanwhile.
            sleep_until(restarted).await;
        }
    }

    async fn accept(self: &Rc<Self>, listener: TcpListener, target: &str) -> Result<(), Failure> {
        loop {
            let (client, _) = listener.accept().await?;
            let server = TcpStream::connect(target).await?;
            client.set_nodelay(true)?;
            server.set_nodelay(true)?;
            spawn_local(Rc::clone(self).serve(client, server));
        }
    }

    async fn serve(self: Rc<Self>, mut client: TcpStream, mut server: TcpStream) {
        let opened = Instant::now();
        let arrival = |sent| self.history.arrival(opened, sent);

        let (requests, to_client) = client.split();
        let (replies, to_server) = server.split();
        let transfer = async {
            tokio::join!(
                delay::copy(requests, to_server, arrival),
                delay::copy(replies, to_client, arrival)
            )
        };

        tokio::select! {
            _ = transfer => {}
            _ = self.wait_for(&[Fault::Reset, Fault::Restart]) => {}
        }
    }

    /// Waits until one of these faults begins, and returns when it will end.
    async fn wait_for(&self, faults: &[Fault]) -> Instant {
        let Some(span) = self.history.next(faults, Instant::now()) else {
            return pending().await;
        };
        sleep_until(span.start).await;
        span.end
    }
}
