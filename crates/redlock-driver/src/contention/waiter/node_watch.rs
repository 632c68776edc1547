//! Watches a taken key at one node.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt as _;

use crate::contention::times::MOMENT;
use crate::runtime::{Runtime, timeout};
use crate::transport::{KeyState, KeyWatch, ManagerDigest};

/// Turns the states of a key into the event that it may have been released.
///
/// The first change of a held key is reported as a release without reading the key, which saves a round trip. If the next read
/// shows the same holder, the change was a renewal. From then on the key is read before a change is reported, so that a
/// renewal costs one read and no attempt. A change is also read first if the key was free before (another manager has taken
/// it), or if it was ours.
pub(super) struct NodeWatch<R> {
    runtime: R,
    watch: Box<dyn KeyWatch>,
    trigger: Trigger,
    last_read: Option<KeyState>,
    /// The node has reported a state of the key.
    pub(super) has_worked: bool,
    /// An event was reported, and the key has not been read since.
    has_reported: bool,
    /// The last state was a holder that is not known to renew.
    reports_next_change: bool,
    /// The key is free. It is reported when this ends.
    report_in: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    /// The time until a free key is reported again.
    repeat_after: Duration,
}

/// What wakes a caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trigger {
    /// The key of a lease is free. The caller belongs to this manager.
    Release(ManagerDigest),
    /// The counter of a queue has another value. The first read counts too, so that no item is missed.
    Change,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WatchEvent {
    /// The key may have been released.
    Released,
    /// The node reports nothing more.
    Ended,
}

impl<R: Runtime> NodeWatch<R> {
    pub(super) const fn new(runtime: R, watch: Box<dyn KeyWatch>, trigger: Trigger) -> Self {
        Self {
            runtime,
            watch,
            trigger,
            last_read: None,
            has_worked: false,
            has_reported: false,
            reports_next_change: false,
            report_in: None,
            repeat_after: MOMENT,
        }
    }

    /// Returns what the last read of the key has shown.
    pub(super) const fn last_read(&self) -> Option<KeyState> {
        self.last_read
    }

    /// Whether the key is known to be in the caller's way.
    pub(super) const fn is_taken(&self) -> bool {
        self.last_read.is_some() && !self.has_reported
    }

    /// Returns the next event.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<WatchEvent> {
        while let Poll::Ready(state) = self.watch.poll_state(cx) {
            (self.report_in, self.repeat_after) = (None, MOMENT);
            self.has_worked |= state != KeyState::Ended;
            let reports_change = std::mem::take(&mut self.reports_next_change);
            match (state, self.trigger) {
                (KeyState::Ended, _) => return Poll::Ready(WatchEvent::Ended),
                (KeyState::Changed, _) if reports_change => {
                    self.has_reported = true;
                    return Poll::Ready(WatchEvent::Released);
                }
                (KeyState::Changed, _) => {}
                (_, Trigger::Change) if self.last_read.replace(state) == Some(state) => {}
                (_, Trigger::Change) => return Poll::Ready(WatchEvent::Released),
                (KeyState::Free, _) => {
                    (self.last_read, self.has_reported) = (Some(state), true);
                    return Poll::Ready(self.report());
                }
                (KeyState::Held(digest), Trigger::Release(us)) => {
                    let renews = self.last_read.replace(state) == Some(state);
                    // A key of ours is left from a failed attempt and about to be deleted.
                    (self.reports_next_change, self.has_reported) =
                        (!renews && digest.manager() != us, false);
                }
            }
        }
        match &mut self.report_in {
            Some(end) => end.poll_unpin(cx).map(|()| self.report()),
            None => Poll::Pending,
        }
    }

    /// Reports a free key, and again from time to time while it stays free. That costs no command: the node reports when the
    /// key is taken.
    fn report(&mut self) -> WatchEvent {
        self.repeat_after = (self.repeat_after * 2).min(32 * MOMENT);
        let (runtime, duration) = (self.runtime.clone(), self.repeat_after);
        self.report_in = Some(async move { timeout::sleep(&runtime, duration).await }.boxed());
        WatchEvent::Released
    }
}

#[cfg(test)]
#[path = "node_watch_tests.rs"]
mod tests;
