//! Watches a taken key at the nodes, to ask again as soon as it is released.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::task::{Context, Poll};

use redlock_core::{NodeId, quorum};

use super::attempt_rules::Watches;
use crate::node::Node;
use crate::request::{KeyState, KeyWatch, ManagerDigest};

/// Watches the key of one caller.
///
/// It lives from the first pause between attempts until the lease is acquired or given up. Events that come during an attempt
/// count in the next pause, and a key that has not changed need not be read again.
pub(super) struct ReleaseWatch {
    pub(super) nodes: Arc<[Node]>,
    pub(super) key: Arc<str>,
    /// `None` without `wake_on_release`.
    pub(super) trigger: Option<Trigger>,
    pub(super) watches: BTreeMap<NodeId, NodeWatch>,
    /// The key at the node of the line while the caller was behind others.
    pub(super) remembered: Option<KeyState>,
    /// The holder before the last backoff.
    pub(super) earlier_holder: Option<KeyState>,
}

impl ReleaseWatch {
    /// Returns one of these nodes at which the key may have been released, or else what their watches can tell.
    pub(super) fn poll(
        &mut self,
        nodes: &[NodeId],
        cx: &mut Context<'_>,
    ) -> Result<NodeId, Watches> {
        let (mut taken, mut unavailable) = (0, 0);
        for node in nodes {
            match self.poll_node(*node, cx) {
                (true, _) => return Ok(*node),
                (_, NodeWatch { watch: None, .. }) => unavailable += 1,
                (_, watch) => taken += usize::from(watch.is_taken),
            }
        }
        let minority = self.nodes.len() - quorum(self.nodes.len());
        Err(match (taken > minority, unavailable > minority) {
            (true, _) => Watches::Taken,
            (_, true) => Watches::Unavailable,
            _ => Watches::Open,
        })
    }

    /// Returns those of these nodes that have reported the key as free, and no change since.
    pub(super) fn free(&self, nodes: &[NodeId]) -> Vec<NodeId> {
        nodes
            .iter()
            .copied()
            .filter(|node| self.watches.get(node).is_some_and(|it| it.is_free))
            .collect()
    }

    /// Whether the last reads have shown a holder: at all nodes that were read, or at so many that no attempt can succeed.
    /// Only nodes for which `is_polled` is true count, because the reads of the others may be outdated.
    pub(super) fn was_held(&self, is_polled: impl Fn(&NodeId) -> bool) -> bool {
        let watches = || {
            self.watches
                .iter()
                .filter(|(node, it)| it.watch.is_some() && is_polled(node))
        };
        let reads = || watches().filter_map(|(_, it)| it.last_read);
        let held = reads().filter(|read| *read != KeyState::Free).count();
        held > self.nodes.len() - quorum(self.nodes.len()) || (held > 0 && held == reads().count())
    }

    /// Whether the key has no expiry at so many nodes that no attempt can succeed.
    pub(super) fn never_expires(&self) -> bool {
        let watches = self.watches.values().filter_map(|it| it.watch.as_ref());
        watches.filter(|watch| watch.never_expires()).count()
            > self.nodes.len() - quorum(self.nodes.len())
    }

    /// Ends all watches for a backoff. If the holder has stayed afterwards, its renewals are not taken for releases: each
    /// would cause another failed attempt, and a longer backoff.
    pub(super) fn pause(&mut self) {
        let reads = mem::take(&mut self.watches)
            .into_values()
            .filter_map(|it| it.last_read);
        self.earlier_holder = reads
            .chain(self.earlier_holder)
            .find(|read| *read != KeyState::Free);
    }

    /// Reads the key at the node of the line once, if there are other nodes, and ends all watches.
    pub(super) fn remember(&mut self, node: NodeId, cx: &mut Context<'_>) {
        if self.nodes.len() > 1 && self.remembered.is_none() {
            self.remembered = self.poll_node(node, cx).1.last_read;
        }
        if self.nodes.len() == 1 || self.remembered.is_some() {
            self.watches.clear();
        }
    }

    /// Whether the key may have been released at the node of the line, or that node cannot tell.
    pub(super) fn poll_line(&mut self, node: NodeId, cx: &mut Context<'_>) -> bool {
        let remembered = self.remembered;
        let (is_event, watch) = self.poll_node(node, cx);
        // If the line has moved and this node still has the same key, the holders change at the other nodes only.
        if is_event || watch.watch.is_none() || (watch.is_taken && watch.last_read == remembered) {
            return true;
        }
        // If the line has moved before the first read, that comparison is not possible. So a second node is watched.
        let second = u8::try_from((node.index() + 1) % self.nodes.len()).map_or(node, NodeId::new);
        remembered.is_none() && second != node && self.poll_node(second, cx).0
    }

    /// Returns whether the key may have been released at this node, and its watch.
    fn poll_node(&mut self, node: NodeId, cx: &mut Context<'_>) -> (bool, &NodeWatch) {
        let open = || {
            self.trigger
                .and_then(|_| self.nodes.get(node.index())?.watch(&self.key))
        };
        let watch = self
            .watches
            .entry(node)
            .or_insert_with(|| NodeWatch::new(open(), self.earlier_holder));
        (
            self.trigger.is_some_and(|trigger| watch.poll(trigger, cx)),
            watch,
        )
    }
}

/// What wakes a caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trigger {
    /// The key of a lease is free. The caller belongs to this manager.
    Release(ManagerDigest),
    /// The counter of a queue has another value. The first read counts too, so that no item is missed.
    Change,
}

/// Turns the states of a key into the event that it may have been released.
///
/// The first change of a held key is reported as a release without reading the key, which saves a round trip. If the next read
/// shows the same holder, the change was a renewal. From then on the key is read before a change is reported, so that a
/// renewal costs one read and no attempt. A change is also read first if the key was free before (another manager has taken
/// it), or if it was ours.
#[derive(Default)]
pub(super) struct NodeWatch {
    /// `None` if the node reports nothing.
    pub(super) watch: Option<Box<dyn KeyWatch>>,
    pub(super) last_read: Option<KeyState>,
    /// The key is taken, as far as the node has reported.
    pub(super) is_taken: bool,
    /// The last state shows that the key is free.
    pub(super) is_free: bool,
    /// The last state was a holder that is not known to renew.
    reports_next_change: bool,
    /// What an earlier watch of the same caller has read.
    earlier_read: Option<KeyState>,
    has_worked: bool,
}

impl NodeWatch {
    pub(super) fn new(watch: Option<Box<dyn KeyWatch>>, earlier_read: Option<KeyState>) -> Self {
        Self {
            watch,
            earlier_read,
            ..Self::default()
        }
    }

    /// Returns whether the key may have been released since the last call.
    pub(super) fn poll(&mut self, trigger: Trigger, cx: &mut Context<'_>) -> bool {
        while let Some(Poll::Ready(state)) = self.watch.as_mut().map(|watch| watch.poll_state(cx)) {
            let (reports_change, has_worked) =
                (mem::take(&mut self.reports_next_change), self.has_worked);
            let is_read = matches!(state, KeyState::Free | KeyState::Held(_));
            let is_same = is_read && self.last_read.replace(state) == Some(state);
            let is_event = match (state, trigger) {
                (KeyState::Changed, _) => reports_change,
                // A watch that has worked ends in a failover, or when a slot moves. An attempt finds the new primary.
                (KeyState::Ended, _) => self.watch.take().is_some() && has_worked,
                (_, Trigger::Change) => !is_same,
                (KeyState::Free, _) => true,
                (KeyState::Held(digest), Trigger::Release(us)) => {
                    let has_stayed = is_same || self.earlier_read == Some(state);
                    // A key of ours is left from a failed attempt and about to be deleted.
                    self.reports_next_change = !has_stayed && digest.manager() != us;
                    false
                }
            };
            (self.is_free, self.has_worked) =
                (state == KeyState::Free && trigger != Trigger::Change, true);
            self.is_taken = if is_read {
                !self.is_free
            } else {
                self.is_taken && !is_event
            };
            if is_event {
                return true;
            }
        }
        false
    }
}

#[cfg(test)]
#[path = "release_watch_tests.rs"]
mod tests;
