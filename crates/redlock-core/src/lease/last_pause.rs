//! Records the last pause of the nodes that an acquire has met.

use core::time::Duration;

use crate::time::Instant;

/// The pause that an acquire has met last. For `redlock-driver`, and not part of the API.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct NodePause {
    /// When the first attempt was sent that it has refused.
    pub since: Instant,
    /// Whether it counts towards the limit of a caller, as the wait for a late replica does.
    pub is_for_replica: bool,
    gives_up_at: Instant,
    /// When the acquire has last met it, or waited for its end.
    last_met_at: Instant,
    /// The attempts that the acquire does not get back, because they came before this pause and
    /// after another. Otherwise pauses that recur would let it go on for ever.
    used_attempts: u32,
}

impl NodePause {
    /// Ends a call at a server that restarts again and again, unless the caller has asked for more
    /// time. Each pause has this limit anew.
    pub const MAX_WAIT: Duration = Duration::from_secs(30);

    /// Pauses with less time between them count as one, as those of a crash loop do.
    const MIN_GAP: Duration = Duration::from_secs(2);

    /// Records the first pause of an acquire. It has refused the attempt that was sent at `since`.
    pub(super) const fn new(now: Instant, since: Instant, gives_up_at: Instant) -> Self {
        Self {
            since,
            is_for_replica: false,
            gives_up_at,
            last_met_at: now,
            used_attempts: 0,
        }
    }

    pub(super) const fn gives_up_at(&self) -> Instant {
        self.gives_up_at
    }

    pub(super) const fn used_attempts(&self) -> u32 {
        self.used_attempts
    }

    /// Notes that the acquire has met this pause, or has waited for it until now.
    pub(super) const fn on_met(&mut self, now: Instant) {
        self.last_met_at = now;
    }

    /// Returns whether an attempt that was sent at this time has met another pause than this one.
    pub(super) fn was_over_at(&self, sent_at: Instant) -> bool {
        sent_at.saturating_since(self.last_met_at) >= Self::MIN_GAP
    }

    /// Makes this the record of another pause, with a limit of its own.
    pub(super) const fn begin_again(&mut self, gives_up_at: Instant, used_attempts: u32) {
        self.gives_up_at = gives_up_at;
        self.used_attempts = used_attempts;
    }
}
