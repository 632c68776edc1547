//! Decides at which nodes a manager takes its place in a line. No I/O.
//!
//! Each key gives all managers the same *order* of the nodes, and its line is at the first. But a
//! turn takes two round trips to that node, so a manager puts a node last if it is slow or fails.
//!
//! A node in another region is slow for some managers only. Those near the majority then form their
//! line at a later node, and would win each race against the first in the earlier line. So a manager
//! whose node may be slow for others also takes *extra places* at the nodes that follow. It ignores
//! their positions. Once an extra place is the first, the managers behind it wait for its owner.
//!
//! Extra places are always later in the order than their owner's place. So the first of the earliest
//! line asks for the lease, and managers never wait for each other in a circle.

use std::time::Duration;

use redlock_core::quorum;

use crate::request::{QuorumTime, ReplyTime};

/// What a manager knows of one node.
#[derive(Clone, Copy, Debug)]
pub(super) enum NodeSpeed {
    /// The node has neither replied nor failed.
    Unknown,
    Replies(ReplyTime),
    /// The node is down, or goes down again and again.
    Unsteady,
}

/// The nodes in the order of one key. Each is known by its index in that order.
pub(super) struct NodeRanking {
    speeds: Vec<NodeSpeed>,
    /// `None` unless a majority replies. Without it, no node counts as slow.
    quorum_time: Option<QuorumTime>,
}

impl NodeRanking {
    pub(super) fn new(speeds: Vec<NodeSpeed>) -> Self {
        let quorum_time = QuorumTime::of(speeds.iter().map(|speed| speed.reply_time()));
        Self {
            speeds,
            quorum_time,
        }
    }

    /// Returns whether the choice depends on a first reply that may still come in time. A new
    /// manager has had its refusal from a majority, and the other replies follow as a rule at once.
    pub(super) fn awaits_first_reply(&self, waited: Duration) -> bool {
        let Some(quorum_time) = self.quorum_time else {
            return false;
        };

        let is_unknown = |node: usize| matches!(self.speeds[node], NodeSpeed::Unknown);
        let mut nodes = 0..self.speeds.len();
        let best = nodes.find(|&node| is_unknown(node) || !self.comes_last(node));

        best.is_some_and(is_unknown) && waited < quorum_time.first_reply_limit()
    }

    /// Returns the nodes in the order in which the manager tries them.
    pub(super) fn by_preference(&self) -> Vec<usize> {
        let mut nodes: Vec<_> = (0..self.speeds.len()).collect();
        nodes.sort_by_key(|&node| self.comes_last(node));
        nodes
    }

    /// Returns the other nodes, if a minority is slow or unsteady.
    pub(super) fn quick_majority(&self) -> Option<Vec<usize>> {
        let nodes = 0..self.speeds.len();
        let quick: Vec<_> = nodes.filter(|&node| !self.comes_last(node)).collect();

        let is_majority = quick.len() >= quorum(self.speeds.len());
        (is_majority && quick.len() < self.speeds.len()).then_some(quick)
    }

    /// Returns the nodes of the extra places that go with a place at `node`.
    pub(super) fn extra_nodes(&self, node: usize) -> Vec<usize> {
        // The node has become slow for this manager too. Its extra places would hold up the others
        // until its own line has moved.
        if self.comes_last(node) {
            return Vec::new();
        }

        // At most a minority is slow for a manager, so none passes over more nodes than this.
        let minority = self.speeds.len() - quorum(self.speeds.len());

        let mut extra = Vec::new();
        let mut previous = node;
        for next in (node + 1..self.speeds.len()).filter(|&next| !self.comes_last(next)) {
            if extra.len() == minority || !self.may_be_slow_elsewhere(previous) {
                break;
            }
            extra.push(next);
            previous = next;
        }
        extra
    }

    fn comes_last(&self, node: usize) -> bool {
        match (self.speeds[node], self.quorum_time) {
            (NodeSpeed::Unsteady, _) | (NodeSpeed::Unknown, Some(_)) => true,
            (NodeSpeed::Replies(time), Some(quorum_time)) => quorum_time.is_slow(time),
            (_, None) => false,
        }
    }

    fn may_be_slow_elsewhere(&self, node: usize) -> bool {
        match (self.speeds[node], self.quorum_time) {
            (NodeSpeed::Replies(time), Some(quorum)) => quorum.may_be_slow_elsewhere(time),
            _ => false,
        }
    }
}

impl NodeSpeed {
    const fn reply_time(self) -> Option<ReplyTime> {
        match self {
            Self::Replies(time) => Some(time),
            Self::Unknown | Self::Unsteady => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::NodeSpeed::{Unknown, Unsteady};
    use super::*;

    const fn replies(millis: u64) -> NodeSpeed {
        NodeSpeed::Replies(ReplyTime::settled(millis))
    }

    fn ranking<const N: usize>(millis: [u64; N]) -> NodeRanking {
        NodeRanking::new(millis.map(replies).into())
    }

    #[test]
    fn slow_and_unsteady_nodes_come_last() {
        assert_eq!(
            ranking([300, 1, 80, 14, 1]).by_preference(),
            [1, 3, 4, 0, 2]
        );
        assert_eq!(ranking([300, 300, 1]).by_preference(), [0, 1, 2]);

        let unsteady = NodeRanking::new(vec![Unsteady, replies(1), replies(1)]);
        assert_eq!(unsteady.by_preference(), [1, 2, 0]);
    }

    #[test]
    fn quick_majority_needs_a_slow_minority() {
        assert_eq!(ranking([1, 300, 2]).quick_majority(), Some(vec![0, 2]));
        assert_eq!(ranking([1, 3, 2]).quick_majority(), None);
        assert_eq!(NodeRanking::new(vec![Unsteady]).quick_majority(), None);
    }

    #[test]
    fn first_reply_is_awaited_only_for_the_best_node_and_for_a_while() {
        let awaits = |speeds: [NodeSpeed; 3], waited| {
            NodeRanking::new(speeds.into()).awaits_first_reply(Duration::from_millis(waited))
        };

        assert!(awaits([Unknown, replies(1), replies(1)], 103));
        assert!(!awaits([Unknown, replies(1), replies(1)], 104));
        assert!(!awaits([replies(1), Unknown, replies(1)], 0));
        assert!(!awaits([Unknown, Unknown, replies(1)], 0));
    }

    #[test]
    fn only_distant_managers_take_extra_places() {
        assert_eq!(ranking([1, 2, 2]).extra_nodes(0), [0; 0]);
        assert_eq!(ranking([80, 1, 1]).extra_nodes(0), [0; 0]);
        assert_eq!(ranking([80, 1, 1]).extra_nodes(1), [0; 0]);

        assert_eq!(ranking([1, 80, 80]).extra_nodes(0), [1]);
        assert_eq!(ranking([1, 1, 80, 80, 80]).extra_nodes(0), [1, 2]);
        assert_eq!(ranking([1, 900, 80, 80, 80]).extra_nodes(0), [2, 3]);
        assert_eq!(ranking([80, 80, 1]).extra_nodes(2), [0; 0]);
    }
}
