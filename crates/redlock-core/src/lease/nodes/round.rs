//! A round sends the same command to all nodes in parallel and is decided by a quorum of replies.

use alloc::vec::Vec;
use core::time::Duration;

use super::node_state::NodeState;
use super::vote_state::VoteState;
use crate::cause::Cause;
use crate::command::Fault;
use crate::config::Ttl;
use crate::error::{NodeReport, Operation, Outcome, QuorumError};
use crate::id::{CommandId, NodeId};
use crate::quorum;
use crate::spec::LeaseSpec;
use crate::time::Instant;
use crate::token::FencingToken;

/// The current round, or the last one.
///
/// Only one round can be undecided at a time, so the machine keeps a single value. The replies are
/// in each node's [`NodeState`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Round {
    pub(crate) operation: Operation,
    /// The `now` of the input that sent the commands. Validity counts from here.
    pub(crate) started: Instant,
    pub(crate) deadline: Instant,
    /// Whether the round is still to be decided.
    pub(crate) live: bool,
    /// Set while the machine takes in a reply of a node.
    pub(crate) is_reading: bool,
    /// At most one for each command of the round.
    ack_waits: Vec<AckWait>,
}

/// A command that its node has executed, and whose reply has had to wait for a replica.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct AckWait {
    id: CommandId,
    cause: Cause,
}

/// The decision of a round, by the replies so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RoundResult {
    /// More replies are needed.
    Pending,
    /// A quorum said yes. With fencing, it gave the same number.
    Won,
    /// A quorum has become impossible.
    Failed,
    /// A quorum said yes, but cannot give the same fencing number any more.
    Disagreed,
}

/// Counts the nodes that said yes, and those without a reply.
#[derive(Clone, Copy)]
pub(crate) struct Tally {
    pub(crate) yes: usize,
    pub(crate) pending: usize,
}

impl Tally {
    pub(crate) fn of(nodes: &[NodeState]) -> Self {
        let mut tally = Self { yes: 0, pending: 0 };
        for node in nodes {
            tally.yes += usize::from(node.vote.is_yes());
            tally.pending += usize::from(matches!(node.vote, VoteState::Pending(_)));
        }
        tally
    }
}

impl Round {
    pub(crate) const fn new() -> Self {
        Self {
            operation: Operation::Acquire,
            started: Instant::EPOCH,
            deadline: Instant::EPOCH,
            live: false,
            is_reading: false,
            ack_waits: Vec::new(),
        }
    }

    /// Starts a round. The caller sends the commands and sets the vote of each node to pending.
    pub(crate) fn begin(&mut self, operation: Operation, started: Instant, deadline: Instant) {
        *self = Self {
            operation,
            started,
            deadline,
            live: true,
            is_reading: false,
            ack_waits: Vec::new(),
        };
    }

    /// Notes that the reply to this command is a yes that waits for a replica.
    pub(crate) fn await_ack(&mut self, id: CommandId, cause: Cause) {
        if !self.is_unacknowledged(id) {
            self.ack_waits.push(AckWait { id, cause });
        }
    }

    /// Returns whether any reply has been unacknowledged, even if it has come since.
    #[inline]
    pub(crate) const fn has_unacknowledged(&self) -> bool {
        !self.ack_waits.is_empty()
    }

    #[inline]
    pub(crate) fn is_unacknowledged(&self, id: CommandId) -> bool {
        self.ack_wait_cause(id).is_some()
    }

    #[inline]
    fn ack_wait_cause(&self, id: CommandId) -> Option<&Cause> {
        let ack_wait = self.ack_waits.iter().find(|it| it.id == id)?;
        Some(&ack_wait.cause)
    }

    /// Returns whether replies are unacknowledged with which a quorum would have said yes.
    pub(crate) fn awaits_replicas(&self, nodes: &[NodeState]) -> bool {
        let is_unacknowledged = |node: &&NodeState| matches!(node.vote, VoteState::Pending(id) if self.is_unacknowledged(id));
        let unacknowledged = nodes.iter().filter(is_unacknowledged).count();

        unacknowledged > 0 && Tally::of(nodes).yes + unacknowledged >= quorum(nodes.len())
    }

    /// Returns whether missing replies are still waited for.
    ///
    /// A driver that is late reads the replies of all nodes after the deadline, one by one. So a
    /// reply does not end the wait for the others: the timeout does, which is due already.
    pub(crate) fn awaits_replies(&self, now: Instant) -> bool {
        now < self.deadline || self.is_reading
    }

    /// Decides as soon as the outcome is certain, or the missing replies are not waited for.
    pub(crate) fn verdict(&self, nodes: &[NodeState], now: Instant) -> RoundResult {
        let required = quorum(nodes.len());
        let Tally { yes, pending } = Tally::of(nodes);
        let pending = if self.awaits_replies(now) { pending } else { 0 };
        if yes < required {
            return if yes + pending < required {
                RoundResult::Failed
            } else {
                RoundResult::Pending
            };
        }

        // With fencing, the nodes of the quorum must also have given the same number.
        let agreeing = common_number(nodes).map_or(yes, |(_, agreeing)| agreeing);
        if agreeing >= required {
            RoundResult::Won
        } else if agreeing + pending < required {
            RoundResult::Disagreed
        } else {
            RoundResult::Pending
        }
    }

    /// Reports the reply of each node. A node without one was silent if the deadline has passed;
    /// otherwise its reply was not needed. Each yes counts as a success.
    pub(crate) fn report(
        &self,
        spec: &LeaseSpec,
        nodes: &[NodeState],
        now: Instant,
    ) -> QuorumError {
        let succeeded = Tally::of(nodes).yes;
        let waited: Duration = self.deadline.saturating_since(self.started);
        let outcome = |vote: &VoteState| match vote {
            VoteState::Pending(_) if now < self.deadline => Outcome::NotAwaited,
            VoteState::Pending(id) => match self.ack_wait_cause(*id) {
                Some(cause) => Outcome::Fault(Fault::Unknown(cause.clone())),
                None => Outcome::Silent { waited },
            },
            VoteState::Yes(_) | VoteState::Fenced(_) => Outcome::Yes,
            VoteState::No => Outcome::No,
            VoteState::Fault(fault) => Outcome::Fault((**fault).clone()),
        };
        let nodes = (nodes.iter().zip(spec.nodes().iter()).zip(0_u8..))
            .map(|((node, name), index)| NodeReport {
                node: NodeId::new(index),
                name: name.clone(),
                outcome: outcome(&node.vote),
            })
            .collect();

        QuorumError {
            operation: self.operation,
            succeeded,
            required: spec.quorum(),
            nodes,
        }
    }
}

/// Returns the fencing number that most nodes gave, and how many of them gave it. `None` without
/// fencing.
pub(crate) fn common_number(nodes: &[NodeState]) -> Option<(FencingToken, usize)> {
    let numbers = || nodes.iter().filter_map(|node| node.vote.number());
    let count = |number: FencingToken| numbers().filter(|other| *other == number).count();
    numbers()
        .map(|number| (number, count(number)))
        .max_by_key(|(_, count)| *count)
}

/// Returns the longest ttl that a quorum of nodes guarantees: the quorum-th largest of theirs.
pub(crate) fn quorum_ttl<'a>(
    votes: impl ExactSizeIterator<Item = &'a VoteState> + Clone,
) -> Option<Ttl> {
    let granted = || {
        votes.clone().filter_map(|vote| match vote {
            VoteState::Yes(ttl) => Some(*ttl),
            VoteState::Pending(_) | VoteState::Fenced(_) | VoteState::No | VoteState::Fault(_) => {
                None
            }
        })
    };
    let required = quorum(votes.len());
    granted()
        .filter(|ttl| granted().filter(|other| other >= ttl).count() >= required)
        .max()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::CommandId;
    use alloc::vec::Vec;

    fn round(votes: &[Option<VoteState>]) -> (Round, Vec<NodeState>) {
        let mut round = Round::new();
        round.begin(
            Operation::Acquire,
            Instant::EPOCH,
            Instant::from_epoch(Duration::from_secs(1)),
        );
        let node = |(vote, number): (&Option<VoteState>, u64)| {
            let mut node = NodeState::new();
            node.on_acquire_sent(CommandId::new(number));
            if let Some(vote) = vote {
                node.set_vote(CommandId::new(number), vote.clone());
            }
            node
        };
        (round, votes.iter().zip(0..).map(node).collect())
    }

    fn ttl(millis: u64) -> Ttl {
        Ttl::from_millis(millis).unwrap()
    }

    /// Compares every possible set of replies of up to seven nodes with the definition.
    #[test]
    fn verdict_comes_as_soon_as_it_is_certain() {
        for nodes in [1_u32, 3, 5, 7] {
            for code in 0..3_u32.pow(nodes) {
                let votes: Vec<Option<VoteState>> = (0..nodes)
                    .map(|node| match code / 3_u32.pow(node) % 3 {
                        0 => None,
                        1 => Some(VoteState::Yes(ttl(1))),
                        _ => Some(VoteState::No),
                    })
                    .collect();
                let required = nodes as usize / 2 + 1;
                let yes = votes
                    .iter()
                    .filter(|vote| matches!(vote, Some(VoteState::Yes(_))))
                    .count();
                let no = votes
                    .iter()
                    .filter(|vote| matches!(vote, Some(VoteState::No)))
                    .count();
                let expected = if yes >= required {
                    RoundResult::Won
                } else if nodes as usize - no < required {
                    RoundResult::Failed
                } else {
                    RoundResult::Pending
                };
                let (round, nodes) = round(&votes);
                assert_eq!(round.verdict(&nodes, Instant::EPOCH), expected, "{votes:?}");
                assert_ne!(round.verdict(&nodes, round.deadline), RoundResult::Pending);
            }
        }
    }

    /// Compares every possible set of replies with all that may still follow. A reply is a number
    /// from 1 to 3, a refusal or missing.
    #[test]
    fn fenced_round_is_won_by_a_majority_with_one_number() {
        for nodes in [1_u32, 3, 5] {
            let required = nodes as usize / 2 + 1;
            for code in 0..5_u32.pow(nodes) {
                let replies: Vec<u32> = (0..nodes).map(|node| code / 5_u32.pow(node) % 5).collect();
                let count = |reply: u32| replies.iter().filter(|other| **other == reply).count();
                let refused = count(4);
                let missing = count(0);
                let most = (1..4).map(count).max().unwrap_or_default();
                let yes = nodes as usize - refused - missing;
                let expected = match () {
                    () if most >= required => RoundResult::Won,
                    () if yes + missing < required => RoundResult::Failed,
                    () if most + missing >= required || yes < required => RoundResult::Pending,
                    () => RoundResult::Disagreed,
                };
                let votes: Vec<Option<VoteState>> = replies
                    .iter()
                    .map(|reply| match reply {
                        0 => None,
                        4 => Some(VoteState::No),
                        number => FencingToken::new(u64::from(*number)).map(VoteState::Fenced),
                    })
                    .collect();
                let (round, nodes) = round(&votes);
                assert_eq!(
                    round.verdict(&nodes, Instant::EPOCH),
                    expected,
                    "{replies:?}"
                );
                let last = round.verdict(&nodes, round.deadline);
                assert_ne!(last, RoundResult::Pending);
                assert_eq!(
                    last == RoundResult::Won,
                    expected == RoundResult::Won,
                    "{replies:?}"
                );
                if last == RoundResult::Won {
                    let number = common_number(&nodes).map(|(number, _)| number.get());
                    assert!(
                        number.is_some_and(|number| count(number as u32) >= required),
                        "{replies:?}"
                    );
                }
            }
        }
    }

    #[test]
    fn repeated_and_foreign_replies_do_not_count() {
        let (round, mut nodes) = round(&[Some(VoteState::Yes(ttl(1))), None, None]);
        for node in &mut nodes {
            node.set_vote(CommandId::new(0), VoteState::Yes(ttl(1)));
            node.set_vote(CommandId::new(99), VoteState::Yes(ttl(1)));
        }
        assert_eq!(round.verdict(&nodes, Instant::EPOCH), RoundResult::Pending);
    }

    #[test]
    fn quorum_ttl_is_the_longest_that_a_quorum_guarantees() {
        let (_, nodes) = round(&[
            Some(VoteState::Yes(ttl(10))),
            Some(VoteState::Yes(ttl(30))),
            Some(VoteState::Yes(ttl(20))),
            Some(VoteState::Yes(ttl(5))),
            None,
        ]);
        let votes = nodes.iter().map(|node| &node.vote);
        assert_eq!(quorum_ttl(votes), Some(ttl(10)));
    }
}
