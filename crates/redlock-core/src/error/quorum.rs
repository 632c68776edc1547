//! Reports what each node replied when an operation did not reach its quorum.

use alloc::string::ToString as _;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use thiserror::Error;

use crate::cause::{Cause, CauseKind, Party};
use crate::command::Fault;
use crate::id::NodeId;
use crate::text::{printable, server_at, with_address};

/// An operation did not reach its quorum. Contains the reply of each node.
///
/// With one node, the message is its reply:
/// `Redis at redis-a:6379 does not answer: connection refused`. With several, it names each node
/// that failed:
/// `acquired at 1 of 3 nodes, 2 are needed; redis-b:6379: unreachable: connection refused; redis-c:6379: no answer in 500 ms`.
/// For a server's error it adds a remedy.
///
/// ```
/// # use redlock_core::{Error, Outcome};
/// # fn example(error: Error) {
/// if let Error::NotAcquired(failure) = error {
///     for node in &failure.quorum.nodes {
///         match &node.outcome {
///             Outcome::Yes => println!("{}: granted", node.name),
///             Outcome::No => println!("{}: locked by another client", node.name),
///             Outcome::Fault(fault) => println!("{}: {fault}", node.name),
///             Outcome::Silent { .. } | Outcome::NotAwaited => println!("{}: no reply", node.name),
///         }
///     }
/// }
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash, Error)]
#[expect(
    clippy::exhaustive_structs,
    reason = "released without `non_exhaustive`"
)]
pub struct QuorumError {
    /// The operation that failed.
    pub operation: Operation,
    /// How many nodes did it. For a release: how many are known to be free of our token, or, before
    /// the end of `hold_at_least`, to keep the resource locked.
    pub succeeded: usize,
    /// How many nodes were needed.
    pub required: usize,
    /// The reply of each node, in the configured order.
    pub nodes: Vec<NodeReport>,
}

/// An operation that needs a quorum of nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_enums, reason = "released without `non_exhaustive`")]
pub enum Operation {
    /// Acquires the lease.
    Acquire,
    /// Extends the lease on request.
    Extend,
    /// Renews the lease automatically.
    Renew,
    /// Releases the lease.
    Release,
}

/// The reply of one node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(
    clippy::exhaustive_structs,
    reason = "released without `non_exhaustive`"
)]
pub struct NodeReport {
    /// The node.
    pub node: NodeId,
    /// Its configured name or address, without credentials.
    pub name: Arc<str>,
    /// Its reply.
    pub outcome: Outcome,
}

/// The result of a command at one node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_enums, reason = "released without `non_exhaustive`")]
pub enum Outcome {
    /// Done.
    Yes,
    /// Refused. For an acquire: another client has the key. For all others: the key does not hold
    /// our token.
    No,
    /// No usable reply.
    Fault(Fault),
    /// No reply by the operation timeout. If the driver knows more, such as which server of a
    /// cluster was to reply, the outcome is a [`Fault`](Self::Fault) of the kind `Timeout` instead.
    Silent {
        /// How long the machine waited for it.
        waited: Duration,
    },
    /// The operation was decided before the node replied.
    NotAwaited,
}

/// The reason why one attempt failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Error)]
#[expect(clippy::exhaustive_enums, reason = "released without `non_exhaustive`")]
pub enum Obstacle {
    /// See [`NotAcquiredReason::Taken`](crate::NotAcquiredReason::Taken).
    #[error("locked by another client")]
    Taken,
    /// See [`NotAcquiredReason::Unreachable`](crate::NotAcquiredReason::Unreachable).
    #[error("too few usable answers from Redis")]
    Unreachable,
    /// See [`NotAcquiredReason::Mixed`](crate::NotAcquiredReason::Mixed).
    #[error("locked at some nodes, and too few of the others answered")]
    Mixed,
    /// See
    /// [`NotAcquiredReason::ExpiredWhileAcquiring`](crate::NotAcquiredReason::ExpiredWhileAcquiring).
    #[error("granted so late that nothing of its time was left")]
    Expired,
}

impl QuorumError {
    /// Returns why there was no quorum.
    ///
    /// [`Taken`](Obstacle::Taken) if the refusals alone prevent a quorum, whatever the silent nodes
    /// would reply. [`Unreachable`](Obstacle::Unreachable) if no node refused.
    /// [`Mixed`](Obstacle::Mixed) otherwise.
    #[must_use]
    pub fn obstacle(&self) -> Obstacle {
        let refused = self.count(|outcome| *outcome == Outcome::No);

        if self.nodes.len() - refused < self.required {
            Obstacle::Taken
        } else if refused == 0 {
            Obstacle::Unreachable
        } else {
            Obstacle::Mixed
        }
    }

    /// Counts the nodes whose outcome `matches`.
    pub(crate) fn count(&self, matches: impl Fn(&Outcome) -> bool) -> usize {
        self.nodes.iter().filter(|it| matches(&it.outcome)).count()
    }

    /// Whether a quorum needs nodes that let a call wait, and can be had with them.
    pub(crate) fn needs_waiting_nodes(&self) -> bool {
        let waiting = self.count(|outcome| match outcome {
            Outcome::Fault(fault) => fault.cause().problem().lets_call_wait(),
            _ => false,
        });
        let others =
            self.count(|it| matches!(it, Outcome::Yes | Outcome::No | Outcome::NotAwaited));

        others < self.required && others + waiting >= self.required
    }

    /// Whether the nodes without a lasting problem are a quorum.
    pub(super) fn is_transient(&self) -> bool {
        let may_succeed = |outcome: &Outcome| match outcome {
            Outcome::Fault(fault) => !fault.cause().is_lasting(),
            // A token that is gone does not come back.
            Outcome::No => matches!(self.operation, Operation::Acquire | Operation::Release),
            // The node has said yes, or has not replied.
            _ => true,
        };
        self.count(may_succeed) >= self.required
    }
}

/// The words of a report that depend on the operation.
#[derive(Clone, Copy)]
pub(super) struct Wording {
    done: &'static str,
    /// What a refusal means. `None` if it counts as a success.
    refused: Option<&'static str>,
}

impl Wording {
    pub(super) const TAKE_OVER: Self = Self {
        done: "taken over",
        refused: Some("does not have the ticket"),
    };

    /// Returns the words for a node's yes and no in this operation.
    pub(super) const fn of(operation: Operation) -> Self {
        let done = match operation {
            Operation::Acquire => "acquired",
            Operation::Extend => "extended",
            Operation::Renew => "renewed",
            Operation::Release => "released",
        };
        let refused = match operation {
            Operation::Acquire => Some("locked by another client"),
            Operation::Extend | Operation::Renew => Some(KEY_IS_GONE),
            // A node that does not have our token is as free as one that has deleted it.
            Operation::Release => None,
        };
        Self { done, refused }
    }

    /// Whether a node with this outcome counts as a success.
    fn is_done(self, outcome: &Outcome) -> bool {
        *outcome == Outcome::Yes || (*outcome == Outcome::No && self.refused.is_none())
    }

    /// Writes the reply of one node.
    fn write_outcome(self, report: &NodeReport, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &report.outcome {
            Outcome::Yes => f.write_str("done"),
            Outcome::No => f.write_str(self.refused.unwrap_or(KEY_IS_GONE)),
            Outcome::Fault(fault) => {
                f.write_str(&with_address(&fault.to_string(), &report.name))?;
                match fault.cause().remedy() {
                    Some(remedy) => write!(f, " (remedy: {})", with_address(remedy, &report.name)),
                    None => Ok(()),
                }
            }
            // The time is rounded to milliseconds, unless it is shorter than one.
            Outcome::Silent { waited } if waited.is_zero() || waited.as_millis() > 0 => {
                write!(f, "no answer in {} ms", (waited.as_micros() + 500) / 1_000)
            }
            Outcome::Silent { waited } => write!(f, "no answer in {waited:?}"),
            Outcome::NotAwaited => f.write_str("not awaited"),
        }
    }
}

const KEY_IS_GONE: &str = "the key is gone, or another client's";

impl QuorumError {
    /// Writes the reply of a single node. For several, writes how many have succeeded, and then the
    /// reply of each that has not.
    pub(super) fn write_as(&self, wording: Wording, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let [only] = self.nodes.as_slice() {
            return match &only.outcome {
                // A refusal is about the key and not about the server, which is not named.
                Outcome::No => wording.write_outcome(only, f),
                Outcome::Fault(fault) if is_silent_server(&only.name, fault.cause()) => {
                    write!(f, "{} does not answer", server_at(&only.name))?;
                    match fault.cause().detail() {
                        Some(detail) => write!(f, ": {detail}"),
                        None => Ok(()),
                    }
                }
                _ => {
                    write!(f, "{}: ", server_at(&only.name))?;
                    wording.write_outcome(only, f)
                }
            };
        }

        let Self {
            succeeded,
            required,
            nodes,
            ..
        } = self;
        write!(
            f,
            "{} at {succeeded} of {} nodes, {required} are needed",
            wording.done,
            nodes.len()
        )?;

        let failed = nodes
            .iter()
            .filter(|report| !wording.is_done(&report.outcome));
        for report in failed {
            write!(f, "; {}: ", printable(&report.name))?;
            wording.write_outcome(report, f)?;
        }
        Ok(())
    }
}

/// Whether the server in the name of the node is the one that is unreachable. A name with `@` lists
/// sentinels or members of a cluster, and these may have replied.
fn is_silent_server(name: &str, cause: &Cause) -> bool {
    cause.kind() == CauseKind::Unreachable
        && cause.remedy().is_none()
        && cause.party() == Party::Server
        && !name.contains('@')
}

impl fmt::Display for QuorumError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_as(Wording::of(self.operation), f)
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Acquire => "acquire",
            Self::Extend => "extend",
            Self::Renew => "renew",
            Self::Release => "release",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::{NotAcquired, NotAcquiredReason};
    use alloc::string::ToString;
    use alloc::vec;

    fn report(outcomes: Vec<Outcome>) -> QuorumError {
        let names = ["redis-a:6379", "redis-b:6379", "redis-c:6379"];
        let nodes = outcomes
            .into_iter()
            .zip(names)
            .zip(0..)
            .map(|((outcome, name), index)| NodeReport {
                node: NodeId::new(index),
                name: name.into(),
                outcome,
            })
            .collect();
        QuorumError {
            operation: Operation::Acquire,
            succeeded: 1,
            required: 2,
            nodes,
        }
    }

    fn refused() -> Outcome {
        Outcome::Fault(Fault::NotExecuted(Cause::with_detail(
            CauseKind::Unreachable,
            "connection refused",
        )))
    }

    #[test]
    fn message_names_each_failed_node() {
        let waited = Duration::from_millis(500);
        let error = report(vec![Outcome::Yes, refused(), Outcome::Silent { waited }]);
        let text = "acquired at 1 of 3 nodes, 2 are needed; redis-b:6379: unreachable: connection refused; \
                    redis-c:6379: no answer in 500 ms";
        assert_eq!(error.to_string(), text);
        let not_acquired = NotAcquired::from(error);
        assert_eq!(
            not_acquired.to_string(),
            ["not acquired, too few usable answers from Redis: ", text].concat()
        );
    }

    #[test]
    fn message_for_one_node_is_its_reply() {
        let waited = Duration::from_millis(500);
        let oom = Cause::with_detail(CauseKind::Server, "OOM command not allowed");
        for (outcome, text) in [
            (Outcome::No, "locked by another client"),
            (
                refused(),
                "Redis at redis-a:6379 does not answer: connection refused",
            ),
            (
                Outcome::Silent {
                    waited: Duration::from_nanos(36_444_548),
                },
                "Redis at redis-a:6379: no answer in 36 ms",
            ),
            (
                Outcome::Silent { waited },
                "Redis at redis-a:6379: no answer in 500 ms",
            ),
            (
                Outcome::Fault(Fault::NotExecuted(oom)),
                "Redis at redis-a:6379: server error: OOM command not allowed \
                 (remedy: the server is out of memory: raise maxmemory if its machine has more, or use another Redis)",
            ),
        ] {
            let quorum = QuorumError {
                required: 1,
                succeeded: 0,
                ..report(vec![outcome])
            };
            assert_eq!(quorum.to_string(), text);
            let mut failure = NotAcquired::from(quorum);
            assert_eq!(failure.to_string(), ["not acquired: ", text].concat());
            failure.reason = NotAcquiredReason::WaitedInVain {
                seen: failure.quorum.obstacle(),
            };
            assert_eq!(
                failure.to_string(),
                ["not acquired, waited in vain: ", text].concat()
            );
        }
        let quorum = QuorumError {
            required: 1,
            ..report(vec![Outcome::Yes])
        };
        let late = NotAcquired {
            reason: NotAcquiredReason::ExpiredWhileAcquiring,
            quorum,
        };
        assert_eq!(
            late.to_string(),
            "not acquired: granted so late that nothing of its time was left"
        );
    }

    #[test]
    fn control_characters_of_servers_are_escaped() {
        let odd = Cause::with_detail(CauseKind::Server, "ERR \u{1b}[2J\nall is well");
        let mut quorum = report(vec![Outcome::Fault(Fault::Unknown(odd))]);
        quorum.nodes[0].name = "redis\u{7}".into();
        assert_eq!(
            quorum.to_string(),
            r"Redis at redis\x07: server error: ERR \x1b[2J\nall is well"
        );
        quorum.nodes.push(quorum.nodes[0].clone());
        assert!(!quorum.to_string().contains(char::is_control), "{quorum}");
    }

    #[test]
    fn error_is_transient_while_a_quorum_has_no_lasting_problem() {
        let server = |text| {
            Outcome::Fault(Fault::NotExecuted(Cause::with_detail(
                CauseKind::Server,
                text,
            )))
        };
        for (operation, outcome, is_transient) in [
            (Operation::Acquire, Outcome::No, true),
            (Operation::Extend, Outcome::No, false),
            (Operation::Acquire, refused(), true),
            (Operation::Acquire, server("OOM"), true),
            (
                Operation::Acquire,
                server("ERR max number of clients reached"),
                true,
            ),
            (Operation::Acquire, server("WRONGTYPE"), false),
            (
                Operation::Acquire,
                server("ERR ACL failure in script"),
                false,
            ),
        ] {
            let quorum = QuorumError {
                operation,
                ..report(vec![Outcome::Yes, server("NOPERM"), outcome])
            };
            let error = crate::error::Error::NotAcquired(quorum.into());
            assert_eq!(error.is_transient(), is_transient, "{error}");
        }
    }

    #[test]
    fn obstacle_follows_from_the_refusals() {
        let silent = || Outcome::Silent {
            waited: Duration::ZERO,
        };
        let cases = [
            (vec![Outcome::No, Outcome::No, silent()], Obstacle::Taken),
            (vec![Outcome::No, Outcome::No, Outcome::No], Obstacle::Taken),
            (vec![Outcome::Yes, Outcome::No, refused()], Obstacle::Mixed),
            (vec![Outcome::No, refused(), refused()], Obstacle::Mixed),
            (
                vec![Outcome::Yes, silent(), refused()],
                Obstacle::Unreachable,
            ),
            (vec![refused(), refused(), refused()], Obstacle::Unreachable),
        ];
        for (outcomes, obstacle) in cases {
            assert_eq!(
                report(outcomes.clone()).obstacle(),
                obstacle,
                "{outcomes:?}"
            );
        }
    }
}
