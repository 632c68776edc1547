//! Decides whether a request is sent again while its caller waits.
//!
//! A write of a lease that may have been executed is never sent again, unless it is a release. A
//! second acquire could store a key behind its release. A second extension could shorten the ttl of
//! a later one, and the lease would outlast its key. So the lease repeats these itself.
//!
//! A command that the server has rejected was not executed. [`redirects`](super::redirects) leads it
//! to another primary, and its connection tries another syntax.

use redlock_core::{CauseKind, Fault, Instant, OtherHolders, Problem};

use crate::redis::rules::pipeline::{EndedTry, Entry};
use crate::request::Role;

/// Why a request is sent again.
pub(crate) enum Resend {
    /// Its connection has broken, and another try does no harm.
    Disconnected,
    /// It is a write of a queue that an old primary has executed. The new one may have got it before
    /// its promotion, but each of these can be executed twice.
    ReplacedPrimary,
    /// It is a restore that has changed nothing, and may replace the keys with these tokens.
    EarlierHolders(Vec<u8>),
}

impl Resend {
    /// Returns why the request of this try is sent again, if it is.
    #[inline]
    pub(crate) fn of<S>(ended: &EndedTry<S>) -> Option<Self> {
        match ended.reply() {
            Err(fault) => Self::of_fault(ended.entry(), fault),
            // The restart guard has turned this reply into a no unless the holders are earlier ones.
            Ok(reply) if ended.entry().request.is_restore() => {
                let holders = OtherHolders::of(reply)?;
                Some(Self::EarlierHolders(holders.tokens.to_vec()))
            }
            Ok(_) => None,
        }
    }

    fn of_fault<S>(entry: &Entry<S>, fault: &Fault) -> Option<Self> {
        let request = &entry.request;
        let cause = fault.cause();
        if request.role == Role::Other && cause.problem() == Problem::LostReplica {
            return Some(Self::ReplacedPrimary);
        }

        // A delayed release lets its key expire at a set time, however often it is executed.
        let is_unsent = matches!(fault, Fault::NotExecuted(_));
        let is_harmless = is_unsent || request.is_read() || request.delayed().is_some();
        let is_wanted = entry.sink.is_some() && !entry.is_behind_release;
        let has_second_try = is_wanted && entry.is_first_try();

        let is_disconnected = cause.kind() == CauseKind::Disconnected;
        (is_disconnected && is_harmless && has_second_try).then_some(Self::Disconnected)
    }

    /// Returns the request for its next try.
    pub(crate) fn prepare<S>(self, now: Instant, ended: EndedTry<S>) -> Entry<S> {
        let mut entry = ended.retry_elsewhere();
        match self {
            // It has had its second try at this server, also if a redirect has led it here.
            Self::Disconnected => entry.redirects = 0,
            // It has waited for the new primary beyond its timeout.
            Self::ReplacedPrimary => {
                entry.request.deadline = now.saturating_add(entry.reply_timeout);
                entry.timeout = Some(entry.request.deadline);
            }
            Self::EarlierHolders(tokens) => entry.request.replace_keys_of(&tokens),
        }
        entry
    }
}
