//! Checks that clients open connections neither too often nor too seldom.

use super::state::{RECOVERY, State};
use crate::choices::Millis;

/// After this time a connection in use is replaced, because its name may lead to another server.
const LIFETIME: Millis = 30_000;

/// The shortest pauses between dials are 25 ms on average. Maps of a cluster and watches have dials of their own.
const MOST_REFUSED_IN_A_SECOND: u64 = 80;

impl State {
    /// Checks a dial that a server has just refused.
    pub(super) fn check_pause_between_dials(&mut self, client: usize, server: usize) {
        let (second, count) = self.refused.entry((client, server)).or_default();
        *count = if std::mem::replace(second, self.now / 1_000) == self.now / 1_000 { *count + 1 } else { 1 };
        let has_paused = *count <= MOST_REFUSED_IN_A_SECOND;
        self.require(
            "dials",
            has_paused,
            format_args!("client {client} dials node {server} without a pause"),
        );
    }

    /// Checks a connection to which a client has just written a command.
    pub(super) fn check_age(&mut self, number: usize) {
        let link = &mut self.links[number];
        let is_sentinel = self.servers[link.server].sentinel.is_some();
        // The client counts from the end of its handshake.
        if self.now < link.opened_at + self.scenario.timeout + LIFETIME
            || !link.kind.has_timeout()
            || is_sentinel
        {
            return;
        }
        let (client, node, since) = (link.client, link.node, *link.too_old_at.get_or_insert(self.now));
        let may_be_used = self.now <= since + RECOVERY + self.scenario.timeout
            || self.is_disturbed(client, node, since.saturating_sub(LIFETIME));
        self.require(
            "age",
            may_be_used,
            format_args!("#{number} was to be replaced at {since}, and is in use"),
        );
    }
}
