//! Decides when a manager leaves the free resources of a pool to the managers before it in the
//! pool's line. No clock and no I/O.
//!
//! The first in line takes what is free. It goes to the back once it has a lease, and has been the
//! first for [`SHORTEST_TURN`]. The others leave free resources to it, unless the line does not get
//! them used:
//!
//! | a resource | likely cause | a manager that is behind others |
//! | --- | --- | --- |
//! | is one of several that stay free for a turn | the line is slower than the releases | races for it |
//! | stays free for a `retry_delay` | the first or the node of the line has failed | races until the line moves |

use std::collections::BTreeSet;
use std::mem;
use std::time::Duration;

use redlock_core::Instant;

use crate::wait::times::SHORTEST_TURN;

/// The place of one manager in the line of a pool, and the free resources that it does not try yet.
#[derive(Debug, Default)]
pub(super) struct PoolLine {
    stage: LineStage,
    /// Free resources whose delay has not ended.
    delayed: BTreeSet<usize>,
    /// Free resources that are left to the managers before this one.
    left: BTreeSet<usize>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum LineStage {
    /// The manager has no place, and races with others.
    #[default]
    Outside,
    /// The node has not confirmed the place yet, and no other manager is known to wait.
    Joining,
    /// The node has not confirmed the place yet, and other managers have just waited.
    Rejoining,
    Behind,
    /// The manager is behind others, but races with them, because the line does not move.
    Stalled,
    First {
        since: Instant,
        has_lease: bool,
        was_behind: bool,
    },
}

impl PoolLine {
    /// Whether the manager has a place, or is about to take one.
    pub(super) fn is_joined(&self) -> bool {
        self.stage != LineStage::Outside
    }

    /// Whether free resources are left to other managers.
    pub(super) const fn is_behind(&self) -> bool {
        matches!(self.stage, LineStage::Rejoining | LineStage::Behind)
    }

    pub(super) const fn is_first(&self) -> bool {
        matches!(self.stage, LineStage::First { .. })
    }

    /// Whether other managers are before this one, or were before its turn.
    pub(super) const fn follows_others(&self) -> bool {
        match self.stage {
            LineStage::First { was_behind, .. } => was_behind,
            _ => self.is_behind(),
        }
    }

    /// Whether the line gives the manager its turn after a wait. `has_paused` says that it has
    /// found all resources taken.
    pub(super) const fn has_waited_for_turn(&self, has_paused: bool) -> bool {
        match self.stage {
            LineStage::First { was_behind, .. } => was_behind || has_paused,
            LineStage::Joining => has_paused,
            _ => false,
        }
    }

    /// Returns when the first goes to the back. `None` until it has a lease.
    pub(super) const fn end_of_turn(&self) -> Option<Instant> {
        match self.stage {
            LineStage::First {
                since,
                has_lease: true,
                ..
            } => Some(since.saturating_add(SHORTEST_TURN)),
            _ => None,
        }
    }

    /// Takes an event that may change the stage.
    pub(super) const fn on_event(&mut self, event: LineEvent) {
        use LineStage::{Behind, First, Joining, Outside, Rejoining, Stalled};

        self.stage = match (event, self.stage) {
            (LineEvent::OthersWait, _) => Rejoining,

            (
                LineEvent::Join,
                First {
                    was_behind: true, ..
                }
                | Rejoining,
            ) => Rejoining,
            (LineEvent::Join, _) => Joining,

            (LineEvent::Behind, _) => Behind,

            (LineEvent::First(_), first @ First { .. }) => first,
            (LineEvent::First(since), stage) => First {
                since,
                has_lease: false,
                was_behind: matches!(stage, Behind | Stalled),
            },

            (LineEvent::StaysFree, Rejoining | Behind) => Stalled,
            (LineEvent::StaysFree, stage) => stage,

            (LineEvent::PlaceEnded, _) => Outside,
        };
    }

    pub(super) const fn on_acquired(&mut self) {
        if let LineStage::First { has_lease, .. } = &mut self.stage {
            *has_lease = true;
        }
    }

    /// Takes a resource that has become free. Returns the least delay before it is tried, in which
    /// the managers before this one can take it.
    pub(super) fn on_free(&mut self, index: usize) -> Duration {
        self.delayed.insert(index);

        if self.is_behind() {
            SHORTEST_TURN
        } else {
            Duration::ZERO
        }
    }

    /// Ends the delay of a free resource, and returns whether it is to be tried. `demand` is how
    /// many resources this manager could use, which is also its guess for the first in line.
    pub(super) fn end_delay(&mut self, index: usize, demand: usize) -> bool {
        let was_delayed = self.delayed.remove(&index);
        if !was_delayed {
            return false;
        }

        // One manager at a time gets its turn, in about two round trips. If each has few callers
        // and leases end more often than that, most resources would stay unused.
        let first_has_enough = self.left.len() >= demand;
        if !self.is_behind() || first_has_enough {
            return true;
        }

        self.left.insert(index);
        false
    }

    /// Forgets a resource that is taken, or that is tried anyway.
    pub(super) fn forget(&mut self, index: usize) {
        self.delayed.remove(&index);
        self.left.remove(&index);
    }

    /// Leaves these free resources to the managers before this one.
    pub(super) fn leave_to_others(&mut self, free: &mut BTreeSet<usize>) {
        self.left.append(free);
    }

    /// Returns all free resources that have not been tried.
    pub(super) fn take_all(&mut self) -> BTreeSet<usize> {
        let mut free = mem::take(&mut self.left);
        free.append(&mut self.delayed);
        free
    }

    /// Returns a resource that the managers before this one have not taken within a turn: the
    /// next from `position` on.
    pub(super) fn take_left(&mut self, position: usize) -> Option<usize> {
        let index = *self.left.range(position..).chain(&self.left).next()?;
        self.left.remove(&index);
        Some(index)
    }
}

/// What changes the place of a manager.
#[derive(Clone, Copy, Debug)]
pub(super) enum LineEvent {
    /// The manager had to wait for its last lease, so others are likely to be in the line.
    OthersWait,
    /// The manager asks for a place at the back of the line.
    Join,
    /// The node reports that others are before the manager.
    Behind,
    /// The node reports, at this instant, that the manager is the first.
    First(Instant),
    /// A resource has stayed free for a `retry_delay`.
    StaysFree,
    /// No node keeps the line, or the manager has left it.
    PlaceEnded,
}

#[cfg(test)]
mod tests {
    use super::LineEvent::{Behind, First, Join, OthersWait, PlaceEnded, StaysFree};
    use super::*;

    const START: Instant = Instant::EPOCH;

    fn after(events: &[LineEvent]) -> PoolLine {
        let mut line = PoolLine::default();
        for event in events {
            line.on_event(*event);
        }
        line
    }

    /// Reports a free resource, ends its delay, and returns whether it is to be tried.
    fn is_tried(line: &mut PoolLine, index: usize, demand: usize) -> bool {
        line.on_free(index);
        line.end_delay(index, demand)
    }

    #[test]
    fn free_resource_is_left_only_to_managers_that_are_known_to_wait() {
        for (events, is_left) in [
            (&[][..], false),
            (&[Join], false),
            (&[OthersWait], true),
            (&[OthersWait, Join], true),
            (&[Join, Behind], true),
            (&[Join, Behind, First(START)], false),
            (&[Join, Behind, PlaceEnded], false),
            // After its turn, a manager expects others only if it had to wait for that turn.
            (&[Join, Behind, First(START), Join], true),
            (&[Join, First(START), Join], false),
        ] {
            let mut line = after(events);
            let delay = if is_left {
                SHORTEST_TURN
            } else {
                Duration::ZERO
            };

            assert_eq!(line.on_free(3), delay, "{events:?}");
            assert_eq!(line.end_delay(3, 1), !is_left, "{events:?}");
        }
    }

    #[test]
    fn manager_races_for_what_exceeds_the_demand_of_the_first() {
        let mut line = after(&[Join, Behind]);
        let tried = [0, 1, 2].map(|index| is_tried(&mut line, index, 2));
        assert_eq!(tried, [false, false, true]);

        line.forget(0);
        assert!(!is_tried(&mut line, 3, 2));
    }

    #[test]
    fn manager_races_while_the_line_does_not_move() {
        let mut line = after(&[Join, Behind, StaysFree]);
        assert!(line.is_joined());
        assert!(is_tried(&mut line, 0, 1));

        line.on_event(Behind);
        assert!(!is_tried(&mut line, 0, 1));

        assert!(after(&[Join, First(START), StaysFree]).is_first());
        assert!(!after(&[StaysFree]).is_joined());
    }

    #[test]
    fn turn_counts_from_the_first_report_and_ends_only_after_a_lease() {
        let later = START.saturating_add(Duration::from_secs(1));
        let mut line = after(&[Join]);
        line.on_acquired();
        line.on_event(First(START));
        assert_eq!(line.end_of_turn(), None);

        line.on_acquired();
        line.on_event(First(later));
        assert_eq!(
            line.end_of_turn(),
            Some(START.saturating_add(SHORTEST_TURN))
        );

        line.on_event(Join);
        assert_eq!(line.end_of_turn(), None);
    }

    #[test]
    fn turn_follows_a_wait_behind_others_or_a_full_pool() {
        for (events, without_pause, with_pause) in [
            (&[][..], false, false),
            (&[Join], false, true),
            (&[Join, First(START)], false, true),
            (&[Join, Behind], false, false),
            (&[Join, Behind, First(START)], true, true),
            (&[Join, Behind, StaysFree, First(START)], true, true),
        ] {
            let line = after(events);
            let has_waited = [false, true].map(|has_paused| line.has_waited_for_turn(has_paused));
            assert_eq!(has_waited, [without_pause, with_pause], "{events:?}");
        }
    }

    #[test]
    fn resource_that_is_taken_during_its_delay_is_not_tried() {
        let mut line = PoolLine::default();
        line.on_free(3);
        line.forget(3);
        assert!(!line.end_delay(3, 1));
    }

    #[test]
    fn each_left_resource_is_taken_once_from_the_position_on() {
        let mut line = after(&[Join, Behind]);
        line.leave_to_others(&mut BTreeSet::from([1, 4, 7]));
        line.on_free(8);

        assert_eq!([5, 5].map(|at| line.take_left(at)), [Some(7), Some(1)]);
        assert_eq!(line.take_all(), BTreeSet::from([4, 8]));
        assert_eq!(line.take_left(0), None);
    }
}
