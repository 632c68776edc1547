//! Tells the first failure with a cause from its repetitions, so that the log does not grow with
//! the length of an outage.

use redlock_core::{Cause, CauseKind, Problem};

/// Remembers the failures that the log has. `S` says what has failed, for an owner that forgets
/// failures one by one.
#[derive(Debug, Default)]
pub(crate) struct LoggedFailures<S = ()>(Vec<(CauseClass, S)>);

/// What makes two causes the same. Their texts do not serve for that, because they contain times.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CauseClass {
    /// The connection broke, or there is none. One restart causes both.
    NoConnection,
    /// A reply or a step of connecting was late. A frozen server causes both in turn.
    NoReply,
    /// The node does not have the key that is to be renewed.
    KeyGone,
    /// The server replied with this error code.
    Error(Box<str>, Problem),
    Other(CauseKind, Problem),
}

impl<S: PartialEq> LoggedFailures<S> {
    /// Adds a failure that is about to be logged. Returns whether its class is new, whatever the
    /// subjects of the earlier failures are.
    pub(crate) fn insert(&mut self, class: CauseClass, subject: S) -> bool {
        let is_new = self.0.iter().all(|(logged, _)| *logged != class);

        let failure = (class, subject);
        self.0.retain(|logged| *logged != failure);
        if self.0.len() == MAX_FAILURES {
            self.0.remove(0);
        }
        self.0.push(failure);

        is_new
    }

    /// Forgets the failures that are over, so that the next outage is logged like the first.
    pub(crate) fn forget(&mut self, mut is_over: impl FnMut(&CauseClass, &S) -> bool) {
        self.0.retain(|(class, subject)| !is_over(class, subject));
    }

    #[inline]
    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}

impl CauseClass {
    pub(crate) fn of(cause: &Cause) -> Self {
        let kind = cause.kind();
        let problem = cause.problem();
        if let Some(code) = cause.code() {
            return Self::Error(code.into(), problem);
        }

        let is_of_connection = matches!(
            kind,
            CauseKind::Unreachable
                | CauseKind::Disconnected
                | CauseKind::Stale
                | CauseKind::Timeout
        );
        // Any other problem says why the connection has failed, such as an expired certificate.
        let says_only_how = matches!(
            problem,
            Problem::Refused
                | Problem::Reset
                | Problem::HandshakeEof
                | Problem::NoConnection
                | Problem::StillConnecting
                | Problem::NoReply
                | Problem::Other
        );

        if !is_of_connection || !says_only_how {
            Self::Other(kind, problem)
        } else if cause.is_timeout() {
            Self::NoReply
        } else {
            Self::NoConnection
        }
    }
}

/// Bounds the memory if a server replies with ever new error codes.
const MAX_FAILURES: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn class_is_new_until_it_is_forgotten_for_all_subjects() {
        let mut logged = LoggedFailures::default();
        assert!(logged.insert(CauseClass::NoReply, "a"));
        assert!(logged.insert(CauseClass::NoConnection, "a"));
        assert!(!logged.insert(CauseClass::NoReply, "b"));

        logged.forget(|_, subject| *subject == "a");
        assert!(!logged.insert(CauseClass::NoReply, "a"));
        assert!(logged.insert(CauseClass::NoConnection, "a"));

        logged.clear();
        assert!(logged.insert(CauseClass::NoReply, "b"));
    }

    #[test]
    fn new_error_codes_take_bounded_memory() {
        let mut logged = LoggedFailures::default();
        for number in 0..1_000 {
            let class = CauseClass::Error(format!("E{number}").into(), Problem::Other);
            assert!(logged.insert(class, ()));
        }
        assert_eq!(logged.0.len(), MAX_FAILURES);
    }

    #[test]
    fn failed_connections_are_the_same_unless_a_problem_says_why() {
        let class = |problem: Problem| CauseClass::of(&problem.cause());

        for problem in [Problem::Refused, Problem::Reset, Problem::HandshakeEof] {
            assert_eq!(class(problem), CauseClass::NoConnection);
        }
        for problem in [
            Problem::NoConnection,
            Problem::StillConnecting,
            Problem::NoReply,
        ] {
            assert_eq!(class(problem), CauseClass::NoReply);
        }
        for problem in [Problem::UnknownHost, Problem::ExpiredCertificate] {
            assert_eq!(
                class(problem),
                CauseClass::Other(CauseKind::Unreachable, problem)
            );
        }
    }
}
