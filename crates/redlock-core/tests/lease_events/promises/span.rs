//! Checks releases before the end of `hold_at_least`.

use redlock_core::{Command, DelayedRelease, Intent, ReleaseOutcome};

use super::{Promises, Span};
use crate::lease_events::meaning::Meaning;
use crate::lease_events::sent::SentLog;

impl Promises {
    pub(crate) fn spans(&self) -> &[Span] {
        &self.spans
    }

    /// Records that a lease was acquired.
    pub(super) fn begin_span(&mut self) {
        let Some(span) = self.settings.spec.config().hold_at_least() else {
            return;
        };
        let (token, _) = *self.tokens.last().expect("an attempt");
        let (begin, end) = (self.now, self.now.saturating_add(span));
        self.spans.push(Span {
            token,
            begin,
            end,
            replacement: None,
            is_promised: false,
        });
    }

    /// Checks that the command sets the rest of the span, and keeps all rules of a delete.
    pub(crate) fn delayed_release(&mut self, command: &Command, release: DelayedRelease) {
        let Intent::CompareAndPexpire { token, ttl } = command.intent else {
            panic!("{command:?}")
        };
        let span = self
            .spans
            .iter_mut()
            .find(|span| span.token == token)
            .expect("a lease with a span");
        let left = span
            .end
            .saturating_since(self.now)
            .as_nanos()
            .div_ceil(1_000_000);
        assert_eq!(
            (release.until, u128::from(ttl.as_millis())),
            (span.end, left)
        );
        assert_eq!(
            *span.replacement.get_or_insert(release.replacement),
            release.replacement
        );
        assert!(
            self.tokens
                .iter()
                .all(|(token, _)| *token != release.replacement),
            "the token stays"
        );
        self.command(&Command {
            intent: Intent::CompareAndDelete { token },
            ..command.clone()
        });
    }

    /// Checks that a quorum has confirmed the span, if a release succeeds before its end.
    pub(super) fn promise_span(&mut self, outcome: ReleaseOutcome, sent: &SentLog) {
        let quorum = self.quorum();
        if outcome == ReleaseOutcome::Released
            && let Some(span) = self.spans.last_mut().filter(|span| self.now < span.end)
        {
            let confirmed = sent.all().iter().filter(|sent| {
                sent.delayed_release.is_some()
                    && sent.command.intent.token() == span.token
                    && sent.meaning == Some(Meaning::Yes(None))
            });
            let nodes = confirmed
                .fold(0_u8, |nodes, sent| nodes | 1 << sent.command.node.index())
                .count_ones();
            assert!(
                nodes as usize >= quorum,
                "released, with the span at {nodes} nodes"
            );
            span.is_promised = true;
        }
    }
}
