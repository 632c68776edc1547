//! Finds out what the error of a request means.

use std::error::Error;
use std::io;

use redlock_driver::{Cause, CauseKind, io_cause};
use tonic::{Code, ConnectError, Status};

/// Why a call has no usable reply. Whether it may have been executed is known only to its
/// [`Tries`](super::Tries).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CallError {
    pub(crate) cause: Cause,
    /// Whether it is useless to make the call again.
    pub(crate) is_final: bool,
}

/// The error of one request to one member.
#[derive(Clone)]
pub(super) struct TryError {
    cause: Cause,
    effect: Effect,
}

/// What a request has done that ended with an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Effect {
    /// Nothing. The cluster refuses the request, so another member would refuse it too.
    Refused,
    /// Nothing. Another member may execute it.
    None,
    /// Unknown, and it is useless to send the request again.
    UnknownAndFinal,
    /// Unknown.
    Unknown,
}

impl CallError {
    /// Makes an error after which the call is not made again.
    pub(crate) const fn permanent(cause: Cause) -> Self {
        Self {
            cause,
            is_final: true,
        }
    }

    /// Makes an error after which the same call may succeed.
    pub(crate) const fn transient(cause: Cause) -> Self {
        Self {
            cause,
            is_final: false,
        }
    }

    pub(crate) fn timeout() -> Self {
        Self::transient(Cause::new(CauseKind::Timeout))
    }

    /// Whether the call has run out of time, and no other cause is known.
    pub(crate) fn is_silence(&self) -> bool {
        *self == Self::timeout()
    }

    /// Whether the text of the server contains these words.
    pub(crate) fn says(&self, words: &str) -> bool {
        has_words(&self.cause, words)
    }

    /// Whether the token of the request is not valid any more.
    pub(crate) fn is_about_token(&self) -> bool {
        ABOUT_TOKEN.iter().any(|words| self.says(words))
    }
}

impl TryError {
    const fn new(cause: Cause, effect: Effect) -> Self {
        Self { cause, effect }
    }

    /// Makes the error of a request that has not left this process.
    pub(super) const fn not_sent(cause: Cause) -> Self {
        Self::new(cause, Effect::None)
    }

    /// Makes the error of a request that is sent to no member.
    pub(super) const fn refused(cause: Cause) -> Self {
        Self::new(cause, Effect::Refused)
    }

    /// Makes the error of a request whose reply cannot be used.
    pub(super) const fn unknown(cause: Cause) -> Self {
        Self::new(cause, Effect::Unknown)
    }

    pub(super) fn into_cause(self) -> Cause {
        self.cause
    }

    /// Whether the text of the server contains these words.
    pub(super) fn says(&self, words: &str) -> bool {
        has_words(&self.cause, words)
    }

    /// Whether the member refuses requests because it is behind.
    pub(super) fn is_overload(&self) -> bool {
        self.says("too many requests")
    }

    /// Whether the member has replied this error.
    pub(super) fn is_reply(&self) -> bool {
        self.cause.kind() == CauseKind::Server
    }

    /// Whether the member cannot be reached, or takes no requests.
    pub(super) fn is_about_member(&self) -> bool {
        self.effect == Effect::None || !self.is_reply()
    }

    /// Whether it is useless to ask another member.
    pub(super) const fn is_final(&self) -> bool {
        matches!(self.effect, Effect::Refused | Effect::UnknownAndFinal)
    }

    /// Whether this one request may have been executed.
    pub(super) const fn may_be_executed(&self) -> bool {
        matches!(self.effect, Effect::Unknown | Effect::UnknownAndFinal)
    }
}

impl From<TryError> for CallError {
    fn from(error: TryError) -> Self {
        Self {
            is_final: error.is_final(),
            cause: error.cause,
        }
    }
}

impl From<Status> for TryError {
    /// Classifies an error by where it has happened: in connecting, on the connection, or in etcd.
    fn from(status: Status) -> Self {
        if let Some(error) = connect_error(&status) {
            return Self::new(connect_cause(error), Effect::None);
        }

        // A status that etcd has replied has no source.
        if let Some(error) = status.source() {
            let cause = Cause::with_detail(CauseKind::Disconnected, innermost(error).to_string());
            return Self::new(cause, Effect::Unknown);
        }

        let cause = Cause::with_detail(CauseKind::Server, status.message());
        Self::new(cause, effect_of_reply(&status))
    }
}

fn has_words(cause: &Cause, words: &str) -> bool {
    cause.detail().is_some_and(|detail| detail.contains(words))
}

/// Returns why an attempt to connect has failed.
pub(super) fn connect_cause(error: &(dyn Error + 'static)) -> Cause {
    if let Some(cause) = innermost(error).downcast_ref().and_then(io_cause) {
        return cause;
    }

    let kind = match innermost(error).downcast_ref().map(io::Error::kind) {
        // The server was reached, but there was no agreement on TLS.
        Some(io::ErrorKind::InvalidData) => CauseKind::Rejected,
        Some(io::ErrorKind::ConnectionReset) => CauseKind::Disconnected,
        _ => CauseKind::Unreachable,
    };
    Cause::with_detail(kind, innermost(error).to_string())
}

/// Returns why a handshake has failed. The peer has accepted the connection, so it is reachable: a
/// balancer closes connections in this way while its member restarts.
pub(super) fn handshake_cause(cause: Cause) -> Cause {
    match (cause.kind(), cause.detail()) {
        (CauseKind::Unreachable, Some(detail)) => {
            Cause::with_detail(CauseKind::Disconnected, detail)
        }
        _ => cause,
    }
}

/// Returns what a request has done to which etcd has replied with this error.
fn effect_of_reply(status: &Status) -> Effect {
    let says = |texts: &[&str]| texts.iter().any(|words| status.message().contains(words));
    if says(ABOUT_MEMBER) {
        return Effect::None;
    }

    match status.code() {
        // etcd checks all of this before it changes anything.
        Code::NotFound
        | Code::AlreadyExists
        | Code::FailedPrecondition
        | Code::OutOfRange
        | Code::InvalidArgument
        | Code::PermissionDenied
        | Code::Unauthenticated
        | Code::Unimplemented => Effect::Refused,
        // etcd also replies this to the request that has filled the database, after executing it.
        Code::ResourceExhausted => Effect::UnknownAndFinal,
        // etcd's grpc-proxy passes on the text without the code. It may have sent the request more
        // than once.
        Code::Unknown if says(ABOUT_TOKEN) || says(ABOUT_REQUEST) => Effect::UnknownAndFinal,
        // After other errors, such as a timeout or a change of the leader, the request may still be
        // committed, and another member may give a reply.
        _ => Effect::Unknown,
    }
}

/// Errors of a member that cannot take the request. Their codes differ between the versions of
/// etcd.
const ABOUT_MEMBER: &[&str] = &[
    "no leader",
    "too many requests",
    "not capable",
    "not supported for learner",
];

/// Errors that a new login ends.
const ABOUT_TOKEN: &[&str] = &[
    "invalid auth token",
    "user name is empty",
    "auth store is old",
    "revision in header is old",
];

/// Errors that each member would reply again.
const ABOUT_REQUEST: &[&str] = &[
    "permission denied",
    "authentication failed",
    "lease not found",
    "lease already exists",
    "database space exceeded",
    "request is too large",
];

/// Returns the reason why there is no connection. Then the request was not sent.
fn connect_error(status: &Status) -> Option<&(dyn Error + 'static)> {
    let mut source = status.source();
    while let Some(error) = source {
        if error.is::<ConnectError>() {
            return Some(error);
        }
        source = error.source();
    }
    None
}

fn innermost<'a>(mut error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    while let Some(source) = error.source() {
        error = source;
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_etcd_say_whether_the_request_was_executed() {
        for (code, message, effect) in [
            (
                Code::NotFound,
                "etcdserver: requested lease not found",
                Effect::Refused,
            ),
            (
                Code::PermissionDenied,
                "etcdserver: permission denied",
                Effect::Refused,
            ),
            (
                Code::ResourceExhausted,
                "etcdserver: too many requests",
                Effect::None,
            ),
            (Code::Unavailable, "etcdserver: no leader", Effect::None),
            (
                Code::ResourceExhausted,
                "etcdserver: mvcc: database space exceeded",
                Effect::UnknownAndFinal,
            ),
            (
                Code::Unavailable,
                "etcdserver: request timed out",
                Effect::Unknown,
            ),
            (
                Code::Unavailable,
                "etcdserver: leader changed",
                Effect::Unknown,
            ),
            (Code::Unknown, "etcdserver: too many requests", Effect::None),
            (
                Code::FailedPrecondition,
                "etcdserver: not capable",
                Effect::None,
            ),
            (
                Code::Unavailable,
                "etcdserver: rpc not supported for learner",
                Effect::None,
            ),
            (
                Code::Unknown,
                "etcdserver: invalid auth token",
                Effect::UnknownAndFinal,
            ),
            (
                Code::Unknown,
                "etcdserver: mvcc: database space exceeded",
                Effect::UnknownAndFinal,
            ),
            (Code::Unknown, "anything else", Effect::Unknown),
        ] {
            let error = TryError::from(Status::new(code, message));
            assert_eq!(
                (error.effect, error.cause.kind()),
                (effect, CauseKind::Server),
                "{message}"
            );
        }
    }

    #[test]
    fn broken_connection_leaves_the_effect_unknown() {
        let mut status = Status::new(Code::Unavailable, "broken pipe");
        status.set_source(std::sync::Arc::new(io::Error::from(
            io::ErrorKind::BrokenPipe,
        )));
        let error = TryError::from(status);
        assert_eq!(
            (error.effect, error.cause.kind()),
            (Effect::Unknown, CauseKind::Disconnected)
        );
    }

    #[test]
    fn request_without_a_connection_was_not_sent() {
        let refused = io::Error::from(io::ErrorKind::ConnectionRefused);
        let error = TryError::from(Status::from_error(ConnectError(refused.into()).into()));
        assert_eq!(
            (error.effect, error.cause.kind()),
            (Effect::None, CauseKind::Unreachable)
        );
    }
}
