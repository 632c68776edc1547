//! Decides why a caller that waits does not ask now, and what it watches meanwhile. No I/O.
//!
//! Without a reason, a caller asks after each `retry_delay`. [`WaitMachine::skip_until`] has all reasons:
//!
//! | the caller | asks |
//! | --- | --- |
//! | waits for its place in the line | when it has the place |
//! | is behind others in the line | when it is the first, and the key is released |
//! | has just become the first | when the key is released, or after half a `retry_delay` |
//! | is told of a release by the nodes | when the key is released or expires |
//! | lets others go first, or has lost a race outside of a line | after its backoff |
//! | has had late replies among other waiters | when a read shows that replies are back, or after its backoff |
//! | is one of thousands in its manager | after its share of a second, or when it is woken |

use std::mem;
use std::time::Duration;

use redlock_core::{CauseKind, Config, Instant, NodeId, Outcome, QuorumError};

use super::fairness_rules::Start;
use super::line::Position;
use crate::wait::times::{
    LONGEST_BACKOFF, MOMENT, OVERLOAD_BACKOFF, QUIET_BEHIND, SHORTEST_REPLY, quiet, random_pause,
    retry_delay,
};

/// Follows one caller from its first pause until it has the lease or gives up.
#[derive(Debug)]
pub(super) struct WaitMachine {
    stage: WaitStage,
    /// When the stage began, or the last attempt in it failed.
    since: Instant,
    may_join: bool,
    /// The caller has let others go first, and asks as soon as it may.
    owes_attempt: bool,
    backoff_until: Instant,
    /// The end of the last backoff after late replies.
    overloaded_until: Instant,
    paced_until: Instant,
    watches: Watches,
    /// The last attempt was caused by a release.
    was_woken: bool,
    /// The last set of nodes that granted a failed attempt.
    granted: u64,
    /// How often the caller has lost a race outside of a line.
    lost_races: u32,
    /// Failed attempts in a row that no other client has caused.
    troubles: u32,
    /// A node has refused the caller, or it was behind others in a line.
    has_met_others: bool,
    retry_delay: Duration,
    seed: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WaitStage {
    /// The caller has no place in a line.
    Outside,
    /// The node has not confirmed the place yet.
    Joining,
    /// Another manager is before this one in the line at this node.
    Behind(NodeId),
    /// The manager before this one has left the line at this node, as a rule with the lease.
    Next(NodeId),
    /// The caller is the first in line.
    First,
}

/// What the watches at the nodes that refused the last attempt can tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Watches {
    /// The key may be free at a majority.
    Open,
    /// The key is taken at so many nodes that no attempt can succeed, and these nodes report a change.
    Taken,
    /// So many nodes report nothing that no release can wake the caller.
    Unavailable,
}

/// What a caller does until its next attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WaitStep {
    /// It waits for its position in the line.
    Wait,
    /// It reads the key at the node of the line once, to recognise a key that stays there.
    Remember(NodeId),
    /// It watches nothing until this instant.
    Sleep(Instant),
    /// It watches nothing until this instant, and finds out whether the nodes reply in time again.
    Probe(Instant),
    /// It watches the key at the node of the line, to which it has a tracking connection already.
    WatchLine(NodeId),
    /// It watches the key at the nodes that refused it.
    WatchRefusals,
    /// It asks.
    Ask,
}

impl WaitMachine {
    pub(super) fn new(may_join: bool, config: &Config, seed: u64) -> Self {
        Self {
            stage: WaitStage::Outside,
            since: Instant::EPOCH,
            may_join,
            owes_attempt: false,
            backoff_until: Instant::EPOCH,
            overloaded_until: Instant::EPOCH,
            paced_until: Instant::EPOCH,
            watches: Watches::Open,
            was_woken: false,
            granted: 0,
            lost_races: 0,
            troubles: 0,
            has_met_others: false,
            retry_delay: retry_delay(config),
            seed,
        }
    }

    pub(super) const fn stage(&self) -> WaitStage {
        self.stage
    }

    pub(super) const fn has_met_others(&self) -> bool {
        self.has_met_others
    }

    /// Returns the instant before which the attempts after each `retry_delay` are left out.
    pub(super) fn skip_until(&self) -> Instant {
        let pause = match self.stage {
            WaitStage::Joining => LONGEST_BACKOFF,
            WaitStage::Behind(_) => QUIET_BEHIND,
            // The manager before this one has just acquired the lease, so an attempt that is due now would fail.
            WaitStage::Next(_) => self.retry_delay / 2,
            WaitStage::Outside | WaitStage::First if self.watches == Watches::Taken => {
                quiet(self.retry_delay)
            }
            _ => return self.backoff_until.max(self.paced_until),
        };
        self.since.saturating_add(pause).max(self.paced_until)
    }

    /// Returns whether the key is known to be taken. `None` if the watches have no result yet.
    pub(super) const fn is_taken(&self) -> Option<bool> {
        match (self.stage, self.watches) {
            (WaitStage::Behind(_), _) | (_, Watches::Taken) => Some(true),
            (_, Watches::Unavailable) => Some(false),
            (_, Watches::Open) => None,
        }
    }

    pub(super) fn step(&self, now: Instant) -> WaitStep {
        match self.stage {
            WaitStage::Joining => WaitStep::Wait,
            WaitStage::Behind(node) => WaitStep::Remember(node),
            WaitStage::Next(node) => WaitStep::WatchLine(node),
            _ if now < self.backoff_until && now < self.overloaded_until => {
                WaitStep::Probe(self.backoff_until)
            }
            _ if now < self.backoff_until => WaitStep::Sleep(self.backoff_until),
            _ if self.owes_attempt => WaitStep::Ask,
            WaitStage::Outside | WaitStage::First => WaitStep::WatchRefusals,
        }
    }

    /// Lets others go first, before the first attempt.
    pub(super) fn start(&mut self, now: Instant, start: &Start) {
        (self.since, self.owes_attempt) = (now, *start != Start::AfterPause);
        match start {
            Start::InLine(_) => self.join(),
            Start::AfterMoment => self.backoff_until = now.saturating_add(MOMENT),
            Start::AfterPause => {}
        }
    }

    /// Notes that the key may have been released, so that the caller asks.
    pub(super) const fn on_woken(&mut self, is_race: bool) {
        (self.was_woken, self.owes_attempt) = (is_race, false);
        (self.watches, self.paced_until) = (Watches::Open, Instant::EPOCH);
        if let WaitStage::Next(_) = self.stage {
            self.stage = WaitStage::First;
        }
    }

    /// Notes that the permit has come from another caller of the same manager. The callers behind this one wait, so it
    /// asks at once, unless a line tells it when.
    pub(super) fn on_turn(&mut self) {
        self.owes_attempt |= self.stage == WaitStage::Outside;
    }

    /// Ends a backoff after late replies.
    pub(super) const fn on_replies_back(&mut self) {
        (self.backoff_until, self.overloaded_until, self.owes_attempt) =
            (Instant::EPOCH, Instant::EPOCH, true);
    }

    pub(super) fn on_watches(&mut self, watches: Watches) {
        self.watches = watches;
        // A first in line that no release wakes would leave a free resource unused for all behind it.
        if watches == Watches::Unavailable && self.stage == WaitStage::First {
            self.stage = WaitStage::Outside;
        }
    }

    /// Takes the position of the caller's place, or `None` if the place has ended.
    pub(super) fn on_position(&mut self, now: Instant, position: Option<Position>) {
        let waited = now.saturating_since(mem::replace(&mut self.since, now));
        self.has_met_others |= position.is_some_and(|position| !position.is_first);
        let backoff = match (position, self.stage) {
            // A node that has no line says so at once. If the join has taken long, the nodes may be overloaded.
            (None, WaitStage::Joining) if waited >= SHORTEST_REPLY && !self.owes_attempt => {
                self.after_late_reply(now)
            }
            (None, WaitStage::Joining) => self.backoff_until,
            // When a line ends, all its waiters come here at the same time.
            (None, WaitStage::Behind(_)) => self.after_random_pause(now, self.longest_backoff()),
            _ => Instant::EPOCH,
        };
        (self.backoff_until, self.watches) = (backoff, Watches::Open);
        self.stage = match (position, self.stage) {
            (None, _) => WaitStage::Outside,
            (
                Some(Position {
                    node,
                    is_first: false,
                }),
                _,
            ) => WaitStage::Behind(node),
            (Some(Position { node, .. }), WaitStage::Behind(_)) => WaitStage::Next(node),
            (Some(_), _) => WaitStage::First,
        };
    }

    /// Takes a failed attempt. `waiters` is the number of the manager's callers that wait at the nodes.
    pub(super) fn on_attempt_failed(&mut self, now: Instant, votes: Votes, waiters: u32) {
        let was_woken = mem::take(&mut self.was_woken);
        let can_be_woken = mem::replace(&mut self.watches, Watches::Open) != Watches::Unavailable;
        // If thousands of callers asked in each `retry_delay`, they would take the processor from renewals.
        self.paced_until = now.saturating_add(MOMENT * waiters.saturating_sub(UNPACED_WAITERS) / 2);
        self.troubles = if votes.is_refused {
            0
        } else {
            self.troubles.saturating_add(1)
        };
        self.has_met_others |= votes.is_refused;
        if self.stage != WaitStage::Joining || self.owes_attempt {
            (self.since, self.owes_attempt) = (now, false);
        }
        match self.stage {
            WaitStage::Behind(_) => {}
            // The first in line cannot reach a majority, and the next may have better connections. One failure is not
            // enough to leave, because the next scheduled attempt may have cut that attempt short.
            WaitStage::Next(_) | WaitStage::First if self.troubles > 1 => {
                self.stage = WaitStage::Outside
            }
            WaitStage::Next(_) | WaitStage::First => self.stage = WaitStage::First,
            WaitStage::Outside | WaitStage::Joining if votes.is_refused => {
                // The same votes each time come from a holder that lacks these nodes, and not from a race.
                let is_split = votes.granted != 0
                    && mem::replace(&mut self.granted, votes.granted) != votes.granted;
                if was_woken || is_split {
                    self.back_off(now);
                }
                if can_be_woken {
                    self.join();
                }
            }
            WaitStage::Outside if votes.is_late && self.has_met_others && !was_woken => {
                self.backoff_until = self.after_late_reply(now);
            }
            WaitStage::Outside | WaitStage::Joining => {}
        }
    }

    fn join(&mut self) {
        if self.may_join {
            self.stage = WaitStage::Joining;
        }
    }

    /// Pauses after a lost race. Without a line, each release wakes all waiters, whose attempts split the vote, whose
    /// deletes wake all again.
    fn back_off(&mut self, now: Instant) {
        // After the first lost race there is no pause, because a renewal may have looked like a release.
        let longest = (8 * MOMENT).saturating_mul(4_u32.saturating_pow(self.lost_races) - 1);
        self.lost_races = self.lost_races.saturating_add(1);
        self.backoff_until = self.after_random_pause(now, longest.min(self.longest_backoff()));
    }

    /// Returns the end of a backoff that lasts only while replies are late.
    fn after_late_reply(&mut self, now: Instant) -> Instant {
        self.overloaded_until = self.after_random_pause(now, OVERLOAD_BACKOFF);
        self.overloaded_until
    }

    fn longest_backoff(&self) -> Duration {
        self.retry_delay.saturating_mul(8).min(LONGEST_BACKOFF)
    }

    fn after_random_pause(&self, now: Instant, longest: Duration) -> Instant {
        now.saturating_add(random_pause(self.seed, now, longest))
    }
}

/// So many callers of a manager make all their attempts, however short their `retry_delay` is.
const UNPACED_WAITERS: u32 = 256;

/// What a failed attempt has shown.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Votes {
    /// Another client has the key, and without it the attempt could have succeeded.
    pub(super) is_refused: bool,
    /// A node has not replied in time.
    pub(super) is_late: bool,
    /// A bit for each node that said yes.
    pub(super) granted: u64,
}

impl Votes {
    pub(crate) fn of(attempt: &QuorumError) -> Self {
        let outcomes = || attempt.nodes.iter().map(|node| &node.outcome);
        let usable = outcomes()
            .filter(|it| !matches!(it, Outcome::Fault(_) | Outcome::Silent { .. }))
            .count();
        Self {
            is_refused: usable >= attempt.required && outcomes().any(|it| *it == Outcome::No),
            is_late: outcomes().any(|it| match it {
                Outcome::Fault(fault) => fault.cause().kind() == CauseKind::Timeout,
                other => matches!(other, Outcome::Silent { .. }),
            }),
            granted: outcomes().fold(0, |bits, it| {
                bits.rotate_left(1) | u64::from(*it == Outcome::Yes)
            }),
        }
    }
}

#[cfg(test)]
#[path = "attempt_rules_tests.rs"]
mod tests;
