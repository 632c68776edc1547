//! Watches a taken key at the nodes, to ask again as soon as it is released.
//!
//! Managers that want the key wait in a *line*, which one node keeps. The line *moves* when its
//! first manager leaves it, as a rule with the lease.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::task::{Context, Poll};

use redlock_core::{NodeId, quorum};

use super::attempt_rules::Watches;
use super::node_watch::{NodeWatch, Trigger};
use crate::node::Node;
use crate::request::KeyState;

/// Watches the key of one caller.
///
/// It lives from the first pause between attempts until the lease is acquired or given up. Events
/// that come during an attempt count in the next pause, and a key that has not changed need not be
/// read again.
pub(super) struct ReleaseWatch {
    nodes: Arc<[Node]>,
    key: Arc<str>,
    /// `None` without `wake_on_release`. No watch is available then.
    trigger: Option<Trigger>,
    watches: BTreeMap<NodeId, NodeWatch>,
    /// The node of the line, and its key while the caller was behind others.
    remembered: Option<(NodeId, KeyState)>,
    /// The holder before the last backoff.
    earlier_holder: Option<KeyState>,
}

impl ReleaseWatch {
    pub(super) const fn new(nodes: Arc<[Node]>, key: Arc<str>, trigger: Option<Trigger>) -> Self {
        Self {
            nodes,
            key,
            trigger,
            watches: BTreeMap::new(),
            remembered: None,
            earlier_holder: None,
        }
    }

    pub(super) const fn key(&self) -> &Arc<str> {
        &self.key
    }

    /// Returns whether this watches the counter of a queue, and not the key of a lease.
    pub(super) fn watches_queue(&self) -> bool {
        self.trigger == Some(Trigger::Change)
    }

    /// Watches these nodes, and returns the first at which the key may have been released.
    pub(super) fn poll_release(&mut self, nodes: &[NodeId], cx: &mut Context<'_>) -> Poll<NodeId> {
        for &node in nodes {
            if self.poll_node(node, cx).is_ready() {
                return Poll::Ready(node);
            }
        }
        Poll::Pending
    }

    /// Returns what the watches of these nodes can tell together.
    pub(super) fn summary(&self, nodes: &[NodeId]) -> Watches {
        let watches = || nodes.iter().filter_map(|node| self.watches.get(node));
        let taken = watches().filter(|watch| watch.is_taken()).count();
        let unavailable = watches().filter(|watch| !watch.is_available()).count();

        if self.prevents_quorum(taken) {
            Watches::Taken
        } else if self.prevents_quorum(unavailable) {
            Watches::Unavailable
        } else {
            Watches::Open
        }
    }

    /// Returns those of these nodes that have reported the key as free, and no change since.
    pub(super) fn free(&self, nodes: &[NodeId]) -> Vec<NodeId> {
        let is_free = |node: &NodeId| self.watches.get(node).is_some_and(NodeWatch::is_free);
        nodes.iter().copied().filter(is_free).collect()
    }

    /// Returns whether the last reads have shown a holder: at all nodes that were read, or at so
    /// many that no attempt can succeed. Only nodes for which `is_polled` is true count, because
    /// the reads of the others may be outdated.
    pub(super) fn was_held(&self, is_polled: impl Fn(&NodeId) -> bool) -> bool {
        let mut held = 0;
        let mut free = 0;
        for (node, watch) in &self.watches {
            if !watch.is_available() || !is_polled(node) {
                continue;
            }
            match watch.last_read() {
                Some(KeyState::Free) => free += 1,
                Some(_) => held += 1,
                None => {}
            }
        }

        let is_unanimous = held > 0 && free == 0;
        is_unanimous || self.prevents_quorum(held)
    }

    /// Returns whether the key has no expiry at so many nodes that no attempt can succeed.
    pub(super) fn never_expires(&self) -> bool {
        let without_expiry = self.watches.values().filter(|watch| watch.never_expires());
        self.prevents_quorum(without_expiry.count())
    }

    /// Lets the next poll open a new watch at each node that reports nothing.
    pub(super) fn retry_unavailable(&mut self) {
        self.watches.retain(|_, watch| watch.is_available());
    }

    /// Ends all watches for a backoff. If the holder has stayed afterwards, its renewals are not
    /// taken for releases: each would cause another failed attempt, and a longer backoff.
    pub(super) fn pause(&mut self) {
        let holder = mem::take(&mut self.watches)
            .into_values()
            .filter_map(|watch| watch.last_read())
            .find(|read| *read != KeyState::Free);

        if holder.is_some() {
            self.earlier_holder = holder;
        }
    }

    /// Reads the key at the node of the line once, if there are other nodes, and then ends all
    /// watches. [`poll_line`](Self::poll_line) compares the key with that read.
    pub(super) fn remember(&mut self, node: NodeId, cx: &mut Context<'_>) {
        let needs_read = self.nodes.len() > 1 && self.remembered_at(node).is_none();
        if needs_read {
            // The caller is behind others, so a release does not concern it.
            let _ = self.poll_node(node, cx);
            let Some(key) = self.watch_at(node).last_read() else {
                return;
            };
            self.remembered = Some((node, key));
        }

        self.watches.clear();
    }

    /// Watches the node of the line after the line has moved, and made the caller its first.
    ///
    /// Is ready when the caller should make an attempt: if the key may have been released, or if
    /// this node would not report the release. A failed attempt shows which nodes to watch instead.
    pub(super) fn poll_line(&mut self, node: NodeId, cx: &mut Context<'_>) -> Poll<()> {
        if self.poll_node(node, cx).is_ready() {
            return Poll::Ready(());
        }

        // The line has moved, so the lease should have a new holder. If this node still has the
        // value from before, that key is stale, and the holder has its majority at other nodes. Its
        // release would change nothing here, so waiting for this node is useless.
        let remembered = self.remembered_at(node);
        let watch = self.watch_at(node);
        let has_stale_key = watch.is_taken() && watch.last_read() == remembered;
        if has_stale_key || !watch.is_available() {
            return Poll::Ready(());
        }

        // If the line has moved before the first read, a stale key cannot be recognized. So a
        // second node is watched too, which can report the release if this one does not.
        if remembered.is_none()
            && let Some(second) = self.node_after(node)
        {
            return self.poll_node(second, cx);
        }
        Poll::Pending
    }

    /// Watches the quick nodes in place of [`poll_line`](Self::poll_line), while others are slow.
    ///
    /// Is ready when the key may be free at a majority, or one of the nodes reports nothing. An
    /// earlier attempt can overtake the release at some nodes, and would then need a slow one.
    pub(super) fn poll_majority(&mut self, quick: &[NodeId], cx: &mut Context<'_>) -> Poll<()> {
        let mut free = 0;
        for &node in quick {
            // Only the last report counts, so all are taken.
            while self.poll_node(node, cx).is_ready() {}

            let watch = self.watch_at(node);
            if !watch.is_available() {
                return Poll::Ready(());
            }
            free += usize::from(watch.may_be_free());
        }

        if free >= quorum(self.nodes.len()) {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }

    /// Returns the key that is remembered of this node. After a fault, another node keeps the line.
    fn remembered_at(&self, node: NodeId) -> Option<KeyState> {
        let (read_at, key) = self.remembered?;
        (read_at == node).then_some(key)
    }

    /// Returns the next node in the list, or the first after the last. `None` if there is no other.
    fn node_after(&self, node: NodeId) -> Option<NodeId> {
        let index = (node.index() + 1) % self.nodes.len();
        let next = NodeId::new(u8::try_from(index).ok()?);
        (next != node).then_some(next)
    }

    /// Watches one node. Is ready if the key may have been released there.
    fn poll_node(&mut self, node: NodeId, cx: &mut Context<'_>) -> Poll<()> {
        let trigger = self.trigger;
        let watch = self.watch_at(node);

        match trigger {
            Some(trigger) => watch.poll_release(trigger, cx),
            None => Poll::Pending,
        }
    }

    /// Returns the watch of a node, which the first call opens.
    fn watch_at(&mut self, id: NodeId) -> &mut NodeWatch {
        self.watches.entry(id).or_insert_with(|| {
            let watch = match self.nodes.get(id.index()) {
                Some(node) if self.trigger.is_some() => node.watch(&self.key),
                _ => None,
            };
            NodeWatch::new(watch, self.earlier_holder)
        })
    }

    /// Returns whether the nodes are too few for a quorum without `count` of them.
    fn prevents_quorum(&self, count: usize) -> bool {
        count > self.nodes.len() - quorum(self.nodes.len())
    }
}
