//! Exit codes, and the errors that lead to them.

use std::io;
use std::process::ExitCode;

use redlock_tokio::{ConfigError, Error, NotAcquired, NotAcquiredReason, Obstacle, Outcome};

use crate::output::stderr::note;

/// An exit code. Each kind of failure has its own. Codes that have a meaning in shells or in
/// `sysexits.h` keep it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Code(u8);

impl Code {
    /// Success.
    pub(crate) const OK: Self = Self(0);
    /// `check` found a problem that weakens the guarantees of a lease.
    pub(crate) const WARNINGS: Self = Self(1);
    /// `release` or `fence` has changed nothing, or `queue` has not found its queue or item.
    pub(crate) const UNCHANGED: Self = Self(1);
    /// `check` found a problem that breaks them.
    pub(crate) const ERRORS: Self = Self(2);
    /// An option or an environment variable is wrong. Nothing was sent to Redis, and the command
    /// was not run.
    pub(crate) const USAGE: Self = Self(64);
    /// Too few nodes replied.
    pub(crate) const UNREACHABLE: Self = Self(69);
    /// A call to the operating system failed.
    pub(crate) const INTERNAL: Self = Self(70);
    /// Another client holds the resource. The command was not run.
    pub(crate) const TAKEN: Self = Self(75);
    /// The lease was lost before the command had ended, or that of a ticket has ended.
    pub(crate) const LOST: Self = Self(76);
    /// The command was found, but cannot be executed.
    pub(crate) const NOT_EXECUTABLE: Self = Self(126);
    /// The command was not found.
    pub(crate) const NOT_FOUND: Self = Self(127);

    /// Returns the code of a command that ended by itself.
    pub(crate) fn from_status(status: i32) -> Self {
        // An exit status has 8 bits.
        Self(u8::try_from(status & 0xff).unwrap_or(u8::MAX))
    }

    /// Returns 128 + N, the code that shells use for a command killed by signal N.
    pub(crate) fn from_signal(signal: i32) -> Self {
        Self(u8::try_from(128 + signal).unwrap_or(u8::MAX))
    }

    pub(crate) const fn get(self) -> u8 {
        self.0
    }
}

impl From<Code> for ExitCode {
    fn from(code: Code) -> Self {
        Self::from(code.0)
    }
}

/// An error that ends the program: the exit code, and the message for standard error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) code: Code,
    pub(crate) message: String,
}

impl Failure {
    pub(crate) fn new(code: Code, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
        }
    }

    /// Creates the error for a wrong option or environment variable. The message says what to write
    /// instead.
    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self::new(Code::USAGE, message)
    }

    /// Prints the message to standard error, and returns the exit code.
    pub(crate) fn report(self) -> Code {
        note(&self.message);
        self.code
    }

    /// Creates the error for a failed call to the operating system.
    pub(crate) fn internal(what: &str, error: impl std::fmt::Display) -> Self {
        Self::new(Code::INTERNAL, format!("{what}: {error}"))
    }

    /// Creates the error for a system call that has failed before the command was executed.
    pub(crate) fn not_started(error: io::Error) -> Self {
        let message = format!("the command could not be started: {error}");
        Self::new(Code::NOT_EXECUTABLE, message)
    }

    /// Creates the error for a system call that has failed while the command runs.
    pub(crate) fn cannot_wait(error: io::Error) -> Self {
        Self::internal("cannot wait for the command", error)
    }
}

impl From<ConfigError> for Failure {
    /// Rewords an invalid setting of the library in terms of the options of this program.
    fn from(error: ConfigError) -> Self {
        Self::usage(match &error {
            ConfigError::TooShort { field, value, min } => {
                format!(
                    "{} {value:?} is too short: make it at least {min:?}",
                    option_name(field)
                )
            }
            ConfigError::TooLong { field, value, max } => {
                format!(
                    "{} {value:?} is too long: make it at most {max:?}",
                    option_name(field)
                )
            }
            ConfigError::Empty { field } => format!("{} is empty: name a key", option_name(field)),
            ConfigError::NodeCount { given } => format!(
                "{given} nodes are given: name one logical Redis, or an odd number of \
                 independent primaries from 3 to 255"
            ),
            ConfigError::FencingKeyIsResource { key } => {
                format!("--fence {key} is the resource itself: name another key for the counter")
            }
            // Among the nodes of this program, only etcd has this limit.
            ConfigError::ReplicasUnsupported { .. } => {
                "--replicas is for Redis: etcd always waits for a majority of its members"
                    .to_owned()
            }
            ConfigError::ResourcesCrossSlot { first, second } => format!(
                "on a cluster the resources of one lease must share a slot, and {first:?} and \
                 {second:?} do not: give all names the same {{tag}}"
            ),
            ConfigError::InvalidLabel { .. } => format!("--label or REDLOCK_LABEL: {error}"),
            other => other.to_string(),
        })
    }
}

impl From<Error> for Failure {
    /// Chooses the exit code and the message for an error of the library.
    fn from(error: Error) -> Self {
        match error {
            Error::Config(error) => error.into(),
            Error::NotAcquired(not_acquired) => {
                Self::new(not_acquired_code(&not_acquired), not_acquired.to_string())
            }
            Error::LockLost(lost) => Self::new(Code::LOST, lost.to_string()),
            // Among the nodes of this program, only etcd has this limit.
            Error::FencingUnsupported(_) => Self::usage(
                "--fence-by-clock is for Redis: the tokens of etcd have no counter that could be \
                 deleted",
            ),
            other => Self::new(Code::INTERNAL, other.to_string()),
        }
    }
}

/// Returns the exit code for a lease that was not acquired: `TAKEN` if another client holds the
/// resource, `UNREACHABLE` if too few nodes replied.
///
/// Nodes whose reply was not awaited count as reachable, because the other replies had decided the
/// result by then.
pub(crate) fn not_acquired_code(failure: &NotAcquired) -> Code {
    if failure.is_taken() || failure.reason == NotAcquiredReason::SplitVote {
        return Code::TAKEN;
    }
    // The nodes were so slow that the ttl was over before the lease could be used.
    if failure.reason == NotAcquiredReason::ExpiredWhileAcquiring {
        return Code::UNREACHABLE;
    }

    // Refusals and failures may be mixed. A node refuses if it has the key of another client.
    // That client is the cause only if enough nodes were reachable for a quorum.
    let quorum = &failure.quorum;
    let failed = |outcome: &Outcome| matches!(outcome, Outcome::Fault(_) | Outcome::Silent { .. });
    let reachable = quorum
        .nodes
        .iter()
        .filter(|report| !failed(&report.outcome))
        .count();
    let refused = quorum.obstacle() != Obstacle::Unreachable;

    if refused && reachable >= quorum.required {
        Code::TAKEN
    } else {
        Code::UNREACHABLE
    }
}

/// Returns the command line option for a setting of the library.
fn option_name(field: &str) -> &str {
    match field {
        "ttl" => "--ttl",
        "auto_renew" => "--renew",
        "hold_at_least" => "--at-least",
        "operation_timeout" => "--timeout",
        "retry_delay" => "--retry-delay",
        "max_hold" => "--max-hold",
        "restart_guard" => "--restart-guard",
        "resource" => "--resource",
        "fencing key" => "--fence",
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use redlock_tokio::{Cause, CauseKind, Fault, NodeId, NodeReport, Operation, QuorumError};
    use std::time::Duration;

    use super::*;

    fn not_acquired(outcomes: &[Outcome]) -> NotAcquired {
        let nodes = (0..)
            .zip(outcomes)
            .map(|(index, outcome)| NodeReport {
                node: NodeId::new(index),
                name: "redis".into(),
                outcome: outcome.clone(),
            })
            .collect();
        QuorumError {
            operation: Operation::Acquire,
            succeeded: 0,
            required: 2,
            nodes,
        }
        .into()
    }

    #[test]
    fn taken_needs_a_refusal_and_a_quorum_of_reachable_nodes() {
        let down = || Outcome::Fault(Fault::NotExecuted(Cause::new(CauseKind::Unreachable)));
        let silent = || Outcome::Silent {
            waited: Duration::from_millis(500),
        };
        let table = [
            (vec![Outcome::No, Outcome::No, down()], Code::TAKEN),
            (vec![Outcome::Yes, Outcome::No, Outcome::No], Code::TAKEN),
            (vec![Outcome::Yes, Outcome::No, down()], Code::TAKEN),
            (vec![Outcome::No, down(), Outcome::NotAwaited], Code::TAKEN),
            (vec![Outcome::No, down(), silent()], Code::UNREACHABLE),
            (vec![Outcome::Yes, down(), silent()], Code::UNREACHABLE),
            (vec![down(), down(), down()], Code::UNREACHABLE),
        ];
        for (outcomes, code) in table {
            assert_eq!(
                not_acquired_code(&not_acquired(&outcomes)),
                code,
                "{outcomes:?}"
            );
        }
    }

    #[test]
    fn codes_of_the_command_follow_the_convention_of_shells() {
        assert_eq!(Code::from_status(0).get(), 0);
        assert_eq!(Code::from_status(255).get(), 255);
        assert_eq!(Code::from_signal(15).get(), 143);
        assert_eq!(Code::from_signal(64).get(), 192);
    }

    #[test]
    fn errors_name_the_option_instead_of_the_setting() {
        let min = Duration::from_millis(4);
        let error = ConfigError::TooShort {
            field: "ttl",
            value: Duration::from_millis(2),
            min,
        };
        let failure = Failure::from(error);
        assert_eq!(
            failure,
            Failure::usage("--ttl 2ms is too short: make it at least 4ms")
        );
    }
}
