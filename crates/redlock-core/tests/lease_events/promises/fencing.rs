//! Checks fencing tokens: a token is a number that a majority of the nodes gave.

use redlock_core::{Command, FencingToken, Instant, Intent};

use super::Promises;
use crate::lease_events::meaning::Meaning;
use crate::lease_events::sent::SentLog;

impl Promises {
    pub(super) fn check_fencing(&self, fencing: Option<FencingToken>, sent: &mut SentLog) {
        let number = fencing.map(FencingToken::get);
        assert_eq!(number.is_some(), self.settings.spec.fencing_key().is_some());
        if number.is_some() {
            let agreeing = self
                .attempt
                .count(sent, |meaning| meaning == Meaning::Yes(number));
            assert!(
                agreeing >= self.quorum(),
                "{agreeing} nodes gave {number:?}"
            );
        }
    }

    /// Checks that a majority said yes, but that no number comes from a majority.
    pub(super) fn check_disagreement(&self, sent: &mut SentLog) {
        let mut numbers = Vec::new();
        for id in &self.attempt.ids {
            if let Some(Meaning::Yes(number)) = sent.find(*id).and_then(|sent| sent.meaning) {
                numbers.push(number);
            }
        }
        assert!(
            numbers.len() >= self.quorum(),
            "only {} nodes said yes",
            numbers.len()
        );
        let most = numbers
            .iter()
            .map(|one| numbers.iter().filter(|other| *other == one).count())
            .max();
        assert!(
            most < Some(self.quorum()),
            "a majority gave the same number: {numbers:?}"
        );
    }

    /// Returns what the wall clock of the client shows.
    pub(crate) fn wall_clock(&self, now: Instant) -> Option<u64> {
        let since = now.since_epoch().saturating_add(self.settings.wall_clock?);
        Some(u64::try_from(since.as_micros()).unwrap_or(u64::MAX))
    }

    /// Checks that the commands of an attempt propose a number if the lease needs it.
    pub(crate) fn check_proposal(&self, command: &Command, proposal: Option<u64>) {
        let proposes = self.nodes() > 1 || self.settings.spec.config().fencing_by_clock();
        let fenced = matches!(command.intent, Intent::FencedAcquire { .. });
        assert_eq!(proposal.is_some(), fenced && proposes);
        assert!(
            proposal.is_none_or(|proposal| proposal <= 1 << 52),
            "{proposal:?}"
        );
    }
}
