//! Lets a connection lead to a replica, and records the writes that such a server executes.

use super::state::State;

impl State {
    /// Returns whether the server of a link is a replica. That of a cluster redirects instead.
    pub(super) fn leads_to_replica(&self, link: usize) -> bool {
        let link = &self.links[link];
        self.now < self.servers[link.server].read_only_until || link.is_demoted
    }

    /// Returns whether the server of a link says that it is a replica, and notes that its client
    /// knows the role.
    pub(super) fn tell_role(&mut self, link: usize) -> bool {
        self.links[link].knows_replica = self.leads_to_replica(link);
        self.links[link].knows_replica
    }

    /// Returns whether `WAIT` fails on a link. The tests of sentinels count on its number from a
    /// read-only replica.
    pub(super) fn refuses_wait(&self, link: usize) -> bool {
        let counts = self.scenario.sentinels.is_some() && !self.scenario.has_writable_replicas;
        !counts && self.leads_to_replica(link)
    }

    pub(super) fn refuse_wait(&mut self, link: usize) -> String {
        self.tell_role(link);
        "-ERR WAIT cannot be used with replica instances.\r\n".to_owned()
    }

    /// Records a write if its server has said on this link that it is a replica.
    pub(super) fn note_write_at_replica(&mut self, link: usize, words: &[String]) {
        if self.links[link].knows_replica && self.leads_to_replica(link) {
            let write = (self.now, words.to_vec());
            self.history.writes_at_replicas.push(write);
        }
    }
}
