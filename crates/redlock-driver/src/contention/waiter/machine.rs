//! The rules for a caller that waits: when it is in the line, what it watches, and when it asks. No I/O.

use std::hash::BuildHasher as _;
use std::mem;
use std::time::Duration;

use foldhash::quality::FixedState;
use redlock_core::{CauseKind, Instant, NodeId, Outcome, QuorumError};

use crate::contention::line::Place;

/// Follows one caller from its first pause until it has the lease or gives up.
#[derive(Debug)]
pub(super) struct WaitMachine {
    stage: Stage,
    may_join: bool,
    skip_until: Instant,
    /// The last attempt was caused by a release.
    was_woken: bool,
    /// The last set of nodes that granted a failed attempt.
    granted: u64,
    /// How often the caller has lost a race outside of a line.
    lost_races: u32,
    /// Failed attempts in a row that no other client has caused.
    troubles: u32,
    /// A node has refused the caller, or it was in a line.
    has_met_others: bool,
    /// When the caller last asked for a ticket after a refusal, until it has a place.
    joining_since: Option<Instant>,
    longest_backoff: Duration,
    seed: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// There is no ticket. The caller watches the key at the nodes that refused it, unless it backs off.
    Outside,
    /// The ticket has no place yet.
    Joining,
    /// Another manager is before this one. The caller neither watches the key nor asks.
    Behind,
    /// The manager before this one has left the line, as a rule with the lease. The caller watches the key at the node
    /// of the line, to which it has a tracking connection already.
    Next(NodeId),
    /// The caller watches the key at the nodes that refused it.
    First,
}

/// What a failed attempt has shown.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Votes {
    /// Another client has the key, and without it the attempt could have succeeded.
    is_refused: bool,
    /// A node has not replied in time.
    is_late: bool,
    /// A bit for each node that said yes.
    granted: u64,
}

impl Votes {
    pub(crate) fn of(attempt: &QuorumError) -> Self {
        let outcomes = || attempt.nodes.iter().map(|node| &node.outcome);
        let usable =
            outcomes().filter(|it| !matches!(it, Outcome::Fault(_) | Outcome::Silent { .. })).count();
        Self {
            is_refused: usable >= attempt.required && outcomes().any(|it| *it == Outcome::No),
            is_late: outcomes().any(|it| match it {
                Outcome::Fault(fault) => fault.cause().kind() == CauseKind::Timeout,
                other => matches!(other, Outcome::Silent { .. }),
            }),
            granted: outcomes().fold(0, |bits, it| bits.rotate_left(1) | u64::from(*it == Outcome::Yes)),
        }
    }
}

impl WaitMachine {
    pub(super) fn new(may_join: bool, retry_delay: Duration, seed: u64) -> Self {
        Self {
            stage: Stage::Outside,
            may_join,
            skip_until: Instant::EPOCH,
            was_woken: false,
            granted: 0,
            lost_races: 0,
            troubles: 0,
            has_met_others: false,
            joining_since: None,
            longest_backoff: retry_delay.saturating_mul(8).min(LONGEST_BACKOFF),
            seed,
        }
    }

    pub(super) const fn stage(&self) -> Stage {
        self.stage
    }

    /// Returns the instant before which attempts are left out.
    pub(super) fn skip_until(&self) -> Instant {
        self.joining_since.map_or(self.skip_until, |since| since.saturating_add(LONGEST_SILENCE))
    }

    pub(super) const fn has_met_others(&self) -> bool {
        self.has_met_others
    }

    pub(super) fn join(&mut self) {
        if self.may_join && self.stage == Stage::Outside {
            self.stage = Stage::Joining;
        }
    }

    /// Notes that the key may have been released, so that the caller asks.
    pub(super) const fn on_woken(&mut self) {
        self.was_woken = true;
        if let Stage::Next(_) = self.stage {
            self.stage = Stage::First;
        }
    }

    /// Takes the next item of the ticket.
    pub(super) fn on_place(&mut self, now: Instant, place: Option<Place>) {
        let was_slow =
            self.joining_since.take().is_some_and(|since| now.saturating_since(since) >= SLOW_JOIN);
        self.has_met_others |= place.is_some_and(|place| !place.is_first);
        (self.stage, self.skip_until) = match (place, self.stage) {
            (None, Stage::Joining) if was_slow => (Stage::Outside, self.within(now, OVERLOAD_BACKOFF)),
            // All that were in the line come here at the same time.
            (None, Stage::Behind) => (Stage::Outside, self.within(now, self.longest_backoff)),
            (None, Stage::Joining) => (Stage::Outside, self.skip_until),
            (None, _) => (Stage::Outside, Instant::EPOCH),
            (Some(Place { is_first: false, .. }), _) => (Stage::Behind, now.saturating_add(LONGEST_SILENCE)),
            (Some(Place { node, .. }), Stage::Behind) => (Stage::Next(node), Instant::EPOCH),
            (Some(_), _) => (Stage::First, Instant::EPOCH),
        };
    }

    pub(super) fn on_attempt_failed(&mut self, now: Instant, votes: Votes) {
        let was_woken = mem::take(&mut self.was_woken);
        self.troubles = if votes.is_refused { 0 } else { self.troubles.saturating_add(1) };
        self.has_met_others |= votes.is_refused;
        match self.stage {
            Stage::Behind => self.skip_until = now.saturating_add(LONGEST_SILENCE),
            // The others may have better connections. One failure says little: its attempt may have been cut short.
            Stage::Next(_) | Stage::First if self.troubles > 1 => self.stage = Stage::Outside,
            Stage::Next(_) | Stage::First => self.stage = Stage::First,
            Stage::Outside | Stage::Joining if votes.is_refused => {
                // The same votes each time come from a holder that lacks these nodes, and not from a race.
                let is_split =
                    votes.granted != 0 && mem::replace(&mut self.granted, votes.granted) != votes.granted;
                if was_woken || is_split {
                    self.back_off(now);
                }
                self.join();
                self.joining_since =
                    self.joining_since.or(Some(now)).filter(|_| self.stage == Stage::Joining);
            }
            Stage::Outside if votes.is_late && self.has_met_others && !was_woken => {
                self.skip_until = self.within(now, OVERLOAD_BACKOFF);
            }
            Stage::Outside | Stage::Joining => {}
        }
    }

    /// Without this, each release would wake all waiters, whose attempts split the vote, whose deletes wake all again.
    fn back_off(&mut self, now: Instant) {
        // The first lost race costs nothing, because a renewal may have looked like a release.
        let longest =
            BACKOFF_UNIT.saturating_mul(4_u32.saturating_pow(self.lost_races) - 1).min(self.longest_backoff);
        self.lost_races = self.lost_races.saturating_add(1);
        self.skip_until = self.within(now, longest);
    }

    /// Returns a random instant.
    fn within(&self, now: Instant, longest: Duration) -> Instant {
        let random = FixedState::with_seed(self.seed).hash_one((now, self.lost_races)) as u8;
        now.saturating_add(longest * u32::from(random) / 256)
    }
}

/// The longest backoff if nodes reply late while others wait too. The waiters themselves may be the cause: each late
/// reply costs a new connection.
const OVERLOAD_BACKOFF: Duration = Duration::from_secs(4);

/// A join that fails after this time has had no reply, and not a refusal.
const SLOW_JOIN: Duration = Duration::from_millis(700);

/// A caller in a line that does not move asks after this time, in case the first cannot acquire a free resource.
const LONGEST_SILENCE: Duration = Duration::from_secs(10);

const BACKOFF_UNIT: Duration = Duration::from_millis(8);
const LONGEST_BACKOFF: Duration = Duration::from_millis(1_600);

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Instant = Instant::EPOCH;
    const NODE: NodeId = NodeId::new(1);
    const TAKEN: Votes = Votes { is_refused: true, is_late: false, granted: 0 };
    const TROUBLE: Votes = Votes { is_refused: false, is_late: true, granted: 0 };

    fn refused(may_join: bool) -> WaitMachine {
        let mut machine = WaitMachine::new(may_join, Duration::from_millis(200), 1);
        machine.on_attempt_failed(NOW, TAKEN);
        machine
    }

    #[test]
    fn caller_leaves_out_attempts_until_it_is_the_first() {
        let mut machine = refused(true);
        for is_first in [false, true] {
            assert_eq!(machine.skip_until().saturating_since(NOW), LONGEST_SILENCE);
            machine.on_place(NOW, Some(Place { node: NODE, is_first }));
        }
        assert_eq!((machine.stage, machine.skip_until()), (Stage::Next(NODE), NOW));
    }

    #[test]
    fn late_replies_cause_a_backoff_only_among_others() {
        let backs_off = |may_join, events: fn(&mut WaitMachine)| {
            (0..8).any(|seed| {
                let mut machine = WaitMachine::new(may_join, Duration::from_millis(200), seed);
                events(&mut machine);
                machine.skip_until().saturating_since(NOW) > SLOW_JOIN
            })
        };
        assert!(!backs_off(true, |it| it.on_attempt_failed(NOW, TROUBLE)));
        assert!(backs_off(false, |it| _ = [TAKEN, TROUBLE].map(|votes| it.on_attempt_failed(NOW, votes))));
        assert!(!backs_off(true, |it| {
            it.on_attempt_failed(NOW, TAKEN);
            it.on_place(NOW, None);
        }));
        assert!(backs_off(true, |it| {
            it.on_attempt_failed(NOW, TAKEN);
            it.on_place(NOW.saturating_add(SLOW_JOIN), None);
        }));
    }

    #[test]
    fn first_that_cannot_reach_a_majority_leaves_the_line() {
        let mut machine = refused(true);
        machine.on_place(NOW, Some(Place { node: NODE, is_first: true }));
        let stages = [TROUBLE, TAKEN, TROUBLE, TROUBLE, TAKEN].map(|votes| {
            machine.on_attempt_failed(NOW, votes);
            machine.stage
        });
        assert_eq!(stages, [Stage::First, Stage::First, Stage::First, Stage::Outside, Stage::Joining]);
    }

    #[test]
    fn only_votes_that_change_cause_a_backoff() {
        let longest = |granted: fn(u64) -> u64| {
            let mut machine = refused(false);
            let backoff = |attempt| {
                machine.on_attempt_failed(NOW, Votes { granted: granted(attempt), ..TAKEN });
                machine.skip_until.saturating_since(NOW)
            };
            (0..100).map(backoff).max().unwrap()
        };
        assert_eq!(longest(|attempt| attempt % 2), Duration::ZERO);
        assert!((LONGEST_BACKOFF / 2..LONGEST_BACKOFF).contains(&longest(|attempt| 1 << (attempt % 3))));
    }
}
