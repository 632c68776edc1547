//! Handles an attempt that a quorum has granted with different fencing numbers.
//!
//! It is either repeated, or settled in a second step. That step takes the largest number of the
//! quorum, and raises the counter of each node that gave less, provided that the node still has our
//! key. `docs/internals/algorithm.md` has the proof.

use super::proposer::LARGEST_PROPOSAL;
use crate::cause::{Cause, CauseKind};
use crate::command::{Fault, Kind, Vote};
use crate::id::{CommandId, NodeId};
use crate::lease::LeaseMachine;
use crate::lease::nodes::{RoundResult, Tally, VoteState};
use crate::lease::outbox::Broadcast;
use crate::lease::overrides::SecondStep;
use crate::lease::phase::MAX_REPETITIONS;
use crate::spec::CounterSharing;
use crate::time::Instant;
use crate::token::FencingToken;

/// The largest number to which a counter is raised. One node whose counter is close to the end must
/// not take the others there. Counters that a wrong clock has left at the largest proposal are far
/// below it.
const LARGEST_RAISE: u64 = LARGEST_PROPOSAL + LARGEST_PROPOSAL / 2;

impl LeaseMachine {
    /// Returns the verdict on the current attempt, and sends the commands of the second step that
    /// are due.
    pub(in crate::lease) fn judge_attempt(&mut self) -> RoundResult {
        let verdict = self.round.verdict(&self.nodes, self.now);

        // Without a proposal there is one node or no fencing, so numbers cannot differ. `Won` has a
        // quorum for one number, and `Failed` has too few votes whatever their numbers.
        if self.proposer.proposal.is_none()
            || matches!(verdict, RoundResult::Won | RoundResult::Failed)
        {
            verdict
        } else if self.takes_second_step() {
            self.raise_counters();
            self.round.verdict(&self.nodes, self.now)
        } else if self.repetition_due().is_some_and(|due| self.now >= due) {
            RoundResult::Disagreed
        } else {
            verdict
        }
    }

    /// Whether different numbers are settled in a second step. A take-over cannot be repeated: its
    /// ticket is used up.
    pub(in crate::lease) fn takes_second_step(&self) -> bool {
        self.spec.counter_sharing() == CounterSharing::Declared || self.is_taking_over()
    }

    /// Returns when to repeat an attempt whose quorum has given different numbers, although a
    /// missing reply could still complete a quorum for one number. `None` if no such repetition is
    /// planned.
    ///
    /// The reply is awaited for a third of the attempt's time, so that the repetition has the rest.
    /// Once half of the time is over, the reply is more likely to come in time than those to a
    /// repetition, and the result is `None` too.
    pub(in crate::lease) fn repetition_due(&self) -> Option<Instant> {
        // A lease that proposes no number has one node or no fencing, so numbers cannot differ.
        self.proposer.proposal?;
        let acquiring = self.phase.acquiring()?;
        // If a quorum has said yes and the round is still undecided, its numbers differ.
        let differs = self.round.live && Tally::of(&self.nodes).yes >= self.spec.quorum();

        // A second step settles different numbers within the attempt, in place of a repetition.
        let may_repeat = acquiring.repetitions < MAX_REPETITIONS && !self.takes_second_step();
        if !differs || !may_repeat {
            return None;
        }
        let started = self.round.started;
        let time = self.round.deadline.saturating_since(started);
        (self.now <= started.saturating_add(time / 2)).then(|| started.saturating_add(time / 3))
    }

    /// Returns the node at which the current attempt waits for the reply to this command of its
    /// second step.
    pub(in crate::lease) fn awaits_raise(&self, id: CommandId) -> Option<usize> {
        self.second_step()
            .filter(|step| self.round.live && step.ids.contains(&id.get()))?;
        self.nodes
            .iter()
            .position(|node| node.vote == VoteState::Pending(id))
    }

    /// Takes in the reply to a raise of the counter. A yes is a vote for the chosen number.
    pub(in crate::lease) fn on_raise_reply(&mut self, index: usize, vote: Vote) {
        let Some(number) = self.second_step().map(|step| step.number) else {
            return;
        };
        let Some(node) = self.nodes.get_mut(index) else {
            return;
        };

        node.vote = match vote {
            Vote::Yes(_) => VoteState::Fenced(number),
            Vote::No => VoteState::not_counted(
                "the key was gone before the fencing counter could be raised",
            ),
            Vote::Fault(fault) => VoteState::Fault(fault.into()),
        };
        self.decide_acquire();
    }

    fn second_step(&self) -> Option<&SecondStep> {
        self.overrides
            .as_ref()?
            .second_step
            .as_ref()
            .filter(|step| step.attempt == self.attempt)
    }

    /// Asks each node that gave less than the chosen number to raise its counter. Its vote is
    /// pending again.
    fn raise_counters(&mut self) {
        let current_step = self.second_step().cloned();
        let Some(mut step) = current_step.or_else(|| self.begin_second_step()) else {
            return;
        };

        let deadline = self.round.deadline.min(self.operation_deadline());

        // The raises are queued as fenced acquires. For the commands in `step.ids`, the driver
        // sends the script that raises the counter in their place.
        let raise = Broadcast {
            deadline,
            kind: Kind::FencedAcquire,
            ..self.broadcast()
        };
        for (node, index) in self.nodes.iter_mut().zip(0_u8..) {
            let Some(given) = node.vote.number().filter(|given| *given != step.number) else {
                continue;
            };
            // A larger number has come after the choice, or exceeds `LARGEST_RAISE`.
            node.vote = if given > step.number {
                // This counter has passed the chosen number, so the node may have given that number
                // to an earlier holder. With its vote, two leases could get the same fencing token.
                VoteState::not_counted("its fencing number is larger than the one that was chosen")
            } else if self.now < deadline {
                let to_this_node = raise.only_to(NodeId::new(index));
                VoteState::Pending(self.outbox.push_commands(to_this_node))
            } else {
                VoteState::Fault(Fault::Unknown(Cause::new(CauseKind::Timeout)).into())
            };
        }

        // Mark the commands that were just queued as raises.
        step.ids.end = self.outbox.next_id();
        self.overrides.get_or_insert_default().second_step = Some(step);
    }

    /// Starts a second step for the largest number that any node has given, without commands yet.
    /// Returns `None` until a quorum of nodes has given numbers, which need not be equal.
    fn begin_second_step(&self) -> Option<SecondStep> {
        let usable = |number: &FencingToken| number.get() <= LARGEST_RAISE;
        let numbers = || {
            self.nodes
                .iter()
                .filter_map(|node| node.vote.number())
                .filter(usable)
        };
        let number = numbers().max()?;
        if numbers().count() < self.spec.quorum() {
            return None;
        }

        let first = self.outbox.next_id();
        Some(SecondStep {
            attempt: self.attempt,
            number,
            ids: first..first,
        })
    }
}
