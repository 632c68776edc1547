//! Makes things slow that are not down: the resolver, TLS handshakes, links, servers and timers.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::time::Duration;

use super::capacity::Capacity;
use super::handle::{World, pause};
use super::link::LinkKind;
use super::state::State;
use crate::choices::Millis;

/// What is slow during a whole run.
#[derive(Clone, Debug, Default)]
pub(crate) struct Slowness {
    /// How long a DNS look-up takes. With `None`, the runtime leaves no step of connecting to the driver, as that of a user.
    pub(crate) look_up: Option<Millis>,
    /// For how long a TLS handshake keeps its server busy. With `None`, there is no TLS.
    pub(crate) handshake: Option<Millis>,
    /// How many bytes each client can send in a millisecond, on all its connections together.
    pub(crate) rate: Option<u64>,
    /// How late a timer may fire.
    pub(crate) timer_delay: Millis,
    /// For each client, by how many millionths its clock is faster than those of the servers.
    pub(crate) drifts: Vec<i64>,
}

/// The work that is queued up, and the slow incidents.
#[derive(Default)]
pub(crate) struct Backlog {
    /// Look-ups that begin before this time fail after [`RESOLVER_TIMEOUT`].
    pub(crate) resolver_away_until: Millis,
    /// When the last look-up without an answer ends, or 0.
    pub(super) unanswered_until: Millis,
    /// The names have other addresses, which refuse connections or drop their packets.
    pub(crate) moved_to: Option<Ipv4Addr>,
    /// The names have an IPv6 address too, which refuses connections or drops their packets.
    pub(crate) ipv6: Option<Ipv6Addr>,
    /// The queries for IPv4 fail, which `getaddrinfo` does not report beside an IPv6 address.
    pub(crate) omits_ipv4: bool,
    /// Each answer has another address of the same server, as for a load balancer.
    pub(crate) rotates_addresses: bool,
    /// Before this time, no client gets a thread for a look-up or a local port.
    pub(crate) shortage_until: Millis,
    /// For each client and server, when its last handshake has arrived, and when that is done.
    pub(super) last_handshake: BTreeMap<(usize, usize), (Millis, Millis)>,
    /// The resolver says that no host exists.
    pub(crate) are_names_gone: bool,
    /// How many commands each server executes in a second. With `None`, a command takes no time.
    pub(crate) server_rate: Option<u64>,
    /// Set if servers pay for connections and bytes.
    pub(crate) capacity: Option<Capacity>,
    /// By how much each command is late, however many there are.
    pub(crate) latency: Option<RangeInclusive<Millis>>,
    /// For each server, the microsecond in which it has executed all commands so far.
    executing_until: BTreeMap<usize, u64>,
    /// For each server, when it has done the handshakes that have arrived.
    busy_until: BTreeMap<usize, Millis>,
    /// For each client, the microsecond in which its last byte leaves.
    sending_until: BTreeMap<usize, u64>,
    /// For each client and server, the handshakes since that server last had nothing to do.
    handshakes: BTreeMap<(usize, usize), u64>,
}

impl Slowness {
    /// Returns how long a span of the servers' clocks is on the clock of a client.
    pub(crate) fn on_clock(&self, client: usize, span: Duration) -> Duration {
        self.drifts
            .get(client)
            .map_or(span, |drift| span.mul_f64(1.0 + *drift as f64 / 1e6))
    }

    /// The reverse of [`on_clock`](Self::on_clock).
    pub(crate) fn really(&self, client: usize, span: Duration) -> Duration {
        self.drifts
            .get(client)
            .map_or(span, |drift| span.div_f64(1.0 + *drift as f64 / 1e6))
    }
}

impl World {
    /// Takes as long as a look-up, and fails as `getaddrinfo` of glibc does.
    pub(super) async fn ask_resolver(&self, span: Millis) -> io::Result<Vec<SocketAddr>> {
        let failed = |text| {
            Err(io::Error::other(format!(
                "failed to lookup address information: {text}"
            )))
        };
        if self.now() < self.state().backlog.shortage_until {
            return Err(redlock_driver::io_error_with(
                redlock_core::Problem::NoThread.cause(),
            ));
        }
        if self.now() < self.state().backlog.resolver_away_until {
            self.state().backlog.unanswered_until = self.now() + RESOLVER_TIMEOUT;
            pause(RESOLVER_TIMEOUT).await;
            let texts = [
                "Temporary failure in name resolution",
                UNKNOWN,
                "Temporärer Fehler bei der Namensauflösung",
            ];
            return failed(self.state().choices.one_of(&texts));
        }
        pause(span).await;
        let State { backlog, now, .. } = &mut *self.state();
        if backlog.are_names_gone {
            backlog.unanswered_until = *now;
            return failed(UNKNOWN);
        }
        let usual = Ipv4Addr::from_bits(if backlog.rotates_addresses {
            *now as u32
        } else {
            0
        });

        let mut addresses = Vec::new();
        if backlog.omits_ipv4 {
            backlog.unanswered_until = *now;
        } else {
            addresses.push((backlog.moved_to.unwrap_or(usual), 0).into());
        }
        addresses.extend(backlog.ipv6.map(|ip| SocketAddr::from((ip, 0))));
        Ok(addresses)
    }

    /// Fails or hangs if no packet gets to these addresses. Any others lead to the server that has the name.
    pub(super) async fn reach(&self, addresses: &[SocketAddr]) -> io::Result<()> {
        match addresses.first().map(|address| address.ip().to_canonical()) {
            _ if self.now() < self.state().backlog.shortage_until => {
                Err(io::ErrorKind::AddrNotAvailable.into())
            }
            Some(address) if address == REFUSING => Err(io::ErrorKind::ConnectionRefused.into()),
            Some(address) if address == SILENT => std::future::pending().await,
            _ => Ok(()),
        }
    }

    /// Takes as long as a TLS handshake. The server does its part also if the client has given up by then.
    pub(super) async fn shake_hands(&self, client: usize, server: usize, link: usize) {
        let Some(cost) = self.scenario.slowness.handshake else {
            return;
        };
        let distance = self.scenario.clients[client].distances[server];
        pause(distance).await;
        let accepted_at = self.state().links[link].accepted_at;
        let done_at = accepted_at.max(self.state().queue_handshake(client, server, cost));
        self.state().links[link].handshake_done_at = done_at;
        pause(done_at - self.now() + distance).await;
    }
}

impl State {
    /// Returns when the server begins with a command that would arrive at `at` on a link without a rate.
    pub(super) fn behind_backlog(
        &mut self,
        link: usize,
        words: &[String],
        mut at: Millis,
    ) -> Millis {
        let (client, server) = (self.links[link].client, self.links[link].server);
        if let Some(rate) = self.scenario.slowness.rate {
            let bytes: usize = words.iter().map(String::len).sum();
            let until = self.backlog.sending_until.entry(client).or_default();
            *until = (*until).max(self.now * 1_000) + bytes as u64 * 1_000 / rate;
            at += *until / 1_000 - self.now;
        }

        if let Some(latency) = self.backlog.latency.clone() {
            at += self.choices.within(latency);
        }

        if let Some(rate) = self.backlog.server_rate {
            // A script for several leases or items has two words for each, and takes as long as their commands.
            let commands = (words.len().saturating_sub(3) / 2).max(1) as u64;
            let begin = at.max(self.servers[server].frozen_until);
            let until = self.backlog.executing_until.entry(server).or_default();
            *until = (*until).max(begin * 1_000) + commands * 1_000_000 / rate;
            at = *until / 1_000;
        }

        if let Some(capacity) = &mut self.backlog.capacity {
            let earliest = at.max(self.servers[server].frozen_until);
            at = capacity.charge_command(server, earliest, words);
        }

        at.max(self.backlog.busy_until.get(&server).copied().unwrap_or(0))
    }

    /// Drops the tracking connections of a client without telling it, as a firewall does with idle ones.
    pub(crate) fn forget_tracking_links(&mut self, client: usize) {
        self.note(format_args!(
            "FAULT the tracking connections of client {client} are forgotten"
        ));
        for link in self
            .links
            .iter_mut()
            .filter(|it| it.client == client && it.kind == LinkKind::Tracking)
        {
            (link.is_silent, link.is_cut) = (true, true);
        }
    }

    /// Returns when the server has done this handshake.
    fn queue_handshake(&mut self, client: usize, server: usize, cost: Millis) -> Millis {
        let free_at = self.backlog.busy_until.get(&server).copied().unwrap_or(0);
        let begin = free_at.max(self.servers[server].frozen_until);
        // The handshakes of an earlier stall are done, even if the server is frozen again.
        if free_at <= self.now {
            self.backlog
                .handshakes
                .retain(|(_, other), _| *other != server);
        }
        let done_at = begin.max(self.now) + cost;
        self.backlog.busy_until.insert(server, done_at);
        self.backlog
            .last_handshake
            .insert((client, server), (self.now, done_at));
        let count = *self
            .backlog
            .handshakes
            .entry((client, server))
            .and_modify(|it| *it += 1)
            .or_insert(1);
        self.note(format_args!(
            "    client {client} node {server}: handshake until {done_at}"
        ));
        let message =
            format_args!("client {client} begins handshake {count} while node {server} is behind");
        // In a fleet, the worker of a queue replaces two connections.
        let is_fleet = self.backlog.capacity.is_some();
        let connections = if is_fleet { 2 } else { 1 };
        self.require("overrun", count <= connections * MOST_HANDSHAKES, message);
        done_at
    }
}

/// An address that refuses connections.
pub(crate) const REFUSING: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

/// An address that drops all packets.
pub(crate) const SILENT: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 3);

const UNKNOWN: &str = "Name or service not known";

/// With the defaults of glibc, a resolver is asked twice for 5 s.
pub(crate) const RESOLVER_TIMEOUT: Millis = 10_000;

/// How many handshakes one client may add to the backlog of a server.
const MOST_HANDSHAKES: u64 = 3;
