//! Decides why a caller that waits does not ask now, and what it watches meanwhile. No I/O.
//!
//! To *ask* is to make an attempt to acquire. Managers that want one key each have a *place* in a
//! *line*, which one node keeps. Without a line, a release wakes them all, and they *race*.
//!
//! Without a reason, a caller asks after each `retry_delay`. [`WaitMachine::skip_until`] has all
//! reasons:
//!
//! | the caller | asks |
//! | --- | --- |
//! | waits for its place in the line | when it has the place |
//! | is behind others in the line | when it is the first, and the key is released |
//! | has just become the first | when the key is released, or after half a `retry_delay` |
//! | is told of a release by the nodes | when the key is released or expires |
//! | lets others go first, or has lost a race outside of a line | after its backoff |
//! | is one of thousands in its manager | after its share of a second, or when it is woken |

use std::time::Duration;

use redlock_core::{Config, Instant, NodeId, Outcome, QuorumError};

use super::fairness_rules::Start;
use super::line::Position;
use crate::wait::times::{
    BEHIND_POLL_INTERVAL, MAX_BACKOFF, MOMENT, fallback_poll_interval, random_pause, retry_delay,
};

/// Follows one caller from its first pause until it has the lease or gives up.
#[derive(Debug, Default)]
pub(super) struct WaitMachine {
    stage: WaitStage,
    /// When the stage began, or the last attempt in it failed.
    since: Instant,
    may_join: bool,
    /// The caller has let others go first, and asks as soon as it may.
    owes_attempt: bool,
    /// The end of the last backoff.
    backoff_until: Option<Instant>,
    /// The end of the pause that limits the attempts of a manager with many waiters.
    paced_until: Option<Instant>,
    watches: Watches,
    /// The last attempt was caused by a release.
    was_woken: bool,
    /// The last set of nodes that granted a failed attempt, with a bit for each.
    granted: u64,
    /// How often the caller has lost a race outside of a line.
    lost_races: u32,
    /// Failed attempts in a row that no other client has caused.
    faults_in_a_row: u32,
    /// The caller's attempt waits for the end of the pause after a lost replica.
    is_paused: bool,
    /// A node has refused the caller, or it was behind others in a line.
    has_met_others: bool,
    retry_delay: Duration,
    seed: u64,
}

/// Where a caller is in the line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum WaitStage {
    /// The caller has no place in a line.
    #[default]
    Outside,
    /// The node has not confirmed the place yet.
    Joining,
    /// Another manager is before this one in the line at this node.
    Behind(NodeId),
    /// The caller is the first in the line at this node, and no attempt has shown it who has the
    /// key. As a rule, the manager before it has just left the line with the lease.
    Next(NodeId),
    /// The caller is the first in line.
    First,
}

/// What the watches at the nodes that refused the last attempt can tell.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Watches {
    /// The key may be free at a majority.
    #[default]
    Open,
    /// The key is taken at so many nodes that no attempt can succeed, and these nodes report a
    /// change.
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
    /// It watches the key at the node of the line, to which it has a tracking connection already.
    WatchLine(NodeId),
    /// It watches the key at the nodes that refused it.
    WatchRefusals,
    /// It asks.
    Ask,
}

impl WaitMachine {
    /// Creates the machine of a caller outside of the line. It stays there unless it `may_join`.
    pub(super) fn new(may_join: bool, config: &Config, seed: u64) -> Self {
        Self {
            may_join,
            retry_delay: retry_delay(config),
            seed,
            ..Self::default()
        }
    }

    pub(super) const fn stage(&self) -> WaitStage {
        self.stage
    }

    pub(super) const fn has_met_others(&self) -> bool {
        self.has_met_others
    }

    pub(super) const fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// Returns the instant before which the attempts after each `retry_delay` are left out.
    pub(super) fn skip_until(&self) -> Instant {
        let after = |pause| Some(self.since.saturating_add(pause));
        let paused_until = match self.stage {
            WaitStage::Joining => after(MAX_BACKOFF),
            WaitStage::Behind(_) => after(BEHIND_POLL_INTERVAL),
            // The manager before this one has just acquired the lease, so an attempt that is due
            // now would fail.
            WaitStage::Next(_) => after(self.retry_delay / 2),
            WaitStage::Outside | WaitStage::First => match self.watches {
                Watches::Taken => after(fallback_poll_interval(self.retry_delay)),
                Watches::Open | Watches::Unavailable => self.backoff_until,
            },
        };

        // No attempt is before the epoch, so without a pause none is left out.
        paused_until.max(self.paced_until).unwrap_or(Instant::EPOCH)
    }

    /// Returns whether the key is known to be taken. `None` if the watches have no result yet.
    pub(super) const fn is_taken(&self) -> Option<bool> {
        match (self.stage, self.watches) {
            (WaitStage::Behind(_), _) | (_, Watches::Taken) => Some(true),
            (_, Watches::Unavailable) => Some(false),
            (_, Watches::Open) => None,
        }
    }

    /// Returns what the caller does until its next attempt.
    pub(super) fn step(&self, now: Instant) -> WaitStep {
        let running_backoff = self.backoff_until.filter(|end| now < *end);

        match self.stage {
            WaitStage::Joining => WaitStep::Wait,
            WaitStage::Behind(node) => WaitStep::Remember(node),
            WaitStage::Next(node) => WaitStep::WatchLine(node),
            WaitStage::Outside | WaitStage::First => match running_backoff {
                Some(end) => WaitStep::Sleep(end),
                None if self.owes_attempt => WaitStep::Ask,
                None => WaitStep::WatchRefusals,
            },
        }
    }

    /// Lets others go first, before the first attempt.
    pub(super) fn start(&mut self, now: Instant, start: &Start) {
        self.since = now;
        // After a whole pause, the lease makes its scheduled attempt by itself.
        self.owes_attempt = *start != Start::AfterPause;

        match start {
            Start::InLine(_) => self.join(),
            Start::AfterMoment => self.backoff_until = Some(now.saturating_add(MOMENT)),
            Start::AfterPause => {}
        }
    }

    /// Notes that the key may have been released, so that the caller asks. If `is_race` is true, a
    /// refusal of that attempt counts as a lost race.
    pub(super) const fn on_woken(&mut self, is_race: bool) {
        self.was_woken = is_race;
        self.owes_attempt = false;
        self.watches = Watches::Open;
        self.paced_until = None;

        if let WaitStage::Next(_) = self.stage {
            // A caller that pauses would keep the others from a free key.
            self.stage = if self.is_paused {
                WaitStage::Outside
            } else {
                WaitStage::First
            };
        }
    }

    /// Notes that the caller's attempt waits for the end of the pause after a lost replica.
    /// `line_node` keeps its place, if it has one.
    ///
    /// Each process learns of that loss at its own attempt, and has its own pause from then on. If
    /// the first stayed in line meanwhile, the pauses of all would add up. So it leaves the line as
    /// soon as the key is free, and the next one asks. While the key is taken, it keeps its place.
    pub(super) fn on_paused(&mut self, line_node: Option<NodeId>) {
        self.is_paused = true;

        if self.stage == WaitStage::First
            && let Some(node) = line_node
        {
            self.stage = WaitStage::Next(node);
        }
    }

    /// Notes that the permit has come from another caller of the same manager. The callers behind
    /// this one wait, so it asks at once, unless a line tells it when.
    pub(super) fn on_turn(&mut self) {
        if self.stage == WaitStage::Outside {
            self.owes_attempt = true;
        }
    }

    pub(super) fn on_watches(&mut self, watches: Watches) {
        self.watches = watches;
        // A first in line that no release wakes would leave a free resource unused for all behind
        // it.
        if watches == Watches::Unavailable && self.stage == WaitStage::First {
            self.stage = WaitStage::Outside;
        }
    }

    /// Takes the position of the caller's place, or `None` if the place has ended.
    pub(super) fn on_position(&mut self, now: Instant, position: Option<Position>) {
        match position {
            Some(position) => self.on_place_moved(position),
            None => self.on_place_ended(now),
        }

        self.since = now;
        self.watches = Watches::Open;
    }

    /// Follows the caller's place. The line tells the caller when to ask, so its backoff ends.
    const fn on_place_moved(&mut self, position: Position) {
        self.backoff_until = None;

        if !position.is_first {
            self.has_met_others = true;
            self.stage = WaitStage::Behind(position.node);
        } else if self.is_paused || matches!(self.stage, WaitStage::Behind(_)) {
            self.stage = WaitStage::Next(position.node);
        } else {
            self.stage = WaitStage::First;
        }
    }

    /// Goes on without a line, because no node keeps it.
    fn on_place_ended(&mut self, now: Instant) {
        match self.stage {
            // A backoff after a lost race goes on.
            WaitStage::Joining => {}
            // When a line ends, all its waiters come here at the same time. A random backoff keeps
            // them from all asking at once.
            WaitStage::Behind(_) => self.back_off(now, self.max_backoff()),
            WaitStage::Outside | WaitStage::Next(_) | WaitStage::First => self.backoff_until = None,
        }

        self.stage = WaitStage::Outside;
    }

    /// Takes a failed attempt. `waiters` is the number of the manager's callers that wait at the
    /// nodes.
    pub(super) fn on_attempt_failed(&mut self, now: Instant, votes: Votes, waiters: u32) {
        // If thousands of callers asked in each `retry_delay`, they would take the processor from
        // renewals. The pause grows with their number, so that together they make about two
        // attempts in each `MOMENT`.
        let excess_waiters = waiters.saturating_sub(MAX_UNPACED_WAITERS);
        self.paced_until = Some(now.saturating_add(MOMENT * excess_waiters / 2));

        if votes.is_refused {
            self.faults_in_a_row = 0;
            self.has_met_others = true;
        } else {
            self.faults_in_a_row = self.faults_in_a_row.saturating_add(1);
        }

        // A caller whose place is overdue asks after each `retry_delay`, so these attempts begin no
        // new pause. The attempt that it owes after letting others go first is not one of them.
        let polls_while_joining = self.stage == WaitStage::Joining && !self.owes_attempt;
        if !polls_while_joining {
            self.since = now;
        }

        match self.stage {
            // The caller keeps its place, and waits for the line to move.
            WaitStage::Behind(_) => {}
            WaitStage::Next(_) | WaitStage::First => self.on_failed_as_first(),
            WaitStage::Outside | WaitStage::Joining if votes.is_refused => {
                self.on_refused_without_place(now, votes.granted);
            }
            // Too few nodes gave a usable reply. If they are late, the manager's window pauses.
            WaitStage::Outside | WaitStage::Joining => {}
        }

        // These described the pause before the attempt.
        self.owes_attempt = false;
        self.was_woken = false;
        self.is_paused = false;
        self.watches = Watches::Open;
    }

    /// Leaves the line if its first caller cannot reach a majority: the next may have better
    /// connections.
    const fn on_failed_as_first(&mut self) {
        // One failure is not enough, because the next scheduled attempt may have cut that attempt
        // short.
        self.stage = if self.faults_in_a_row > 1 {
            WaitStage::Outside
        } else {
            WaitStage::First
        };
    }

    /// Backs off if the refusal shows a lost race, and joins the line if a release can wake the
    /// caller. `granted` has a bit for each node that said yes.
    fn on_refused_without_place(&mut self, now: Instant, granted: u64) {
        // The same votes each time come from a holder that lacks these nodes, and not from a race.
        let is_split_vote = granted != 0 && granted != self.granted;
        if is_split_vote {
            self.granted = granted;
        }

        // If a release has woken the caller and it is refused, another client was faster.
        if self.was_woken || is_split_vote {
            self.back_off_after_lost_race(now);
        }

        if self.watches != Watches::Unavailable {
            self.join();
        }
    }

    fn join(&mut self) {
        if self.may_join {
            self.stage = WaitStage::Joining;
        }
    }

    /// Pauses after a lost race. Without a line, each release wakes all waiters, whose attempts
    /// split the vote, whose deletes wake all again.
    fn back_off_after_lost_race(&mut self, now: Instant) {
        // After the first lost race there is no pause, because a renewal may have looked like a
        // release.
        let factor = 4_u32.saturating_pow(self.lost_races) - 1;
        let max_pause = (8 * MOMENT).saturating_mul(factor).min(self.max_backoff());

        self.lost_races = self.lost_races.saturating_add(1);
        self.back_off(now, max_pause);
    }

    fn max_backoff(&self) -> Duration {
        self.retry_delay.saturating_mul(8).min(MAX_BACKOFF)
    }

    /// Begins a backoff of a random length.
    fn back_off(&mut self, now: Instant, max_pause: Duration) {
        let pause = random_pause(self.seed, now, max_pause);
        self.backoff_until = Some(now.saturating_add(pause));
    }
}

/// So many callers of a manager make all their attempts, however short their `retry_delay` is.
const MAX_UNPACED_WAITERS: u32 = 256;

/// What a failed attempt has shown.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Votes {
    /// Another client has the key, and without it the attempt could have succeeded.
    pub(super) is_refused: bool,
    /// A bit for each node that said yes.
    pub(super) granted: u64,
}

impl Votes {
    /// Sums up the outcomes at all nodes.
    pub(crate) fn of(attempt: &QuorumError) -> Self {
        let outcomes = || attempt.nodes.iter().map(|node| &node.outcome);

        let has_failed =
            |outcome: &Outcome| matches!(outcome, Outcome::Fault(_) | Outcome::Silent { .. });
        let usable = outcomes().filter(|outcome| !has_failed(outcome)).count();
        let has_refusal = outcomes().any(|outcome| *outcome == Outcome::No);

        // One bit for each node that said yes, so that two attempts can be compared. With more than
        // 64 nodes, several share a bit.
        let mut granted = 0_u64;
        for outcome in outcomes() {
            granted = granted.rotate_left(1) | u64::from(*outcome == Outcome::Yes);
        }

        Self {
            is_refused: has_refusal && usable >= attempt.required,
            granted,
        }
    }
}

#[cfg(test)]
#[path = "attempt_rules_tests.rs"]
mod tests;
