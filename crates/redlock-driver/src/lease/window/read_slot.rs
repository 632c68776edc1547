//! Takes a read of a holder through a window.

use std::future::poll_fn;
use std::iter;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::task::AtomicWaker;

use super::{SharedWindow, SlotEnd, WaitKey, WindowSlot, WindowWaiter};
use crate::runtime::{Runtime, timeout};

/// The place of a read in a window. Dropping it passes the room on.
pub(crate) struct ReadSlot<'a, R: Runtime> {
    runtime: &'a R,
    window: SharedWindow,
    place: Place,
    end: SlotEnd,
}

#[derive(Clone, Copy)]
enum Place {
    Waiting(WaitKey),
    Inside(WindowSlot),
}

impl<'a, R: Runtime> ReadSlot<'a, R> {
    /// Waits for room. Returns `None` if there is none within the timeout of the read.
    pub(in crate::lease) async fn enter(
        runtime: &'a R,
        window: SharedWindow,
        timeout: Duration,
    ) -> Option<Self> {
        let now = runtime.now();
        let waker = Arc::new(AtomicWaker::new());
        let place = {
            let mut window = window.lock();
            match window.try_enter(now, timeout) {
                Some(slot) => Place::Inside(slot),
                None => Place::Waiting(window.wait(now, Arc::clone(&waker) as _)),
            }
        };
        let mut read = Self {
            runtime,
            window,
            place,
            end: SlotEnd::NoReply,
        };

        if let Place::Waiting(key) = read.place {
            let room = poll_fn(|cx| {
                waker.register(cx.waker());
                let slot = read
                    .window
                    .lock()
                    .take_reserved(key, runtime.now(), timeout);
                slot.map_or(Poll::Pending, Poll::Ready)
            });
            let slot = timeout::timeout_at(runtime, now.saturating_add(timeout), room).await?;
            read.place = Place::Inside(slot);
        }
        Some(read)
    }

    /// Leaves the window, because enough nodes have replied.
    pub(crate) fn on_replied(mut self) {
        self.end = SlotEnd::Replied;
    }
}

impl<R: Runtime> Drop for ReadSlot<'_, R> {
    fn drop(&mut self) {
        let now = self.runtime.now();
        let mut window = self.window.lock();
        match self.place {
            Place::Waiting(key) => window.cancel(key),
            Place::Inside(slot) => window.leave(now, slot, self.end),
        }

        let admitted: Vec<_> = iter::from_fn(|| window.pop_admitted(now)).collect();
        drop(window);
        admitted.into_iter().for_each(WindowWaiter::on_admitted);
    }
}

impl WindowWaiter for AtomicWaker {
    fn on_admitted(self: Arc<Self>) {
        self.wake();
    }
}
