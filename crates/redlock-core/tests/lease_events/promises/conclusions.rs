//! What must follow from the replies that the machine has seen.

use redlock_core::{Instant, ReleaseOutcome};

use super::{Broadcast, Promises};
use crate::lease_events::meaning::Meaning;
use crate::lease_events::sent::SentLog;

impl Promises {
    pub(super) fn quorum(&self) -> usize {
        self.nodes() / 2 + 1
    }

    pub(super) fn check_quorum(&self, broadcast: &Broadcast, sent: &mut SentLog) {
        let yes = broadcast.count(sent, |meaning| matches!(meaning, Meaning::Yes(_)));
        assert!(yes >= self.quorum(), "{yes} nodes said yes");
    }

    /// Returns the latest end of the lease that a round can give.
    pub(super) fn max_valid_until(&self, broadcast: &Broadcast) -> Instant {
        let ttl = broadcast.ttl.expect("a command to every node");
        broadcast.started.saturating_add(self.drift.validity(ttl))
    }

    /// Returns the latest end among the extensions to which a quorum has said yes.
    pub(super) fn longest_granted(&self, sent: &mut SentLog) -> Instant {
        let is_yes = |meaning| matches!(meaning, Meaning::Yes(_));
        let rounds = self.earlier_extensions.iter().chain([&self.extension]);
        let granted = rounds.filter(|round| round.count(sent, is_yes) >= self.quorum());
        let ends = granted.map(|round| self.max_valid_until(round));
        ends.max().expect("a round with a quorum")
    }

    pub(super) fn cap_hold(&self, end: Instant) -> Instant {
        let max_hold = self.settings.spec.config().max_hold();
        max_hold.map_or(end, |max_hold| {
            self.acquired_at.saturating_add(max_hold).min(end)
        })
    }

    /// Checks that a quorum is free of the token or, if the lease had ended before the release, that too few nodes can
    /// have held it.
    pub(super) fn check_released(&self, outcome: ReleaseOutcome, sent: &SentLog) {
        let denied = self.nodes_that(sent, |meaning| {
            matches!(meaning, Meaning::No | Meaning::NotExecuted)
        });
        match outcome {
            ReleaseOutcome::Released => {
                let free = self.nodes_that(sent, |meaning| meaning != Meaning::Unknown);
                assert!(free >= self.quorum(), "released, with {free} nodes free");
            }
            ReleaseOutcome::AlreadyExpired => {
                let over = self.valid_until.is_none() && !self.releasing;
                assert!(
                    over || denied > self.nodes() - self.quorum(),
                    "reported as expired without a reason"
                );
            }
        }
    }

    /// Returns the number of nodes that have refused the last attempt. A repetition has less time, so the machine adds
    /// the refusals of the attempts that it repeats. So has an attempt after one that has stayed open.
    pub(super) fn nodes_that_refused(&self, sent: &SentLog) -> usize {
        let since_open = self
            .driver
            .first_open_attempt()
            .map_or(0, |it| self.attempts - it);
        let earlier = self.repeated_in_a_row.max(since_open);
        let tokens = self.tokens.iter().rev().take(1 + earlier as usize);
        let refusals = sent.all().iter().filter(|sent| {
            let intent = &sent.command.intent;
            intent.acquires()
                && sent.meaning == Some(Meaning::No)
                && tokens.clone().any(|(token, _)| *token == intent.token())
        });
        refusals
            .fold(0_u8, |nodes, sent| nodes | 1 << sent.command.node.index())
            .count_ones() as usize
    }

    /// Returns the number of nodes with such a reply to any command with the current token.
    pub(super) fn nodes_that(&self, sent: &SentLog, matches: impl Fn(Meaning) -> bool) -> usize {
        let token = self.tokens.last().map(|(token, _)| *token);
        let fits = |index: &usize| {
            let mut here = sent
                .all()
                .iter()
                .filter(|sent| sent.command.node.index() == *index);
            here.any(|sent| {
                Some(sent.command.intent.token()) == token && sent.meaning.is_some_and(&matches)
            })
        };
        (0..self.nodes()).filter(fits).count()
    }
}
