//! Knows until when the calls of each client may be late, and why. A delay explains no failure.

use super::verdict::Bound;
use crate::choices::Millis;
use crate::exemptions::Exemption;
use crate::world::state::State;

/// What can keep the calls of one client from ending.
#[derive(Clone, Default)]
pub(crate) struct Delays {
    /// The latest time from which the limit of a call may count, and the reason.
    latest: Option<(Millis, Exemption)>,
    /// Until when a write without a limit may wait for a replica.
    unconfirmed_until: Millis,
}

impl Delays {
    /// Notes that the limit of each call may count only from this time on.
    pub(crate) fn expect(&mut self, exemption: Exemption, until: Millis) {
        if exemption.is_on() && until > self.until() {
            self.latest = Some((until, exemption));
        }
    }

    pub(crate) fn expect_late_confirmations(&mut self, until: Millis) {
        self.unconfirmed_until = self.unconfirmed_until.max(until);
    }

    pub(crate) const fn unconfirmed_until(&self) -> Millis {
        self.unconfirmed_until
    }

    /// Returns from when on the limit of each call counts.
    pub(crate) fn until(&self) -> Millis {
        self.latest.map_or(0, |(until, _)| until)
    }

    /// Adds the delay of a call that has `begun` then to its bound.
    pub(crate) fn widen(&self, bound: &mut Bound, begun: Millis) {
        if let Some((until, exemption)) = self.latest {
            bound.allow(exemption, until.saturating_sub(begun));
        }
    }
}

impl State {
    /// Notes a delay of the client of this link.
    pub(crate) fn delay_client_of(&mut self, link: usize, exemption: Exemption, until: Millis) {
        self.delays[self.links[link].client].expect(exemption, until);
    }

    pub(crate) fn delay_all_clients(&mut self, exemption: Exemption, until: Millis) {
        for delays in &mut self.delays {
            delays.expect(exemption, until);
        }
    }

    /// Returns whether a write of this client may have waited for a replica, from `since` on.
    pub(crate) fn has_late_replica(&self, client: usize, since: Millis) -> bool {
        since < self.delays[client].unconfirmed_until
    }
}
