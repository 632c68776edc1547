//! Decides how far a connection is trusted, from what DNS says about its host.
//!
//! - If DNS gave its address when it was opened, it is *trusted*. It takes all requests, also in a
//!   later outage of DNS, because its server is still the same.
//! - Otherwise it goes to the last address, and is a *fallback*. It takes only requests that need
//!   our token there.
//! - If a fallback replaces a trusted connection that is only late, that one is *kept*. It is used
//!   again when it replies.
//! - If the name has left its address, it is closed, even if no new one can be opened.

use std::mem;
use std::time::Duration;

use redlock_core::{Cause, CauseKind, Problem};

use crate::redis::connect::Resolved;
use crate::request::{Request, Role};

/// The trust in the connection that a node has used last.
///
/// A fallback never becomes trusted, and only a trusted connection is kept.
#[derive(Clone, Debug, Default)]
pub(crate) struct HostTrust(Trust);

#[derive(Clone, Debug, Default)]
enum Trust {
    #[default]
    NotConnected,
    Trusted(Resolved),
    Fallback {
        resolved: Resolved,
        /// Why no trusted connection can be opened.
        cause: Cause,
        kept: Option<KeptConnection>,
    },
    /// The connections are closed, because the name has left their server.
    Moved,
}

#[derive(Clone, Debug)]
struct KeptConnection {
    generation: u64,
    resolved: Resolved,
}

impl HostTrust {
    /// Takes the DNS result of a new connection. `late` is the generation of the previous one, if
    /// that is replaced only because a reply is missing.
    pub(crate) fn on_opened(&mut self, resolved: Resolved, late: Option<u64>) {
        let Some(cause) = resolved.failure.clone() else {
            self.0 = Trust::Trusted(resolved);
            return;
        };

        let kept = match mem::take(&mut self.0) {
            Trust::Trusted(resolved) => late.map(|generation| KeptConnection {
                generation,
                resolved,
            }),
            Trust::Fallback { kept, .. } => kept,
            Trust::NotConnected | Trust::Moved => None,
        };
        self.0 = Trust::Fallback {
            resolved,
            cause,
            kept,
        };
    }

    /// Notes that the kept connection is in use again.
    pub(crate) fn on_restored(&mut self) {
        if let Some(kept) = self.kept() {
            self.0 = Trust::Trusted(kept.resolved.clone());
        }
    }

    /// Notes why a fallback could not be replaced.
    pub(crate) fn on_dial_failed(&mut self, latest: Cause) {
        if let Trust::Fallback { cause, .. } = &mut self.0 {
            *cause = latest;
        }
    }

    /// Notes that the connections are closed because of a move.
    pub(crate) fn on_left(&mut self) {
        self.0 = Trust::Moved;
    }

    pub(crate) const fn is_fallback(&self) -> bool {
        matches!(self.0, Trust::Fallback { .. })
    }

    /// Returns why no trusted connection can be opened, if the connection is a fallback.
    pub(crate) const fn fallback_cause(&self) -> Option<&Cause> {
        match &self.0 {
            Trust::Fallback { cause, .. } => Some(cause),
            _ => None,
        }
    }

    /// Returns whether this connection stays open, and is used again when it replies.
    pub(crate) fn keeps(&self, generation: u64) -> bool {
        self.kept()
            .is_some_and(|kept| kept.generation == generation && !kept.resolved.has_moved())
    }

    /// Returns whether the name has left the server of the connection.
    pub(crate) fn must_leave(&self) -> bool {
        match &self.0 {
            Trust::Trusted(resolved) | Trust::Fallback { resolved, .. } => resolved.has_moved(),
            Trust::NotConnected | Trust::Moved => false,
        }
    }

    /// Returns why the connection does not take this request, or `None` if it does.
    #[inline]
    pub(crate) fn refusal(&self, request: &Request) -> Option<&Cause> {
        self.fallback_cause().filter(|_| !needs_token(request))
    }

    /// Names the move in the cause of a failed dial, if it is why the node has no connection.
    pub(crate) fn explain(&self, cause: Cause) -> Cause {
        let follows_from_move =
            matches!(self.0, Trust::Moved) && cause.kind() == CauseKind::Unreachable;
        if !follows_from_move || cause.problem() == Problem::Moved {
            return cause;
        }

        cause
            .and(format!(" ({})", Problem::Moved.cause().brief()))
            .with_problem(Problem::Moved)
    }

    const fn kept(&self) -> Option<&KeptConnection> {
        match &self.0 {
            Trust::Fallback { kept, .. } => kept.as_ref(),
            _ => None,
        }
    }
}

/// Returns whether the request succeeds only on a server that has its token or ticket.
pub(crate) fn needs_token(request: &Request) -> bool {
    matches!(request.role, Role::Extend | Role::Release) || request.ticket().is_some()
}

/// How long a dial to new addresses may hang while the old connection is used. A load balancer can
/// have other addresses in each answer, so a handshake that is only slow must not cause an outage.
pub(crate) const MOVE_TIMEOUT: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use redlock_core::{Override, Token};

    use super::*;
    use crate::redis::testing::{delete, extend, set};

    const OLD: [u8; 4] = [127, 0, 0, 1];
    const NEW: [u8; 4] = [127, 0, 0, 2];

    fn unreachable() -> Cause {
        Cause::new(CauseKind::Unreachable)
    }

    fn trusted() -> (HostTrust, Resolved) {
        let resolved = Resolved::default().after_answer(OLD);
        let mut trust = HostTrust::default();
        trust.on_opened(resolved.clone(), None);
        (trust, resolved)
    }

    fn fallback(late: Option<u64>) -> (HostTrust, Resolved) {
        let (mut trust, mut resolved) = trusted();
        resolved.failure = Some(unreachable());
        trust.on_opened(resolved.clone(), late);
        (trust, resolved)
    }

    #[test]
    fn trusted_connection_grants_also_after_a_failed_dial() {
        let (mut trust, _) = trusted();
        trust.on_dial_failed(unreachable());

        assert_eq!(trust.refusal(&set(1, 1)), None);
    }

    #[test]
    fn fallback_takes_only_requests_that_need_our_token() {
        let (trust, _) = fallback(None);
        let mut take_over = set(1, 1);
        take_over.set_override(Override::TakeOver(Token::from_bytes([2; Token::LEN])));

        assert_eq!(trust.refusal(&set(1, 1)), Some(&unreachable()));
        for request in [extend(1, 1), delete(1, 1), take_over] {
            assert_eq!(trust.refusal(&request), None, "{request:?}");
        }
    }

    #[test]
    fn fallback_refuses_with_the_latest_cause() {
        let (mut trust, _) = fallback(None);
        let latest = Problem::NoThread.cause();
        trust.on_dial_failed(latest.clone());

        assert_eq!(trust.refusal(&set(1, 1)), Some(&latest));
    }

    #[test]
    fn only_a_fallback_has_a_cause() {
        let (trust, _) = trusted();
        assert_eq!(trust.fallback_cause(), None);

        let (trust, _) = fallback(None);
        assert_eq!(trust.fallback_cause(), Some(&unreachable()));
    }

    #[test]
    fn late_connection_is_trusted_again() {
        let (mut trust, _) = fallback(Some(1));
        assert!(trust.keeps(1));

        trust.on_restored();
        assert!(!trust.is_fallback());
    }

    #[test]
    fn broken_connection_is_not_kept() {
        let (mut trust, _) = fallback(None);
        assert!(!trust.keeps(1));

        trust.on_restored();
        assert!(trust.is_fallback());
    }

    #[test]
    fn late_fallback_is_not_kept_in_place_of_the_trusted_connection() {
        let (mut trust, resolved) = fallback(Some(1));
        trust.on_opened(resolved, Some(2));

        assert!(trust.keeps(1));
        assert!(!trust.keeps(2));
    }

    #[test]
    fn new_trusted_connection_replaces_the_fallback_and_the_kept_one() {
        let (mut trust, resolved) = fallback(Some(1));
        trust.on_opened(resolved.after_answer(OLD), Some(2));

        assert!(!trust.is_fallback());
        assert!(!trust.keeps(1));
    }

    #[test]
    fn move_ends_each_kind_of_connection() {
        for (trust, resolved) in [trusted(), fallback(Some(1))] {
            resolved.after_answer(OLD);
            assert!(!trust.must_leave());

            resolved.after_answer(NEW);
            assert!(trust.must_leave());
            assert!(!trust.keeps(1));
        }
    }

    #[test]
    fn move_explains_an_unreachable_server_until_the_next_connection() {
        let (mut trust, resolved) = trusted();
        trust.on_left();

        let explained = trust.explain(unreachable());
        assert_eq!(explained.problem(), Problem::Moved);
        assert_eq!(trust.explain(explained.clone()), explained);

        let rejected = Cause::new(CauseKind::Rejected);
        assert_eq!(trust.explain(rejected.clone()), rejected);

        trust.on_opened(resolved, None);
        assert_eq!(trust.explain(unreachable()), unreachable());
    }
}
