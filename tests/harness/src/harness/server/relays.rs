//! The relays through which all other programs reach a server.

use std::time::Duration;

use super::Server;
use crate::harness::relay::Relay;
use crate::harness::util::ports::{CLUSTER_BUS, free_port};

/// A relay for each port of a server.
#[derive(Debug)]
pub(super) struct Relays {
    commands: Relay,
    cluster_bus: Relay,
}

impl Relays {
    /// Starts the relays for the server on this port.
    pub(super) fn start(target: u16) -> Self {
        let port = free_port();
        let start = |offset: u16| {
            let address = format!("127.0.0.1:{}", port + offset);
            Relay::start_at(&address, format!("127.0.0.1:{}", target + offset))
        };

        Self {
            commands: start(0),
            cluster_bus: start(CLUSTER_BUS),
        }
    }

    /// Returns the port for commands.
    pub(super) fn port(&self) -> u16 {
        self.commands.port()
    }

    /// Returns the arguments with which the server announces these relays in its place.
    pub(super) fn announcements(&self) -> Vec<String> {
        let options = [
            ("--replica-announce-port", self.port()),
            ("--cluster-announce-port", self.port()),
            ("--cluster-announce-bus-port", self.cluster_bus.port()),
        ];
        options
            .into_iter()
            .flat_map(|(name, port)| [name.to_owned(), port.to_string()])
            .collect()
    }
}

impl Server {
    /// Returns the relay at its [public port](Self::public_port). The calls of this harness go past it.
    ///
    /// # Panics
    /// If the server is not [relayed](super::ServerBuilder::relayed).
    #[track_caller]
    pub fn relay(&self) -> &Relay {
        &self.relays().commands
    }

    /// Delays what a relayed primary sends to one of its replicas.
    pub fn delay_replica(&self, replica: &Self, delay: Duration) {
        self.relay().delay_replies_to(handshake_of(replica), delay);
    }

    /// Cuts off the member of its cluster that has this id, which is in each message of the bus.
    pub(in crate::harness) fn cut_off_member(&self, id: &str) {
        self.relays().cluster_bus.cut_off(id);
    }

    /// Cuts off a replica.
    pub(in crate::harness) fn cut_off_replica(&self, replica: &Self) {
        self.relay().cut_off(handshake_of(replica));
    }

    /// Cuts off the clients that log in as this user.
    pub(in crate::harness) fn cut_off_user(&self, user: &str) {
        self.relay().cut_off(format!("\r\n{user}\r\n"));
    }

    #[track_caller]
    fn relays(&self) -> &Relays {
        self.relays.as_ref().expect("a server built with `relayed`")
    }
}

/// Returns the part of a replica's handshake in which it names its port.
fn handshake_of(replica: &Server) -> String {
    format!("listening-port\r\n$5\r\n{}\r\n", replica.public_port())
}
