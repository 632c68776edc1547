//! The channel from the task that keeps a place in a line to the caller that waits there.

use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use futures_channel::oneshot;
use futures_util::future::{Either, select};
use futures_util::task::AtomicWaker;
use futures_util::{FutureExt as _, Stream};
use redlock_core::NodeId;

use crate::runtime::lock;

/// Where a place is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    /// The node that keeps the line.
    pub(crate) node: NodeId,
    pub(crate) is_first: bool,
}

/// A place in a line. Returns its position when it has joined, and again when the line has moved.
/// It ends if no node keeps the line. Dropping it leaves the line.
pub(crate) struct Place {
    latest: Arc<Latest>,
    ended: oneshot::Receiver<()>,
}

/// The other end of a [`Place`].
pub(super) struct PositionSender {
    latest: Arc<Latest>,
    alive: oneshot::Sender<()>,
    /// Is dropped when the place is given up.
    given_up: Option<oneshot::Sender<()>>,
}

/// Resolves when the node has the request that gives up a place, or the place's task has ended.
pub(crate) type GivenUp = oneshot::Receiver<()>;

/// What both ends share: above all, the reports that the caller has not taken yet.
#[derive(Default)]
struct Latest {
    position: Mutex<Option<Position>>,
    is_free: AtomicBool,
    waker: AtomicWaker,
    /// Is dropped with the place, so that the extra places end at the same moment.
    keeps_extra_places: Mutex<Option<oneshot::Sender<()>>>,
}

pub(super) fn channel() -> (PositionSender, Place) {
    let latest = Arc::<Latest>::default();
    let (alive, ended) = oneshot::channel();

    let sender = PositionSender {
        latest: Arc::clone(&latest),
        alive,
        given_up: None,
    };
    (sender, Place { latest, ended })
}

impl PositionSender {
    pub(super) fn send(&self, node: NodeId, is_first: bool) {
        *lock(&self.latest.position) = Some(Position { node, is_first });
        self.latest.waker.wake();
    }

    /// Reports that the place is still the first, and that the resource is free at its node.
    pub(super) fn send_free(&self) {
        self.latest.is_free.store(true, Ordering::Release);
        self.latest.waker.wake();
    }

    /// Returns a future that resolves when the place is dropped, and after
    /// [`end_extra_places`](Self::end_extra_places).
    pub(super) fn end_of_extra_places(&self) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        *lock(&self.latest.keeps_extra_places) = Some(sender);
        receiver
    }

    pub(super) fn end_extra_places(&self) {
        self.latest.end_extra_places();
    }

    pub(super) fn subscribe_to_given_up(&mut self) -> GivenUp {
        let (sender, receiver) = oneshot::channel();
        self.given_up = Some(sender);
        receiver
    }

    /// Reports that the node has the request that gives up the place.
    pub(super) fn send_given_up(&mut self) {
        self.given_up = None;
    }

    pub(super) fn is_dropped(&self) -> bool {
        self.alive.is_canceled()
    }

    /// Returns the output of a future, or `None` if the place is dropped before.
    pub(super) async fn unless_dropped<T>(&mut self, future: impl Future<Output = T>) -> Option<T> {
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

impl Drop for Place {
    fn drop(&mut self) {
        self.latest.end_extra_places();
    }
}

impl Latest {
    fn end_extra_places(&self) {
        // The drop wakes a task, which must not happen under the lock.
        let sender = lock(&self.keeps_extra_places).take();
        drop(sender);
    }
}

impl Stream for Place {
    type Item = Position;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Position>> {
        self.latest.waker.register(cx.waker());
        let position = lock(&self.latest.position).take();

        match position {
            Some(position) => Poll::Ready(Some(position)),
            None => self.ended.poll_unpin(cx).map(|_| None),
        }
    }
}
