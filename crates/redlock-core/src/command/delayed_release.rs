//! Describes a release that leaves the resource locked for a while.

use core::time::Duration;

use crate::config::Ttl;
use crate::time::Instant;
use crate::token::Token;

/// A release before the end of [`hold_at_least`](crate::ConfigBuilder::hold_at_least). The keys
/// stay until then, with another token, so that a late renewal cannot change their ttl.
///
/// [`LeaseMachine::delayed_release`](crate::LeaseMachine::delayed_release) returns it for a
/// command, and [`script::DELAYED_RELEASE`](crate::script::DELAYED_RELEASE) carries it out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct DelayedRelease {
    /// The value that the keys get in place of the token of the lease.
    pub replacement: Token,
    /// When the resource is to be free.
    pub until: Instant,
}

impl DelayedRelease {
    /// Creates a release that leaves the keys with the value `replacement` until `until`.
    #[must_use]
    pub const fn new(replacement: Token, until: Instant) -> Self {
        Self { replacement, until }
    }

    /// Returns the time that is left at `now`, rounded up. Returns `None` if it is over: then send
    /// a delete instead.
    #[must_use]
    pub fn ttl(&self, now: Instant) -> Option<Ttl> {
        let left = self
            .until
            .saturating_since(now)
            .saturating_add(Duration::from_nanos(999_999));
        Ttl::new(left.min(Ttl::MAX)).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ttl_is_the_time_left_rounded_up() {
        let at = |nanos| Instant::from_epoch(Duration::from_nanos(nanos));
        let release = DelayedRelease::new(Token::from_bytes([7; Token::LEN]), at(2_000_000));
        let left = [0, 1, 1_999_999, 2_000_000, 2_000_001]
            .map(|now| release.ttl(at(now)).map(Ttl::as_millis));
        assert_eq!(left, [Some(2), Some(2), Some(1), None, None]);
        let endless = DelayedRelease {
            until: Instant::from_epoch(Duration::MAX),
            ..release
        };
        assert_eq!(endless.ttl(at(0)).map(Ttl::as_duration), Some(Ttl::MAX));
    }
}
