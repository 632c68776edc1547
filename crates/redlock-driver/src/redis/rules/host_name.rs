//! Decides how far a connection is trusted, from what DNS says about its host.
//!
//! | DNS | the connection |
//! | --- | --- |
//! | gave its address when it was opened | takes all requests, also in a later outage: its server is still the same |
//! | gave no answer then, so it goes to the last address | is a *fallback*, and takes only requests that need our token there |
//! | gives other addresses since | is closed, even if no new one can be opened |

use std::time::Duration;

use redlock_core::{Cause, CauseKind, Fault, Instant, Problem};

use super::machine::{NodeMachine, Output};
use super::reconnect::LIFETIME;
use crate::redis::connect::backoff;
use crate::request::{Request, Role};

impl<S> NodeMachine<S> {
    /// Notes a further attempt of the dial that has `begun` then. Returns whether it may open a fallback.
    pub(crate) fn on_attempt(&mut self, now: Instant, begun: Instant) -> bool {
        if now.saturating_since(begun) >= MOVE_TIMEOUT && !self.has_new_dial() {
            self.leave_if_moved(now);
        }
        // If a fallback would refuse all requests that wait, they are better served by a slow answer.
        !self.has_working_connection()
            && (self.waiting.is_empty()
                || self.waiting.iter().any(|entry| needs_token(&entry.request)))
    }

    /// Whether a dial only serves to follow the name.
    pub(super) const fn has_working_connection(&self) -> bool {
        self.is_up() && self.redials == 0
    }

    /// Closes the connections if the name has left their server, where other clients do not see our keys.
    pub(super) fn leave_if_moved(&mut self, now: Instant) {
        if (self.current.is_some() || self.stalled().is_some()) && self.resolved.has_moved() {
            let cause = Problem::Moved.cause();
            self.has_moved = true;
            self.outputs.push_back(Output::Moved);
            self.go_down(now, cause.clone(), Duration::ZERO);
            self.close_all(now, &cause);
        }
    }

    /// Names the move in the cause of a failed dial, if it is why the node has no connection.
    pub(super) fn explain_move(&self, cause: Cause) -> Cause {
        if !self.has_moved
            || cause.kind() != CauseKind::Unreachable
            || cause.problem() == Problem::Moved
        {
            return cause;
        }
        cause
            .and(format!(" ({})", Problem::Moved.cause().brief()))
            .with_problem(Problem::Moved)
    }

    /// Whether the last connection is a fallback.
    pub(super) const fn is_fallback(&self) -> bool {
        self.resolved.failure.is_some()
    }

    /// Fails the waiting requests that a fallback does not take.
    #[inline]
    pub(super) fn refuse_on_fallback(&mut self, now: Instant) {
        if let Some(cause) = self.resolved.failure.clone() {
            self.fail_waiting(now, |it| {
                (!needs_token(it)).then(|| Fault::NotExecuted(cause.clone()))
            });
        }
    }

    /// Plans the next dial to replace a fallback. One that is not used is closed, so that an idle node stops asking DNS.
    pub(super) fn redial_fallback(&mut self, now: Instant, cause: Cause) {
        if now >= self.idle_at.saturating_add(LIFETIME) {
            return self.go_down(now, cause, Duration::ZERO);
        }
        self.resolved.failure = Some(cause.clone());
        self.report_down(now, cause);
        self.dial_at(now, now.saturating_add(backoff::NEEDED));
    }
}

/// Whether the request succeeds only on a server that has its token or ticket.
pub(super) fn needs_token(request: &Request) -> bool {
    matches!(request.role, Role::Extend | Role::Release) || request.ticket().is_some()
}

/// How long a dial to new addresses may hang while the old connection is used. The name of a load balancer can have other
/// addresses in each answer, so a handshake that is only slow must not cause an outage.
const MOVE_TIMEOUT: Duration = Duration::from_secs(5);
