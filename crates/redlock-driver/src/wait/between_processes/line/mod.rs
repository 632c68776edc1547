//! Puts a manager into the line of those that wait for a resource. One node keeps the line.

mod redis_place;

use std::collections::BTreeMap;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_channel::oneshot;
use futures_util::future::{Either, select};
use futures_util::task::AtomicWaker;
use futures_util::{FutureExt as _, Stream, StreamExt as _};
use redlock_core::{Cause, CauseKind, ErrorClass, Instant, NodeId};
use tracing::debug;

use self::redis_place::ScriptPlace;
pub(crate) use self::redis_place::wake_line;
use crate::log_target;
use crate::node::Node;
use crate::redis::cluster::hash_slot;
use crate::runtime::{OnDrop, Runtime, fork, lock, timeout};

/// Chooses the node for each place of a manager, and runs a task for it.
pub(crate) struct Lines {
    /// Sorted by name, so that all managers choose the same node, whatever the order of their lists.
    nodes: Vec<LineNode>,
    places: AtomicUsize,
    /// Counts the callers that wait at the nodes: each has a clone.
    pub(super) waiters: Arc<()>,
}

struct LineNode {
    id: NodeId,
    node: Node,
    /// After a failure, the node gets no new place for these keys before this instant.
    avoid_until: Mutex<BTreeMap<Keys, Instant>>,
}

/// The keys that a failure concerns.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Keys {
    All,
    Slot(u16),
    One(Arc<str>),
}

impl Lines {
    pub(crate) fn new(nodes: &[Node]) -> Arc<Self> {
        let new = |(id, node): (u8, &Node)| LineNode {
            id: NodeId::new(id),
            node: node.clone(),
            avoid_until: Mutex::default(),
        };
        let mut nodes: Vec<_> = (0..=u8::MAX).zip(nodes).map(new).collect();
        nodes.sort_by(|one, other| one.node.name().cmp(other.node.name()));
        Arc::new(Self {
            nodes,
            places: AtomicUsize::new(0),
            waiters: Arc::default(),
        })
    }

    /// Joins the line for a key. If its node fails, the place moves to the end of the line at the next node.
    /// `operation_timeout` is that of the leases on the same connections.
    pub(crate) fn join<R: Runtime>(
        self: &Arc<Self>,
        runtime: &R,
        key: &Arc<str>,
        operation_timeout: Duration,
    ) -> Place {
        let (mut positions, place) = channel();
        let (lines, others) = (Arc::clone(self), self.places.fetch_add(1, Ordering::AcqRel));
        let counted = OnDrop::new(move || _ = lines.places.fetch_sub(1, Ordering::AcqRel));
        if others >= MAX_PLACES {
            return place;
        }
        let (lines, clock, key) = (Arc::clone(self), runtime.clone(), Arc::clone(key));
        let task = async move {
            let _counted = counted;
            let (last, first) = lines
                .nodes
                .split_at(usize::from(hash_slot(key.as_bytes())) % lines.nodes.len().max(1));
            for node in first.iter().chain(last) {
                if positions.is_dropped() || node.is_avoided(clock.now(), &key) {
                    continue;
                }
                positions.node = node.id;
                if let Err(cause) = node
                    .keep_place(&clock, &key, operation_timeout, &mut positions)
                    .await
                {
                    debug!(target: log_target::LINE, node = %node.node.name(), %cause, "waiting line unavailable");
                    node.avoid(clock.now(), &key, &cause);
                }
            }
        };
        // Without a runtime the task is dropped, which ends the place.
        let _ = fork::spawn(runtime, task);
        place
    }

    /// Resolves when the manager has left all lines.
    pub(crate) async fn left(&self, runtime: &impl Runtime) {
        timeout::poll_until(runtime, || self.places.load(Ordering::Acquire) == 0).await;
    }
}

impl LineNode {
    fn is_avoided(&self, now: Instant, key: &Arc<str>) -> bool {
        let pauses = lock(&self.avoid_until);
        [
            Keys::All,
            Keys::Slot(hash_slot(key.as_bytes())),
            Keys::One(Arc::clone(key)),
        ]
        .iter()
        .filter_map(|keys| pauses.get(keys))
        .any(|end| now < *end)
    }

    /// Avoids the node after a failure: for this key after an error reply, for its slot on a cluster, and otherwise for
    /// all keys.
    fn avoid(&self, now: Instant, key: &Arc<str>, cause: &Cause) {
        let keys = match cause.code() {
            Some(_) => Keys::One(Arc::clone(key)),
            None if self.node.is_cluster() => Keys::Slot(hash_slot(key.as_bytes())),
            None => Keys::All,
        };
        let mut pauses = lock(&self.avoid_until);
        if pauses.len() >= MAX_PLACES {
            pauses.retain(|_, end| now < *end);
        }
        // If the map is full, the failure is not stored. The next place for the key then costs one more failed command.
        if pauses.len() < MAX_PLACES || keys == Keys::All {
            pauses.insert(keys, now.saturating_add(pause_after(cause)));
        }
    }

    /// Keeps a place until it is dropped. Returns at once if the node has no lines.
    async fn keep_place<R: Runtime>(
        &self,
        runtime: &R,
        key: &Arc<str>,
        operation_timeout: Duration,
        positions: &mut PositionSender,
    ) -> Result<(), Cause> {
        if let Some(mut line) = self.node.join_line(key) {
            while let Some(is_first) = positions.unless_dropped(line.next()).await {
                positions.send(is_first.ok_or_else(|| Cause::new(CauseKind::Disconnected))?);
            }
        } else if self.node.abilities().is_redis && self.node.watch(key).is_some() {
            ScriptPlace::new(runtime, &self.node, key, operation_timeout)
                .run(positions)
                .await?;
        }
        Ok(())
    }
}

/// Returns how long a node gets no place after a failure.
fn pause_after(cause: &Cause) -> Duration {
    let is_refused = matches!(
        cause.code().map(ErrorClass::of),
        Some(ErrorClass::Generic | ErrorClass::Forbidden)
    );
    Duration::from_secs(if is_refused { 10 } else { 1 })
}

/// The most lines in which a manager waits at a time. Each costs a command a second.
pub(super) const MAX_PLACES: usize = 1_024;

/// Where a place is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    /// The node that keeps the line.
    pub(crate) node: NodeId,
    pub(crate) is_first: bool,
}

/// A place in a line. Returns its position when it has joined, and again when the line has moved. It ends if no node
/// keeps the line. Dropping it leaves the line.
pub(crate) struct Place {
    latest: Arc<Latest>,
    ended: oneshot::Receiver<()>,
}

/// The other end of a [`Place`].
struct PositionSender {
    node: NodeId,
    latest: Arc<Latest>,
    alive: oneshot::Sender<()>,
}

#[derive(Default)]
struct Latest {
    position: Mutex<Option<Position>>,
    is_free: AtomicBool,
    waker: AtomicWaker,
}

fn channel() -> (PositionSender, Place) {
    let (latest, (alive, ended)) = (Arc::<Latest>::default(), oneshot::channel());
    (
        PositionSender {
            node: NodeId::new(0),
            latest: Arc::clone(&latest),
            alive,
        },
        Place { latest, ended },
    )
}

impl PositionSender {
    fn send(&self, is_first: bool) {
        *lock(&self.latest.position) = Some(Position {
            node: self.node,
            is_first,
        });
        self.latest.waker.wake();
    }

    /// Reports that the place is still the first, and that the resource is free at its node.
    fn send_free(&self) {
        self.latest.is_free.store(true, Ordering::Release);
        self.latest.waker.wake();
    }

    fn is_dropped(&self) -> bool {
        self.alive.is_canceled()
    }

    /// Returns the output of a future, or `None` if the place is dropped before.
    async fn unless_dropped<T>(&mut self, future: impl Future<Output = T>) -> Option<T> {
        match select(self.alive.cancellation(), pin!(future)).await {
            Either::Left(_) => None,
            Either::Right((output, _)) => Some(output),
        }
    }
}

impl Place {
    /// Whether a renewal of the place has found the resource free since the last call.
    pub(crate) fn take_free(&self) -> bool {
        self.latest.is_free.swap(false, Ordering::AcqRel)
    }
}

impl Stream for Place {
    type Item = Position;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Position>> {
        self.latest.waker.register(cx.waker());
        let position = lock(&self.latest.position).take();
        position.map_or_else(
            || self.ended.poll_unpin(cx).map(|_| None),
            |position| Poll::Ready(Some(position)),
        )
    }
}
