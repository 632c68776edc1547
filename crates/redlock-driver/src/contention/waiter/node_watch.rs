//! Watches a taken key at one node.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt as _;

use crate::runtime::{Runtime, timeout};
use crate::transport::{KeyState, KeyWatch, ManagerDigest, ValueDigest};

/// Turns the states of a key into the event that it may have been released.
///
/// The first change of a held key is reported as a release without reading the key, which saves a round trip. If the next read
/// shows the same holder, the change was a renewal. From then on the key is read before a change is reported, so that a
/// renewal costs one read and no attempt. A change is also read first if the key was free before (another manager has taken
/// it), or if it was ours.
pub(super) struct NodeWatch<R> {
    runtime: R,
    watch: Box<dyn KeyWatch>,
    /// The last state was a holder that is not known to renew.
    reports_next_change: bool,
    holder: Option<ValueDigest>,
    /// The key is free. It is reported when this ends.
    report_in: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    /// The time until a free key is reported again.
    repeat_after: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WatchEvent {
    /// The key may have been released.
    Released,
    /// The node reports nothing more.
    Ended,
}

impl<R: Runtime> NodeWatch<R> {
    pub(super) const fn new(runtime: R, watch: Box<dyn KeyWatch>) -> Self {
        Self {
            runtime,
            watch,
            reports_next_change: false,
            holder: None,
            report_in: None,
            repeat_after: SHORTEST_REPEAT,
        }
    }

    /// Returns the next event.
    pub(super) fn poll(&mut self, us: ManagerDigest, cx: &mut Context<'_>) -> Poll<WatchEvent> {
        while let Poll::Ready(state) = self.watch.poll_state(cx) {
            (self.report_in, self.repeat_after) = (None, SHORTEST_REPEAT);
            let reports_change = std::mem::take(&mut self.reports_next_change);
            match state {
                KeyState::Free => return Poll::Ready(self.report()),
                KeyState::Held(digest) => {
                    let renews = self.holder.replace(digest) == Some(digest);
                    // A key of ours is left from a failed attempt and about to be deleted.
                    self.reports_next_change = !renews && digest.manager() != us;
                }
                KeyState::Changed if reports_change => {
                    return Poll::Ready(WatchEvent::Released);
                }
                KeyState::Changed => {}
                KeyState::Ended => return Poll::Ready(WatchEvent::Ended),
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
        let (runtime, duration) = (self.runtime.clone(), self.repeat_after);
        self.report_in = Some(async move { timeout::sleep(&runtime, duration).await }.boxed());
        self.repeat_after = self.repeat_after.saturating_mul(2).min(LONGEST_REPEAT);
        WatchEvent::Released
    }
}

const SHORTEST_REPEAT: Duration = Duration::from_millis(2);
const LONGEST_REPEAT: Duration = Duration::from_millis(32);

#[cfg(test)]
#[path = "node_watch_tests.rs"]
mod tests;
