//! A limit in real time, which works on any runtime.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::task::Poll;
use std::thread;
use std::time::Duration;

use futures_util::task::AtomicWaker;

/// Returns the output of the future, or `None` if it takes longer than `limit` in real time.
///
/// The timer is a thread, because the timers of the runtime may be wrong, and would fire at once on
/// a paused clock. It cannot end a future that blocks the thread on which it is polled.
pub(crate) async fn within<F: Future>(limit: Duration, future: F) -> Option<F::Output> {
    let alarm = Alarm::set(limit);
    let mut future = pin!(future);
    poll_fn(|context| {
        if let Poll::Ready(output) = future.as_mut().poll(context) {
            return Poll::Ready(Some(output));
        }
        alarm.bell.waker.register(context.waker());
        if alarm.bell.rung.load(Ordering::Acquire) {
            Poll::Ready(None)
        } else {
            Poll::Pending
        }
    })
    .await
}

struct Alarm {
    bell: Arc<Bell>,
    /// Dropped with the alarm, which ends the thread.
    _running: Sender<()>,
}

#[derive(Default)]
struct Bell {
    rung: AtomicBool,
    waker: AtomicWaker,
}

impl Alarm {
    /// Starts a thread that rings the bell after `limit`, unless the alarm is dropped before.
    fn set(limit: Duration) -> Self {
        let bell = Arc::new(Bell::default());
        let (running, ended) = channel();
        let rings = Arc::clone(&bell);
        let ring = move || {
            if ended.recv_timeout(limit) == Err(RecvTimeoutError::Timeout) {
                rings.rung.store(true, Ordering::Release);
                rings.waker.wake();
            }
        };

        // If no thread can be started, there is no limit.
        drop(
            thread::Builder::new()
                .name("redlock-conformance".into())
                .spawn(ring),
        );

        Self {
            bell,
            _running: running,
        }
    }
}
