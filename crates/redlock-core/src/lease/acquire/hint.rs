//! Shortens the pause between two attempts when a key may have gone.
//!
//! A *hint* says that the key at one node may have gone. A *split vote* is an attempt that some
//! nodes have granted, but fewer than a quorum.

use core::time::Duration;

use crate::id::NodeId;
use crate::lease::nodes::{NodeState, Tally, VoteState};
use crate::lease::phase::{Attempt, MIN_PAUSE, Pause, Stage};
use crate::lease::{LeaseMachine, Patience};
use crate::random::random_up_to;
use crate::time::Instant;

/// The longest time for which hints are ignored after a first split vote. It is long compared with
/// the time between contenders that were woken by the same release, and short compared with a
/// pause.
const HINT_HOLDOFF: Duration = Duration::from_millis(8);

/// Hints that a key may have gone, which shorten the wait for a lease. They are optional.
impl LeaseMachine {
    /// Tells the machine that the key of `node` may have gone: released or expired.
    ///
    /// A hint proves nothing. It may be lost, late, wrong or repeated, and a node need not send
    /// any. It can only cut short the pause after a failed attempt. That happens when a quorum of
    /// nodes may be free: nodes that said yes to that attempt, and nodes with a hint since. Then
    /// another attempt starts at once. Outside a pause, a hint changes nothing.
    ///
    /// - A hinted attempt does not count as one of [`Patience::Attempts`] and does not move
    ///   the schedule. The next attempt comes when it would have come without hints, and ends a
    ///   hinted one that is undecided. With less than 1 ms to go until then, no hinted attempt
    ///   starts.
    /// - Each set of hints allows one attempt: after it has failed, new hints are needed, and a
    ///   node counts once. So `n` hints cause at most `n` attempts. After an attempt without any
    ///   votes, a whole quorum must be hinted at.
    /// - If a late yes completes the quorum, the hints so far are forgotten, and their nodes are
    ///   [`watched`](Self::watched) again.
    /// - After a split vote, which is an attempt with votes but without a quorum, hints are ignored
    ///   for a random time: up to 8 ms, up to twice as long after each further split vote in a
    ///   hinted attempt, and never more than half of the pause. All contenders delete their keys at
    ///   the same moment, and each sees that as a hint. Without the random delay they would all
    ///   retry together and split the vote again. The first delay is short, because a vote may also
    ///   be the late effect of a release, and then there is nothing to wait for.
    /// - After an attempt that reached a quorum, but too late or with different fencing numbers,
    ///   hints change nothing: no contender was in the way.
    pub fn handle_hint(&mut self, now: Instant, node: NodeId) {
        self.input(now, |machine| machine.apply_hint(node, Instant::EPOCH));
    }

    /// Does what [`handle_hint`](Self::handle_hint) does, but on a single node and with
    /// [`Patience::Until`], the next scheduled attempt waits for the hinted one. For
    /// `redlock-driver`, and not part of the API.
    ///
    /// One node cannot split a vote, so a new attempt has no better chance than the one in flight.
    /// And on etcd an acquire deletes the caller's place in the line, so a caller that gave up a
    /// granted attempt would lose its turn.
    #[doc(hidden)]
    pub fn handle_hint_with_full_timeout(&mut self, now: Instant, node: NodeId) {
        let end = match self.phase.acquiring().map(|it| it.patience) {
            Some(Patience::Until(end)) if self.spec.quorum() == 1 => end,
            // An end in the past gives the hinted attempt no extra time, as in `handle_hint`.
            _ => Instant::EPOCH,
        };
        self.input(now, |machine| machine.apply_hint(node, end));
    }

    /// Returns the nodes at which to watch the key: those that refused the last attempt, because
    /// another client has the key, and that have no hint since. Returns none outside a pause, or if
    /// hints cannot shorten the pause.
    ///
    /// Each pause follows an attempt of its own, so [`token`](Self::token) tells one pause from
    /// another.
    pub fn watched(&self) -> impl Iterator<Item = NodeId> + '_ {
        let useful = self.pause().is_some()
            && self.taken_nodes().count() + self.possibly_free() >= self.spec.quorum();
        self.taken_nodes().filter(move |_| useful)
    }
}

impl LeaseMachine {
    /// Records a hint, and starts an attempt if a quorum may be free and the next scheduled attempt
    /// is at least [`MIN_PAUSE`] away. The hinted attempt may last until that one is due, or until
    /// `end` if that is later.
    fn apply_hint(&mut self, node: NodeId, end: Instant) {
        let Some(pause) = self.pause() else { return };
        if self.now < self.ignore_hints_until(pause) {
            return;
        }

        // Each node counts once.
        match self.nodes.get_mut(node.index()) {
            Some(node) if !node.hinted => node.hinted = true,
            Some(_) | None => return,
        }

        let in_time = pause.retry_at.saturating_since(self.now) >= MIN_PAUSE;
        if in_time && self.possibly_free() >= self.spec.quorum() {
            self.begin_attempt(Attempt::Hinted {
                retry_at: pause.retry_at,
                end: end.max(pause.retry_at),
                split_votes: pause.split_votes,
            });
        }
    }

    /// Returns the current pause, if there is one and hints can shorten it.
    fn pause(&self) -> Option<Pause> {
        let Stage::Pausing(pause) = self.phase.acquiring()?.stage else {
            return None;
        };
        (Tally::of(&self.nodes).yes < self.spec.quorum()).then_some(pause)
    }

    /// Returns until when hints are ignored in this pause.
    ///
    /// After a split vote, all contenders get their hints at the same moment. A random delay, whose
    /// limit doubles with each split vote, keeps them from colliding again.
    fn ignore_hints_until(&self, pause: Pause) -> Instant {
        if Tally::of(&self.nodes).yes == 0 {
            // No node said yes, so the vote was not split. Hints count from the start of the pause.
            return pause.since;
        }

        let half = pause.retry_at.saturating_since(pause.since) / 2;
        let doubled = 1_u32
            .checked_shl(pause.split_votes.into())
            .unwrap_or(u32::MAX);
        let longest = HINT_HOLDOFF.saturating_mul(doubled).min(half);

        // The seed differs from attempt to attempt, but each call in the same pause gives the same
        // result.
        let seed = self.seed ^ u64::from(self.attempt).rotate_left(48);
        pause.since.saturating_add(random_up_to(longest, seed))
    }

    /// Counts the nodes that may be free: they said yes, so our key is being deleted there, or have
    /// a hint.
    fn possibly_free(&self) -> usize {
        let free = |node: &&NodeState| node.vote.is_yes() || node.hinted;
        self.nodes.iter().filter(free).count()
    }

    /// Returns the nodes that refused because another client has the key, and have no hint since.
    fn taken_nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        let taken = |node: &NodeState| matches!(node.vote, VoteState::No) && !node.hinted;
        let nodes = self.nodes.iter().zip(0_u8..);
        nodes
            .filter(move |(node, _)| taken(node))
            .map(|(_, number)| NodeId::new(number))
    }

    /// Lets the nodes be watched again if a late yes has completed a quorum that may be free. Only
    /// a hint starts an attempt, and a node that has one is not watched, so otherwise none would
    /// come.
    pub(super) fn forget_sufficient_hints(&mut self) {
        if self.possibly_free() >= self.spec.quorum() {
            self.forget_hints();
        }
    }

    pub(in crate::lease) fn forget_hints(&mut self) {
        self.nodes.iter_mut().for_each(|node| node.hinted = false);
    }
}

#[cfg(test)]
mod tests {
    use alloc::sync::Arc;
    use alloc::vec::Vec;
    use core::assert_matches;
    use core::time::Duration;

    use super::*;
    use crate::command::{Command, Reply};
    use crate::config::Config;
    use crate::id::CommandId;
    use crate::lease::Output;
    use crate::lease::phase::Phase;
    use crate::spec::LeaseSpec;
    use crate::token::Token;

    const LATER: Instant = Instant::from_epoch(Duration::from_millis(20));

    fn drain(machine: &mut LeaseMachine) {
        while !matches!(machine.poll_output(), Output::Wait(_)) {}
    }

    /// Returns a machine in the pause after an attempt that every node refused.
    fn pausing(nodes: u64) -> LeaseMachine {
        let names: Vec<Arc<str>> = (0..nodes)
            .map(|node| alloc::format!("n{node}").into())
            .collect();
        let spec = LeaseSpec::new("lock", names, Config::default()).unwrap();
        let mut machine = LeaseMachine::new(spec, Token::from_bytes([7; Token::LEN]), 1);
        machine
            .acquire(Instant::EPOCH, Patience::Attempts(2))
            .unwrap();
        drain(&mut machine);
        for id in 0..nodes {
            machine.handle_reply(Instant::EPOCH, CommandId::new(id), Ok(Reply::Nil));
        }
        drain(&mut machine);
        machine
    }

    #[test]
    fn hints_from_a_quorum_start_an_attempt_on_255_nodes() {
        let mut machine = pausing(255);
        let before = machine.token();
        for node in (0..127).chain(0..127) {
            machine.handle_hint(LATER, NodeId::new(node));
        }
        assert_eq!(
            (machine.token(), machine.watched().count()),
            (before, 128),
            "one is missing"
        );
        machine.handle_hint(LATER, NodeId::new(254));
        assert_eq!(machine.token(), before.for_attempt(1));
        assert_eq!(machine.watched().count(), 0);
    }

    #[test]
    fn node_is_watched_again_if_its_hint_came_before_a_late_yes() {
        for (late, watched) in [(Reply::Ok, [0, 1]), (Reply::Nil, [0, 2])] {
            let spec =
                LeaseSpec::new("lock", ["a", "b", "c"].map(Into::into), Config::default()).unwrap();
            let mut machine = LeaseMachine::new(spec, Token::from_bytes([7; Token::LEN]), 1);
            machine
                .acquire(Instant::EPOCH, Patience::Attempts(2))
                .unwrap();
            drain(&mut machine);
            (0..2).for_each(|id| {
                machine.handle_reply(Instant::EPOCH, CommandId::new(id), Ok(Reply::Nil));
            });
            drain(&mut machine);
            machine.handle_hint(LATER, NodeId::new(1));
            machine.handle_reply(LATER, CommandId::new(2), Ok(late));
            assert!(
                machine.watched().eq(watched.map(NodeId::new)),
                "{machine:?}"
            );
        }
    }

    /// In each attempt one node says yes and the others no. All nodes send a hint each millisecond.
    #[test]
    fn split_votes_cause_few_hinted_attempts() {
        let mut machine = pausing(3);
        let retry_at = machine.next_timeout().map(|(at, _)| at).unwrap();
        let mut attempts = 0;
        for millis in 1..retry_at.since_epoch().as_millis() as u64 {
            let now = Instant::from_epoch(Duration::from_millis(millis));
            (0..3).for_each(|node| machine.handle_hint(now, NodeId::new(node)));
            while let Output::Send(Command {
                id, node, intent, ..
            }) = machine.poll_output()
            {
                if intent.acquires() {
                    attempts += u32::from(node == NodeId::new(0));
                    let vote = if node == NodeId::new(0) {
                        Reply::Ok
                    } else {
                        Reply::Nil
                    };
                    machine.handle_reply(now, id, Ok(vote));
                }
            }
            drain(&mut machine);
        }
        // The delays double until they reach half of the remaining pause.
        assert!((5..=20).contains(&attempts), "{attempts}");
    }

    #[test]
    fn attempt_with_a_full_timeout_outlasts_the_pause_but_not_the_patience() {
        let at = |millis| Instant::from_epoch(Duration::from_millis(millis));
        for (patience, deadline) in [(60_000, 690), (400, 400)] {
            let spec = LeaseSpec::new("lock", ["a".into()], Config::default()).unwrap();
            let mut machine = LeaseMachine::new(spec, Token::from_bytes([7; Token::LEN]), 1);
            machine
                .acquire(Instant::EPOCH, Patience::Until(at(patience)))
                .unwrap();
            drain(&mut machine);
            machine.handle_reply(Instant::EPOCH, CommandId::new(0), Ok(Reply::Nil));
            drain(&mut machine);
            machine.handle_hint_with_full_timeout(at(190), NodeId::new(0));
            let Output::Send(command) = machine.poll_output() else {
                panic!("{machine:?}")
            };
            assert_eq!(command.deadline, at(deadline));
            machine.handle_reply(at(350), command.id, Ok(Reply::Ok));
            assert_matches!(machine.phase, Phase::Held(_), "{machine:?}");
        }
    }

    #[test]
    fn hints_are_forgotten_when_the_request_ends() {
        let mut hinted = pausing(3);
        let mut unhinted = pausing(3);
        hinted.handle_hint(LATER, NodeId::new(1));
        assert_ne!(hinted, unhinted);
        hinted.abandon(LATER);
        unhinted.abandon(LATER);
        assert_eq!(hinted, unhinted);
    }

    #[test]
    fn nodes_are_watched_until_they_have_a_hint() {
        let mut machine = pausing(3);
        let watched =
            |machine: &LeaseMachine| machine.watched().map(NodeId::index).collect::<Vec<_>>();
        // The attempt had failed before the third node replied. Its reply counts all the same.
        assert_eq!(watched(&machine), [0, 1, 2]);
        machine.handle_hint(LATER, NodeId::new(1));
        assert_eq!(watched(&machine), [0, 2]);
        machine.handle_hint(LATER, NodeId::new(0));
        assert_eq!(watched(&machine), []);
    }
}
