//! Decides when the current connection is too old.

use std::time::Duration;

use redlock_core::Instant;

use super::host_name::HostTrust;
use crate::redis::rules::jitter::Jitter;

/// The lifetime of the current connection. Until the first one is opened, it has passed.
#[derive(Default)]
pub(crate) struct ConnectionAge {
    /// From when the connection is to be replaced.
    replace_at: Instant,
}

impl ConnectionAge {
    /// Begins a lifetime. Its length is random, so that clients which have connected together
    /// after a restart do not repeat their handshakes together.
    pub(crate) fn begin_lifetime(&mut self, now: Instant, host: &HostTrust, jitter: &mut Jitter) {
        let lifetime = MAX_LIFETIME.saturating_sub(jitter.draw_up_to(MAX_JITTER));

        self.replace_at = if host.is_fallback() {
            // A connection that was opened without DNS grants no leases.
            now
        } else {
            now.saturating_add(lifetime)
        };
    }

    /// Returns whether the connection is to be replaced.
    #[inline]
    pub(crate) fn is_old(&self, now: Instant) -> bool {
        now >= self.replace_at
    }
}

/// A connection in use is replaced after this time at most, because its address may lead to another
/// server by then, and its credentials may expire.
pub(super) const MAX_LIFETIME: Duration = Duration::from_secs(30);

/// How much shorter than [`MAX_LIFETIME`] a lifetime may be.
const MAX_JITTER: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use redlock_core::{Cause, CauseKind};

    use super::*;
    use crate::redis::connect::Resolved;
    use crate::redis::rules::testing::at;

    #[test]
    fn connection_is_old_after_its_lifetime_and_a_fallback_at_once() {
        let mut age = ConnectionAge::default();
        let mut host = HostTrust::default();
        age.begin_lifetime(at(0), &host, &mut Jitter::new(0));
        assert!(!age.is_old(at(24_999)));
        assert!(age.is_old(at(30_000)));

        let mut resolved = Resolved::default();
        resolved.failure = Some(Cause::new(CauseKind::Unreachable));
        host.on_opened(resolved, None);
        age.begin_lifetime(at(1), &host, &mut Jitter::new(0));
        assert!(age.is_old(at(1)));
    }
}
