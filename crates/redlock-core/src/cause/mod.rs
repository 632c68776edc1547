//! Says why a node has failed. Code decides by the fields of a cause, and its text is only
//! displayed.

mod place;
mod problem;
mod remedy;

use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

pub use self::place::{ConnectStep, Party};
pub use self::problem::Problem;
use crate::text::printable;

/// The reason for a [`Fault`](crate::Fault). It never contains a token or a credential.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Cause {
    kind: CauseKind,
    party: Party,
    step: Option<ConnectStep>,
    problem: Problem,
    is_timeout: bool,
    detail: Option<Arc<str>>,
}

/// The kinds of [`Cause`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum CauseKind {
    /// No connection: no server listens, the host is unknown, or the network is unreachable.
    Unreachable,
    /// The server was reached but did not accept the connection: wrong password, wrong user, a TLS
    /// failure, or an unsupported protocol.
    Rejected,
    /// The connection broke before the reply came.
    Disconnected,
    /// No reply came by the deadline.
    Timeout,
    /// The server replied with an error. The detail starts with the error code.
    Server,
    /// The command cannot have such a reply.
    UnexpectedReply,
    /// This client has more calls than the node can take, so the command was not sent.
    Overloaded,
    /// The client closed the connection.
    Closed,
    /// The node may have forgotten leases that it granted, and gives no votes for a while: see
    /// [`ConfigBuilder::restart_guard`](crate::ConfigBuilder::restart_guard). Nothing was sent.
    Quarantined,
    /// The server refuses scripts and has no command that compares and deletes, so a lease could
    /// not be released. It was not acquired. The detail is the server's error.
    NoScripts,
    /// The node has granted the key or its extension, but that cannot count towards the majority.
    /// The detail says why.
    NotCounted,
    /// No replica has confirmed the command in time, or fewer than
    /// [`ConfigBuilder::replicas`](crate::ConfigBuilder::replicas) asks for, or the server cannot
    /// tell. The detail says which.
    NotReplicated,
    /// The connection was idle or silent, and turned out to be dead. An attempt to acquire that
    /// fails for this reason is repeated once, within its own time.
    Stale,
    /// The server is evicting keys, perhaps that of another holder, so it grants nothing: see
    /// [`ConfigBuilder::allow_eviction`](crate::ConfigBuilder::allow_eviction).
    Evicting,
}

impl Cause {
    /// Creates a cause without detail.
    #[must_use]
    pub const fn new(kind: CauseKind) -> Self {
        let is_timeout = matches!(kind, CauseKind::Timeout);
        Self {
            kind,
            party: Party::Server,
            step: None,
            problem: Problem::Other,
            is_timeout,
            detail: None,
        }
    }

    /// Creates a cause with a text that says more, and makes the text [`printable`]. It must not
    /// contain credentials.
    ///
    /// Pass the error of a server or a library as it is, because known errors are recognised here.
    #[must_use]
    pub fn with_detail(kind: CauseKind, detail: impl Into<Arc<str>>) -> Self {
        let detail = detail.into();
        Self::described(kind, &detail).with_problem(Problem::of(&detail))
    }

    /// Returns the kind.
    #[must_use]
    pub const fn kind(&self) -> CauseKind {
        self.kind
    }

    /// Returns who has failed.
    #[must_use]
    pub const fn party(&self) -> Party {
        self.party
    }

    /// Returns the step of connecting that has failed or was late, if that is known.
    #[must_use]
    pub const fn step(&self) -> Option<ConnectStep> {
        self.step
    }

    /// Whether a reply or a step of connecting was late. That is also true if a node is
    /// [`Unreachable`](CauseKind::Unreachable) because of its silence.
    #[must_use]
    pub const fn is_timeout(&self) -> bool {
        self.is_timeout
    }

    /// Returns the detail, if there is one. Its wording may change with any version.
    #[must_use]
    pub fn detail(&self) -> Option<&str> {
        self.detail.as_deref()
    }

    /// Returns the code of a server's error (`READONLY`, `OOM`, `ERR`, ...).
    #[must_use]
    pub fn code(&self) -> Option<&str> {
        match self.kind {
            CauseKind::Server | CauseKind::NoScripts => self.detail()?.split(' ').next(),
            _ => None,
        }
    }
}

/// For our own crates, and not part of the API.
#[doc(hidden)]
#[expect(
    clippy::must_use_candidate,
    clippy::return_self_not_must_use,
    reason = "not part of the API"
)]
impl Cause {
    /// Creates a cause with a text of our own, which is only displayed.
    pub fn described(kind: CauseKind, text: impl AsRef<str>) -> Self {
        Self::new(kind).restated(kind, text)
    }

    /// Joins the causes of all servers that were asked. The fields are those of the most specific
    /// one.
    pub fn join(party: Party, failures: &[(Arc<str>, Self)]) -> Self {
        let mut all: Vec<_> = failures
            .iter()
            .map(|(name, it)| it.clone().at(party, name))
            .collect();
        all.dedup();

        // A kind stands for the whole group only if every server has failed in that way.
        let all_are = |kind| all.iter().all(|cause| cause.kind == kind);
        let kind = if all_are(CauseKind::Rejected) {
            CauseKind::Rejected
        } else if all_are(CauseKind::Server) {
            CauseKind::Server
        } else {
            CauseKind::Unreachable
        };

        // The more specific a problem is, the earlier it sorts.
        let most_specific = match all.iter().min_by_key(|cause| cause.problem) {
            Some(cause) => cause.clone(),
            None => Self::new(kind),
        };

        let text = all.iter().map(Self::brief).collect::<Vec<_>>().join("; ");
        Self {
            is_timeout: all.iter().any(Self::is_timeout),
            ..most_specific.restated(kind, text)
        }
    }

    /// Returns what exactly has failed.
    pub const fn problem(&self) -> Problem {
        self.problem
    }

    /// Returns the detail, or without one the words for the kind.
    pub fn brief(&self) -> String {
        self.detail().map_or_else(|| self.to_string(), String::from)
    }

    /// Replaces the kind and the detail, and keeps the other fields.
    pub fn restated(&self, kind: CauseKind, text: impl AsRef<str>) -> Self {
        Self {
            kind,
            detail: Some(printable(text.as_ref()).into()),
            ..*self
        }
    }

    /// Appends a text, which is only displayed. It begins with its separator.
    pub fn and(self, text: impl AsRef<str>) -> Self {
        self.restated(self.kind, self.brief() + text.as_ref())
    }

    /// Sets the problem, and keeps the text.
    pub fn with_problem(self, problem: Problem) -> Self {
        let party = if problem <= Problem::LAST_LOCAL {
            Party::Client
        } else {
            self.party
        };
        Self {
            problem,
            party,
            is_timeout: self.is_timeout || problem.is_timeout(),
            ..self
        }
    }

    /// Sets the step, and keeps the text.
    pub fn with_step(self, step: Option<ConnectStep>) -> Self {
        Self { step, ..self }
    }

    /// Names the step that is late, if that is known.
    pub fn waiting_for(self, step: Option<ConnectStep>) -> Self {
        let text = match step {
            None => "".into(),
            // Windows takes 2 s to refuse a connection, which is longer than most timeouts.
            Some(step @ ConnectStep::Tcp) => {
                format!(": waiting for {step} (the server may not be running)")
            }
            Some(step) => format!(": waiting for {step}"),
        };
        self.with_step(step).and(text)
    }

    /// Names the server that has failed, unless the cause has its party already.
    pub fn at(self, party: Party, address: &str) -> Self {
        let role = match (self.party, party) {
            (Party::Server, Party::Sentinel) => "sentinel",
            (Party::Server, Party::Primary) => "the sentinels name the primary",
            (Party::Server, Party::Member) => "member",
            (Party::Server, Party::Shard) => "shard",
            // Either the cause names its party already, or the new party has no role to name.
            _ => return self,
        };

        let text = match self.code() {
            // The detail of a server's error begins with its code.
            Some(_) => format!("{} ({role} {address})", self.brief()),
            // A timeout without a detail has nothing to add to its kind.
            None if self == Self::new(CauseKind::Timeout) => format!("{role} {address}"),
            None => format!("{role} {address}: {}", self.brief()),
        };

        Self {
            party,
            ..self.restated(self.kind, text)
        }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            CauseKind::Unreachable => "unreachable",
            CauseKind::Rejected => "connection rejected",
            CauseKind::Disconnected => "connection lost",
            CauseKind::Timeout => "no answer in time",
            CauseKind::Server => "server error",
            CauseKind::UnexpectedReply => "unexpected reply",
            CauseKind::Overloaded => {
                "too many unanswered commands: this client has more calls than the server can take"
            }
            CauseKind::Closed => "connection closed",
            CauseKind::NotCounted => "granted, but not counted",
            CauseKind::Quarantined => match self.problem() {
                Problem::RecentEviction | Problem::LostReplica => "leases are paused",
                _ => "restart guard",
            },
            CauseKind::NotReplicated => "not confirmed by replicas",
            CauseKind::Evicting => "the server is evicting keys",
            CauseKind::Stale => "connection lost while it was idle",
            CauseKind::NoScripts => {
                "the server does not allow scripts, without which a lease can be neither extended nor given back"
            }
        };

        match &self.detail {
            Some(detail) => write!(f, "{kind}: {detail}"),
            None => f.write_str(kind),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_pause_after_a_start_names_the_restart_guard() {
        let text = |problem: Problem| problem.cause().to_string();

        assert!(text(Problem::Starting).starts_with("restart guard: "));
        assert!(text(Problem::RecentEviction).starts_with("leases are paused: "));
        assert!(text(Problem::LostReplica).starts_with("leases are paused: "));
    }

    #[test]
    fn text_of_a_cause_is_its_kind_and_detail() {
        let kinds = [
            (CauseKind::Unreachable, "unreachable"),
            (CauseKind::Rejected, "connection rejected"),
            (CauseKind::Disconnected, "connection lost"),
            (CauseKind::Timeout, "no answer in time"),
            (CauseKind::Server, "server error"),
            (CauseKind::UnexpectedReply, "unexpected reply"),
            (
                CauseKind::Overloaded,
                "too many unanswered commands: this client has more calls than the server can take",
            ),
            (CauseKind::Closed, "connection closed"),
            (CauseKind::Quarantined, "restart guard"),
            (
                CauseKind::NoScripts,
                "the server does not allow scripts, without which a lease can be neither extended nor given back",
            ),
        ];
        for (kind, words) in kinds {
            assert_eq!(Cause::new(kind).to_string(), words);
            assert_eq!(
                Cause::with_detail(kind, "why").to_string(),
                [words, ": why"].concat()
            );
        }
    }

    #[test]
    fn party_changes_neither_kind_nor_code_nor_remedy() {
        let busy = Cause::with_detail(CauseKind::Server, "BUSY Redis is busy");
        let joined = Cause::join(
            Party::Member,
            &["a:1", "b:1"].map(|name| (name.into(), busy.clone())),
        );
        for (cause, party) in [
            (busy.clone().at(Party::Primary, "a:1"), Party::Primary),
            (joined, Party::Member),
        ] {
            assert_eq!(
                (cause.kind(), cause.code(), cause.party()),
                (CauseKind::Server, Some("BUSY"), party)
            );
            assert_eq!(cause.remedy(), busy.remedy());
            assert_eq!(cause.clone().at(Party::Shard, "c:1"), cause);
        }
    }

    #[test]
    fn joined_cause_has_the_most_specific_problem_and_any_timeout() {
        let refused = Cause::with_detail(CauseKind::Unreachable, "connection refused");
        let causes = [
            refused,
            Problem::NoConnection.cause(),
            Cause::with_detail(CauseKind::Rejected, "WRONGPASS"),
        ];
        let joined = Cause::join(Party::Sentinel, &causes.map(|cause| ("a:1".into(), cause)));
        assert_eq!(
            (joined.kind(), joined.problem()),
            (CauseKind::Unreachable, Problem::WrongPassword)
        );
        assert!(joined.is_timeout());
    }

    #[test]
    fn local_problem_blames_no_server() {
        let local = Problem::NoCredentials.cause();
        assert_eq!(local.party(), Party::Client);
        assert_eq!(
            Cause::join(
                Party::Member,
                &["a:1", "b:1"].map(|name| (name.into(), local.clone()))
            ),
            local
        );
    }

    #[test]
    fn own_text_and_names_are_not_classified() {
        let cause = Cause::described(CauseKind::Unreachable, "NOAUTH")
            .and(" Try again")
            .at(Party::Shard, "UnknownCA:1");
        assert_eq!(
            (cause.problem(), cause.is_timeout()),
            (Problem::Other, false)
        );
    }

    #[test]
    fn cause_takes_three_words() {
        // It is part of the result of each request.
        assert!(size_of::<Cause>() <= 24);
    }
}
