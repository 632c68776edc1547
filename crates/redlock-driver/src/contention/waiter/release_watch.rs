//! Watches a taken key at the nodes, to ask again as soon as it is released.

use std::sync::Arc;
use std::task::{Context, Poll};

use redlock_core::{NodeId, Token};

use super::node_watch::{NodeWatch, WatchEvent};
use crate::node::Node;
use crate::runtime::Runtime;
use crate::transport::{ManagerDigest, ValueDigest};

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
    us: ManagerDigest,
    /// One for each node, once the first was polled.
    slots: Vec<WatchSlot<R>>,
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
    /// Prepares to watch a key of this lease. No node is asked yet.
    pub(super) fn new(runtime: R, nodes: Arc<[Node]>, key: &Arc<str>, enabled: bool, token: Token) -> Self {
        let us = ValueDigest::of(token.to_hex().as_bytes()).manager();
        Self { runtime, nodes, key: Arc::clone(key), enabled, us, slots: Vec::new() }
    }

    /// Ends when the key may have been released at this node; `None` if the node reports nothing. Must be called within
    /// a task of the runtime.
    pub(super) fn poll(&mut self, node: NodeId, cx: &mut Context<'_>) -> Option<Poll<()>> {
        let known = self.nodes.get(node.index()).filter(|_| self.enabled)?;
        if self.slots.len() < self.nodes.len() {
            self.slots.resize_with(self.nodes.len(), WatchSlot::default);
        }
        let slot = self.slots.get_mut(node.index())?;
        if let WatchSlot::Empty = slot {
            let watch = known.watch(&self.key).map(|watch| NodeWatch::new(self.runtime.clone(), watch));
            *slot = watch.map_or(WatchSlot::Unavailable, WatchSlot::Watching);
        }
        let WatchSlot::Watching(watch) = slot else { return None };
        match watch.poll(self.us, cx) {
            Poll::Pending => Some(Poll::Pending),
            Poll::Ready(WatchEvent::Released) => Some(Poll::Ready(())),
            Poll::Ready(WatchEvent::Ended) => {
                *slot = WatchSlot::Unavailable;
                None
            }
        }
    }

    /// An attempt has failed. Nodes that reported nothing in the pause before are asked again.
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

    /// Ends all watches until the next poll.
    pub(super) fn stop(&mut self) {
        self.slots.clear();
    }
}
