//! Checks that clients open connections neither too often nor too seldom.

use super::state::{RECOVERY, State};
use crate::choices::Millis;
use crate::exemptions::Exemption;

/// After this time a connection in use is replaced, because its name may lead to another server.
pub(super) const LIFETIME: Millis = 30_000;

/// The shortest pauses between dials are 25 ms on average. Maps of a cluster and watches have dials of their own.
const MOST_REFUSED_IN_A_SECOND: u64 = 80;

impl State {
    /// Checks a dial that a server has just refused.
    pub(super) fn check_pause_between_dials(&mut self, client: usize, server: usize) {
        let (second, count) = self.refused.entry((client, server)).or_default();
        *count = if std::mem::replace(second, self.now / 1_000) == self.now / 1_000 {
            *count + 1
        } else {
            1
        };
        let has_paused = *count <= MOST_REFUSED_IN_A_SECOND;
        self.require(
            "dials",
            has_paused,
            format_args!("client {client} dials node {server} without a pause"),
        );
    }

    /// Drops the idle connections of a client without telling it, as a firewall does.
    pub(crate) fn forget_idle_links(&mut self, client: usize, idle: Millis) {
        self.note(format_args!(
            "FAULT the idle connections of client {client} are forgotten"
        ));
        for link in self
            .links
            .iter_mut()
            .filter(|link| link.client == client && link.kind.has_timeout())
        {
            link.is_silent |= link.opened_at.max(link.last_reply_at) + idle <= self.now;
        }
    }

    /// Lets the connections of a client lead to replicas, as after a failover that has moved the names of the nodes.
    pub(crate) fn demote_links(&mut self, client: usize) {
        self.note(format_args!(
            "FAULT the connections of client {client} lead to replicas"
        ));
        self.links
            .iter_mut()
            .filter(|link| link.client == client)
            .for_each(|link| link.is_demoted = true);
    }

    /// Checks a connection to which a client has just written a command.
    pub(super) fn check_age(&mut self, number: usize) {
        // The faults of pods are not in `disturbed_until`, on which this check rests.
        if self.pods.is_some() {
            return;
        }

        let link = &mut self.links[number];
        let is_sentinel = self.servers[link.server].sentinel.is_some();
        // The client counts from the end of its handshake.
        let ready_at = link.opened_at.max(link.handshake_done_at);
        if self.now < ready_at + self.scenario.timeout + LIFETIME
            || !link.kind.has_timeout()
            || is_sentinel
        {
            return;
        }
        // The check `moved` has the bound for a name that has moved.
        let lacks_answer = self.now
            < self.backlog.unanswered_until + self.scenario.timeout + LIFETIME
            || self.backlog.moved_to.is_some();
        let (client, node, server) = (link.client, link.node, link.server);
        let since = if lacks_answer {
            link.too_old_at.take().unwrap_or(self.now)
        } else {
            *link.too_old_at.get_or_insert(self.now)
        };
        let since = since + self.scenario.slowness.look_up.unwrap_or(0);
        let is_in_time = |ready_at| self.now <= ready_at + RECOVERY + self.scenario.timeout;

        // A client cannot leave before the server has done its next handshake. That counts if it has begun in time.
        let handshake = self.backlog.last_handshake.get(&(client, server));
        let awaits_handshake =
            handshake.is_some_and(|(at, done_at)| *at <= since + RECOVERY && is_in_time(*done_at));

        // The dial that is to replace a connection to an old primary may go to the current one.
        let is_former = self.is_former_behind_address(node);
        let is_disturbed = |node| self.is_disturbed(client, node, since.saturating_sub(LIFETIME));
        let exemptions = [
            (Exemption::SlowDial, lacks_answer || awaits_handshake),
            // `WAIT` must follow a write on its own connection.
            (Exemption::LateReplica, self.has_late_replica(client, since)),
            (
                Exemption::Outage,
                is_disturbed(node) || (is_former && is_disturbed(0)),
            ),
        ];

        let holds = !lacks_answer && is_in_time(since);
        let message = format_args!("#{number} was to be replaced at {since}, and is in use");
        self.require_unless("age", holds, &exemptions, message);
    }
}
