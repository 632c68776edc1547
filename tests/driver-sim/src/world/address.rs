//! Lets the host of a plain URL lead to two primaries, as a load balancer or a DNS name may do.
//!
//! As behind sentinels, server 0 is always the current primary, and [`FORMER`] is the old one.

use redlock_core::{MemoryNode, Token};

use super::history::Role;
use super::link::Link;

use crate::exemptions::Exemption;

use super::replica::ReplicaState;
use super::sentinel::FORMER;
use super::state::{RECOVERY, State};
use crate::choices::Millis;

/// Where the address leads new connections. Open ones stay where they are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Routing {
    #[default]
    Current,
    Former,
    /// The connections of each client take turns.
    Both,
}

/// What a crashed primary has when it starts again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Data {
    Empty,
    /// The keys from the time of its crash.
    Snapshot,
}

/// The host of a plain URL.
#[derive(Default)]
pub(super) struct Address {
    routing: Routing,
    /// The clients that have dialed while it has led to both primaries, once for each dial.
    dials: Vec<usize>,
}

/// For how long new grants wait after a primary has lost its last replica.
pub(crate) const PAUSE: Millis = 7_000;

/// The longest time that HAProxy needs with its default checks to accept a promoted replica.
pub(crate) const SLOWEST_ADDRESS: Millis = 6_000;

/// Questions.
impl State {
    /// Returns whether this server is a primary that was replaced behind a plain URL.
    pub(crate) fn is_former_behind_address(&self, server: usize) -> bool {
        server == FORMER && self.scenario.has_one_address()
    }

    /// Returns whether a reply of a server counts as one of this node. An old primary behind the same
    /// address grants nothing, but it refuses, reads and releases.
    pub(crate) fn replies_for(&self, server: usize, node: usize) -> bool {
        server == node || self.is_former_behind_address(server)
    }

    /// Returns whether an old primary behind the address has executed a release of this token.
    pub(crate) fn is_released_at_former(&self, token: Token) -> bool {
        let mut commands = self.history.commands_of(token);
        commands.any(|it| it.role.releases() && self.is_former_behind_address(it.node))
    }

    /// Returns whether an old primary behind the address has granted this token.
    pub(crate) fn is_granted_at_former(&self, token: Token) -> bool {
        let mut grants = self.history.grants(token);
        grants.any(|it| self.is_former_behind_address(it.node))
    }

    /// Returns whether this token was granted on a connection that the address has led to an old primary.
    pub(crate) fn is_granted_after_dial_to_former(&self, token: Token) -> bool {
        let mut grants = self.history.grants(token);
        grants.any(|it| self.links[it.link].is_dialed_to_former)
    }

    /// Returns whether an old primary behind the address has executed an extension of this token.
    pub(crate) fn is_extended_at_former(&self, token: Token) -> bool {
        let mut commands = self.history.commands_of(token);
        commands.any(|it| it.role == Role::Extend && self.is_former_behind_address(it.node))
    }

    /// Returns whether a client has used a connection to an old primary behind the address.
    pub(crate) fn has_used_former(&self, client: usize) -> bool {
        let mut links = self.links.iter().filter(|it| it.client == client);
        links.any(|it| it.has_served && self.is_former_behind_address(it.server))
    }

    /// Returns whether a client uses a connection that is older than this.
    pub(crate) fn has_link_older_than(&self, age: Millis) -> bool {
        self.links.iter().any(|it| {
            let is_open = !it.is_silent && !it.closed_by_client;
            is_open && it.kind.has_timeout() && it.has_served && it.opened_at + age < self.now
        })
    }

    /// Returns whether a client has an open connection to a server that is not the current primary.
    pub(crate) fn is_connected_to_former(&self, client: usize) -> bool {
        let mut links = self.links.iter().filter(|it| it.client == client);
        links.any(|it| {
            let is_open = !it.is_silent && !it.closed_by_client;
            is_open && it.kind.has_timeout() && self.is_former_behind_address(it.server)
        })
    }

    /// Returns whether a link may be the last one by which a dial can find the current one of two
    /// primaries, because another has just had a fault.
    pub(super) fn is_second_fault_of_comparison(&self, link: usize) -> bool {
        let client = self.links[link].client;
        let is_of_dial = |it: &Link| {
            it.client == client
                && it.server == 0
                && !it.has_served
                && self.now < it.opened_at + RECOVERY
        };
        if self.address.routing != Routing::Both || !is_of_dial(&self.links[link]) {
            return false;
        }

        self.links
            .iter()
            .any(|it| is_of_dial(it) && it.faulty_until.is_some())
    }

    /// Returns whether a client has read from a server that is not the current primary within a pause.
    pub(crate) fn has_just_left_former(&self, client: usize) -> bool {
        let mut links = self.links.iter().filter(|it| it.client == client);
        links.any(|it| self.is_former_behind_address(it.server) && self.now < it.read_at + PAUSE)
    }

    /// Returns whether a client has an open connection to the current primary that it has used.
    pub(crate) fn is_connected(&self, client: usize) -> bool {
        let mut links = self
            .links
            .iter()
            .filter(|it| it.client == client && it.server == 0);
        links.any(|it| {
            it.has_served && it.kind.has_timeout() && !it.is_silent && !it.closed_by_client
        })
    }
}

/// Changes.
impl State {
    /// Returns the server that a dial of a client for this one reaches.
    pub(super) fn follow_address(&mut self, client: usize, server: usize) -> usize {
        match self.address.routing {
            Routing::Current => server,
            Routing::Former => FORMER,
            Routing::Both => {
                let earlier = self
                    .address
                    .dials
                    .iter()
                    .filter(|it| **it == client)
                    .count();
                self.address.dials.push(client);

                // Neighbours begin with different primaries.
                if (client + earlier).is_multiple_of(2) {
                    FORMER
                } else {
                    server
                }
            }
        }
    }

    pub(crate) fn set_routing(&mut self, routing: Routing) {
        self.note(format_args!("the address leads to: {routing:?}"));
        self.address.routing = routing;
    }

    /// Breaks the connections that have no sign of the replica. At a promoted primary, the count of
    /// synchronizations is one.
    pub(crate) fn cut_links_that_miss_replica(&mut self) {
        if self.servers[0].ids.was_promoted() {
            return;
        }

        for number in 0..self.links.len() {
            let link = &self.links[number];
            let is_in_use = link.server == 0 && link.has_served && link.kind.has_timeout();
            if is_in_use && !link.has_seen_replica && self.withholds(Exemption::UnseenReplica) {
                self.cut(number);
            }
        }
    }

    /// Promotes the replica, as `REPLICAOF NO ONE` does. The old primary keeps its connections and
    /// the address. Neither primary has a replica until this time.
    pub(crate) fn promote_beside_primary(&mut self, until: Millis) {
        self.note(format_args!(
            "FAULT the replica is promoted, and node {FORMER} is the old primary"
        ));
        self.copy_to_former();

        let [current, former] = self.servers.get_disjoint_mut([0, FORMER]).unwrap();
        former.lines = current.lines.clone();
        former.scripts = current.scripts.clone();
        former.tracking = std::mem::take(&mut current.tracking);
        for link in self.links.iter_mut().filter(|link| link.server == 0) {
            (link.node, link.server) = (FORMER, FORMER);
        }

        self.promote_without_replica(until);
        self.set_routing(Routing::Former);
    }

    /// Promotes a replica that is cut off, so the old primary lists it as silent. The address follows
    /// at once.
    pub(crate) fn promote_cut_off_replica(&mut self, until: Millis) {
        self.promote_beside_primary(until);
        self.set_routing(Routing::Current);

        let replica = &mut self.servers[FORMER].replica;
        replica.begin_fault(ReplicaState::Frozen, self.now, Millis::MAX);
        self.expect_late_confirmations(until);
    }

    /// Makes the old primary a replica that keeps its connections, as `REPLICAOF` does.
    pub(crate) fn demote_without_closing(&mut self) {
        self.note(format_args!(
            "node {FORMER} is a replica, and closes nothing"
        ));
        self.servers[FORMER].read_only_until = Millis::MAX;
    }

    /// Lets the address lead to a replica too, as a Service over all pods does.
    pub(crate) fn expose_replica(&mut self, routing: Routing) {
        self.copy_to_former();
        self.servers[FORMER].ids.become_replica();
        self.demote_without_closing();
        self.set_routing(routing);
    }

    /// Crashes the primary. The address refuses connections until this time.
    pub(crate) fn crash_behind_address(&mut self, until: Millis) {
        self.note(format_args!(
            "FAULT node 0 crashes, and has no successor until {until}"
        ));
        self.copy_to_former();

        self.servers[0].down_until = until;
        self.cut_all(0);
        self.disturb_node(0, until);
    }

    /// Promotes the replica. It has no replica of its own until this time.
    pub(crate) fn promote_without_replica(&mut self, until: Millis) {
        self.fail_over(0);

        let (now, span) = (self.now, until - self.now);
        self.servers[FORMER]
            .replica
            .begin_fault(ReplicaState::Gone, now, Millis::MAX);
        self.disturb_replica(0, ReplicaState::Gone, span);
        self.faults_end_at = self.faults_end_at.max(until);
    }

    /// Starts the crashed primary, which takes itself for the primary. The address leads to both.
    pub(crate) fn restart_former(&mut self, data: Data) {
        self.note(format_args!(
            "FAULT the old primary starts as node {FORMER}: {data:?}"
        ));

        self.restart(FORMER, self.now);
        if data == Data::Empty {
            self.replace_keys(FORMER, MemoryNode::new());
            self.servers[FORMER].ids.forget_stream();
        }
        self.set_routing(Routing::Both);
    }

    /// Makes the old primary a replica, which closes its connections.
    pub(crate) fn demote_behind_address(&mut self) {
        let open = self
            .links
            .iter()
            .filter(|it| it.server == FORMER && !it.closed_by_client);
        let clients: Vec<_> = open
            .filter(|it| it.kind.has_timeout())
            .map(|it| it.client)
            .collect();
        for client in clients {
            self.disturb(client, 0, self.now);
        }

        self.set_routing(Routing::Current);
        self.demote_former_primary();
    }

    /// Notes that new grants may wait while clients look for another primary. Each client begins
    /// when it finds that the replica is gone, at the latest at this time.
    pub(crate) fn expect_search(&mut self, begins_by: Millis) {
        let until = begins_by + PAUSE + self.scenario.timeout;
        self.waits.paused_until = self.waits.paused_until.max(until);
        self.expect_late_confirmations(until);
    }

    fn copy_to_former(&mut self) {
        let [current, former] = self.servers.get_disjoint_mut([0, FORMER]).unwrap();
        former.memory = current.memory.clone();
        former.replica = current.replica.clone();
        former.ids = current.ids.clone();
        former.started_at = current.started_at;
        former.read_only_until = 0;
    }
}
