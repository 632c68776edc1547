//! Watches a taken key at the nodes, to ask again as soon as it is released.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::{Either, select};
use redlock_core::{Instant, LeaseSpec, NodeId, Token};

use super::contenders::Contenders;
use super::fairness::{Contention, yield_time};
use super::node_watch::{NodeWatch, WatchEvent};
use crate::node::Node;
use crate::runtime::{Runtime, timeout};
use crate::transport::ValueDigest;

/// Watches the key of one caller.
///
/// It lives from the first pause between attempts until the lease is acquired or given up. Events that come during an attempt
/// count in the next pause, and a key that has not changed need not be read again.
pub(crate) struct ReleaseWatch<R> {
    runtime: R,
    nodes: Arc<[Node]>,
    key: Arc<str>,
    /// The setting `wake_on_release`.
    enabled: bool,
    contenders: Contenders,
    /// There was a pause, so the key was taken.
    has_paused: bool,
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
    pub(crate) fn new(
        runtime: R,
        nodes: Arc<[Node]>,
        spec: &LeaseSpec,
        key: &Arc<str>,
        token: Token,
    ) -> Self {
        let (key, enabled) = (Arc::clone(key), spec.config().wake_on_release());
        let contenders = Contenders::new(ValueDigest::of(token.to_hex().as_bytes()).manager());
        Self { runtime, nodes, key, enabled, contenders, has_paused: false, slots: Vec::new() }
    }

    /// Waits until this many other managers have held the lease, as far as one node reports it, or until `until`. Must run
    /// within a task of the runtime.
    pub(crate) async fn yield_to_others(&mut self, expected: u32, until: Instant) {
        self.contenders.expected = expected;
        let runtime = self.runtime.clone();
        let released = poll_fn(|cx| match self.poll_node(NodeId::new(0), cx) {
            Some(Poll::Ready(())) => Poll::Ready(true),
            Some(Poll::Pending) => Poll::Pending,
            None => Poll::Ready(false),
        });
        match select(pin!(released), pin!(timeout::sleep_until(&runtime, until))).await {
            Either::Left((true, _)) | Either::Right(_) => {}
            // The node reports nothing, so the others only get the time to come.
            Either::Left((false, _)) => {
                let wait = yield_time(expected, 0).unwrap_or_default();
                timeout::sleep_until(&runtime, until.min(runtime.now().saturating_add(wait))).await;
            }
        }
    }

    /// Ends when the key may have been released at this node. Must be called during a pause, within a task of the runtime.
    pub(crate) fn poll(&mut self, node: NodeId, cx: &mut Context<'_>) -> Poll<()> {
        self.has_paused = true;
        self.poll_node(node, cx).unwrap_or(Poll::Pending)
    }

    /// The same; `None` if the node reports nothing.
    fn poll_node(&mut self, node: NodeId, cx: &mut Context<'_>) -> Option<Poll<()>> {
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
        match watch.poll(&mut self.contenders, cx) {
            Poll::Pending => Some(Poll::Pending),
            Poll::Ready(WatchEvent::Released) => Some(Poll::Ready(())),
            Poll::Ready(WatchEvent::Ended) => {
                *slot = WatchSlot::Unavailable;
                None
            }
        }
    }

    /// An attempt has failed. Nodes that reported nothing in the pause before are asked again.
    pub(crate) fn on_attempt(&mut self) {
        for slot in &mut self.slots {
            if let WatchSlot::Unavailable = slot {
                *slot = WatchSlot::Empty;
            }
        }
    }

    pub(crate) const fn key(&self) -> &Arc<str> {
        &self.key
    }

    /// How many other managers were seen so far.
    pub(crate) fn contention(&self) -> Contention {
        if self.slots.iter().any(|slot| matches!(slot, WatchSlot::Watching(_))) {
            Contention::Seen(self.contenders.count())
        } else if self.has_paused {
            Contention::Unseen
        } else {
            Contention::None
        }
    }
}
