//! Watches a taken key at the nodes, to ask again as soon as it is released.

use std::sync::Arc;
use std::task::{Context, Poll};

use redlock_core::{NodeId, quorum};

use super::machine::Watches;
use super::node_watch::{NodeWatch, Trigger, WatchEvent};
use crate::node::Node;
use crate::runtime::Runtime;
use crate::transport::KeyState;

/// Watches the key of one caller.
///
/// It lives from the first pause between attempts until the lease is acquired or given up. Events that come during an attempt
/// count in the next pause, and a key that has not changed need not be read again.
pub(super) struct ReleaseWatch<R> {
    runtime: R,
    nodes: Arc<[Node]>,
    key: Arc<str>,
    /// The setting `wake_on_release`.
    enabled: bool,
    trigger: Trigger,
    /// One for each node, once the first was polled.
    slots: Vec<WatchSlot<R>>,
    /// The key at the node of the line while the caller was behind others.
    remembered: Option<KeyState>,
}

#[derive(Default)]
enum WatchSlot<R> {
    #[default]
    Empty,
    Watching(NodeWatch<R>),
    /// The node reports nothing during this pause.
    Unavailable,
}

impl<R: Runtime> ReleaseWatch<R> {
    /// Prepares to watch a key. No node is asked yet.
    pub(super) fn new(
        runtime: R,
        nodes: Arc<[Node]>,
        key: &Arc<str>,
        enabled: bool,
        trigger: Trigger,
    ) -> Self {
        Self { runtime, nodes, key: Arc::clone(key), enabled, trigger, slots: Vec::new(), remembered: None }
    }

    /// Returns one of these nodes at which the key may have been released, or else what their watches can tell.
    pub(super) fn poll(&mut self, nodes: &[NodeId], cx: &mut Context<'_>) -> Result<NodeId, Watches> {
        let (mut taken, mut unavailable) = (0, 0);
        for node in nodes {
            match self.poll_node(*node, cx) {
                Some(Poll::Ready(())) => return Ok(*node),
                Some(Poll::Pending) => {
                    taken += usize::from(self.watch_at(*node).is_some_and(NodeWatch::is_taken))
                }
                None => unavailable += 1,
            }
        }
        let minority = self.nodes.len() - quorum(self.nodes.len());
        Err(match (taken > minority, unavailable > minority) {
            (true, _) => Watches::Taken,
            (_, true) => Watches::Unavailable,
            _ => Watches::Open,
        })
    }

    /// Reads the key at the node of the line once, if there are other nodes, and ends all watches.
    pub(super) fn remember(&mut self, node: NodeId, cx: &mut Context<'_>) {
        if self.nodes.len() > 1 && self.remembered.is_none() && self.poll_node(node, cx).is_some() {
            self.remembered = self.watch_at(node).and_then(NodeWatch::last_read);
            if self.remembered.is_none() {
                return;
            }
        }
        self.stop();
    }

    /// Ends when the key may have been released at the node of the line, or when that node cannot tell.
    pub(super) fn poll_line(&mut self, node: NodeId, cx: &mut Context<'_>) -> Poll<()> {
        let polled = self.poll_node(node, cx).unwrap_or(Poll::Ready(()));
        // If the line has moved and this node still has the same key, the holders change at the other nodes only.
        let is_old = |read| matches!(read, KeyState::Held(_)) && self.remembered == Some(read);
        if self.watch_at(node).and_then(NodeWatch::last_read).is_some_and(is_old) {
            Poll::Ready(())
        } else {
            polled
        }
    }

    /// Ends when the key may have been released at this node; `None` if the node reports nothing.
    fn poll_node(&mut self, node: NodeId, cx: &mut Context<'_>) -> Option<Poll<()>> {
        let known = self.nodes.get(node.index()).filter(|_| self.enabled)?;
        self.slots.resize_with(self.nodes.len(), WatchSlot::default);
        let slot = self.slots.get_mut(node.index())?;
        if let WatchSlot::Empty = slot {
            let new = |watch| WatchSlot::Watching(NodeWatch::new(self.runtime.clone(), watch, self.trigger));
            *slot = known.watch(&self.key).map_or(WatchSlot::Unavailable, new);
        }
        let WatchSlot::Watching(watch) = slot else { return None };
        match watch.poll(cx) {
            Poll::Pending => Some(Poll::Pending),
            Poll::Ready(WatchEvent::Released) => Some(Poll::Ready(())),
            Poll::Ready(WatchEvent::Ended) => {
                // A watch that has worked ends in a failover, or when a slot moves. An attempt finds the new primary.
                let has_worked = watch.has_worked;
                *slot = WatchSlot::Unavailable;
                has_worked.then_some(Poll::Ready(()))
            }
        }
    }

    fn watch_at(&self, node: NodeId) -> Option<&NodeWatch<R>> {
        let WatchSlot::Watching(watch) = self.slots.get(node.index())? else { return None };
        Some(watch)
    }

    /// Notes that an attempt has failed. Nodes that reported nothing in the pause before are asked again.
    pub(super) fn on_attempt(&mut self) {
        for slot in &mut self.slots {
            if let WatchSlot::Unavailable = slot {
                *slot = WatchSlot::Empty;
            }
        }
    }

    pub(super) const fn key(&self) -> &Arc<str> {
        &self.key
    }

    /// Whether an attempt that fails after an event has lost a race.
    pub(super) fn is_race(&self) -> bool {
        self.trigger != Trigger::Change
    }

    /// Whether a node is a `Transport`, whose watches need not report each change.
    pub(super) fn may_miss_changes(&self) -> bool {
        self.nodes.iter().any(|node| !node.features().supports_overrides)
    }

    /// Ends all watches until the next poll.
    pub(super) fn stop(&mut self) {
        self.slots.clear();
    }
}
