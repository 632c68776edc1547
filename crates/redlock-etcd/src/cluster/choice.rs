//! Decides which cluster is ours, if the addresses lead to several. Does no I/O.
//!
//! A replaced member that starts by itself is a cluster of its own, and would grant leases that
//! are held. But the id also changes with a restore or a move, after which clients must go on.

use std::time::Duration;

use redlock_driver::Instant;

use crate::api::ClusterId;

/// The cluster that gets the requests.
#[derive(Default)]
pub(super) struct Choice {
    ours: Option<ClusterId>,
    /// When another cluster was first found after the last reply of ours.
    missed_since: Option<Instant>,
}

impl Choice {
    pub(super) const fn is_made(&self) -> bool {
        self.ours.is_some()
    }

    /// Notes any reply of a cluster, also an error. The first cluster becomes ours.
    pub(super) fn on_reply(&mut self, id: ClusterId) {
        if *self.ours.get_or_insert(id) == id {
            self.missed_since = None;
        }
    }

    /// Notes that an address leads to this cluster, and returns whether it is ours. With
    /// `may_change`, it becomes ours if the old one has been missed for long enough.
    pub(super) fn on_found(&mut self, id: ClusterId, may_change: bool, now: Instant) -> bool {
        if *self.ours.get_or_insert(id) == id {
            return true;
        }

        let missed_for = now.saturating_since(*self.missed_since.get_or_insert(now));
        if !may_change || missed_for < CHANGE_AFTER {
            return false;
        }

        self.ours = Some(id);
        self.missed_since = None;
        true
    }
}

/// Returns the id that occurs more often than all others together, and how often.
pub(super) fn majority(ids: &[ClusterId]) -> Option<(ClusterId, usize)> {
    let count = |id| ids.iter().filter(|other| **other == id).count();
    ids.iter()
        .map(|id| (*id, count(*id)))
        .find(|(_, count)| 2 * count > ids.len())
}

/// An election is shorter, and so is the search through the addresses of a host name.
const CHANGE_AFTER: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: ClusterId = ClusterId::MIN;
    const NEW: ClusterId = ClusterId::MAX;

    #[test]
    fn cluster_changes_only_after_ours_was_missed_without_a_break() {
        let at = |seconds| Instant::from_epoch(Duration::from_secs(seconds));
        let mut choice = Choice::default();
        assert!(choice.on_found(OLD, false, at(0)));
        assert!(!choice.on_found(NEW, true, at(100)));

        choice.on_reply(OLD);
        assert!(!choice.on_found(NEW, true, at(110)));
        choice.on_reply(NEW);
        assert!(!choice.on_found(NEW, true, at(114)));
        assert!(!choice.on_found(NEW, false, at(115)));

        assert!(choice.on_found(NEW, true, at(115)));
        assert!(!choice.on_found(OLD, true, at(116)));
    }

    #[test]
    fn tie_has_no_majority() {
        assert_eq!(majority(&[NEW, OLD, OLD]), Some((OLD, 2)));
        assert_eq!(majority(&[NEW, OLD]), None);
    }
}
