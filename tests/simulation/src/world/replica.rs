//! Gives each server a replica, which may fall behind and take its place.

use std::ops::RangeInclusive;

use redlock_core::{MemoryNode, Token};

use super::link::Event;
use super::state::State;
use crate::choices::Millis;

/// It has the keys of its primary, except while it is cut off.
#[derive(Default)]
pub(crate) struct Replica {
    cut_until: Millis,
    /// Its keys, if it is promoted when the cut ends.
    promoted: Option<MemoryNode>,
    /// The times whose writes a failover loses.
    lost: Vec<RangeInclusive<Millis>>,
}

impl Replica {
    pub(super) fn gets_write_at(&self, now: Millis) -> Millis {
        if self.promoted.is_some() { Millis::MAX } else { self.cut_until.max(now + 1) }
    }
}

impl State {
    pub(crate) fn cut_replica(&mut self, node: usize, until: Millis, is_promoted: bool) {
        let server = &mut self.servers[node];
        if self.now <= server.replica.cut_until || server.replica.promoted.is_some() {
            return;
        }
        server.replica.cut_until = until;
        if is_promoted {
            server.replica.promoted = Some(server.memory.clone());
            server.replica.lost.push(self.now..=until);
            self.schedule(until, Event::Failover(node));
        }
    }

    pub(super) fn fail_over(&mut self, node: usize) {
        self.note(format_args!("FAULT the replica of node {node} is promoted"));
        let server = &mut self.servers[node];
        let restarts = server.memory.restarts();
        server.memory = server.replica.promoted.take().unwrap();
        // Restart guards tell runs apart by this number.
        while server.memory.restarts() < restarts {
            server.memory.restart_with_data();
        }
        server.scripts.clear();
        self.cut_all(node);
    }

    /// Whether the next command of a link is a `WAIT` that cannot return yet.
    pub(super) fn is_blocked(&mut self, number: usize) -> bool {
        let link = &mut self.links[number];
        let words = &link.commands[0].words;
        if words[0] != "WAIT" {
            return false;
        }
        let limit: Millis = words[2].parse().unwrap();
        assert!(limit > 0, "a WAIT without a limit");
        let until = link.replicated_at.min(link.waits_until.take().unwrap_or(self.now + limit));
        if self.now < until {
            link.waits_until = Some(until);
            self.schedule(until, Event::Serve(number));
        }
        self.now < until
    }

    /// Whether a failover undoes a release of this token. Replicas do not confirm deletes.
    pub(crate) fn loses_release(&self, node: usize, token: Token) -> bool {
        let is_lost = |at| self.servers[node].replica.lost.iter().any(|lost| lost.contains(&at));
        self.history.commands_of(token).any(|it| it.node == node && it.role.releases() && is_lost(it.at))
    }
}
