//! Pauses work that keeps its thread, so that its leases can follow a restart on that thread.
//!
//! A dial, the check of a key and its restore take about ten turns of the runtime. If each turn had
//! a step of 0.3 s of the work, they would miss the restart guard.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_channel::oneshot;
use futures_util::FutureExt as _;
use redlock_core::{Instant, LeaseMachine};

use super::inner::LeaseInner;
use crate::node::Node;
use crate::runtime::{Runtime, fork, timeout};

/// The pause after the last step of the work, if that was slow.
#[derive(Default)]
pub(crate) struct WorkPause(Option<oneshot::Receiver<()>>);

impl WorkPause {
    /// Polls the work that is done under these leases, unless it is paused.
    #[inline]
    pub(crate) fn poll_work<'a, R: Runtime, T>(
        &mut self,
        cx: &mut Context<'_>,
        now: Instant,
        leases: impl Iterator<Item = &'a Arc<LeaseInner<R>>> + Clone,
        work: Pin<&mut impl Future<Output = T>>,
    ) -> Poll<T> {
        ready!(self.poll_end(cx));
        if let Poll::Ready(done) = work.poll(cx) {
            return Poll::Ready(done);
        }

        let ended_at = leases.clone().next().map_or(now, |it| it.runtime().now());
        let step = ended_at.saturating_since(now);
        if step >= SLOW_STEP {
            self.0 = begin_pause(leases.cloned().collect(), step);
            // The next poll waits for the end of the pause.
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }

    #[inline]
    fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let Some(end) = &mut self.0 {
            // If the runtime stops, the receiver is cancelled.
            let _ = ready!(end.poll_unpin(cx));
            self.0 = None;
        }
        Poll::Ready(())
    }
}

/// Lets the other tasks run for a moment, and for as long as a lease is recovering. A server may
/// hang for long, so the work keeps two thirds of the time.
#[inline(never)]
fn begin_pause<R: Runtime>(
    mut leases: Vec<Arc<LeaseInner<R>>>,
    step: Duration,
) -> Option<oneshot::Receiver<()>> {
    leases.retain(|lease| lease.context().watches_restarts);
    let runtime = leases.first()?.runtime().clone();
    let deadline = runtime.now().saturating_add(step / 2);

    let clock = runtime.clone();
    let pause = async move {
        timeout::sleep(&clock, MIN_PAUSE).await;
        let is_over = || clock.now() >= deadline || !leases.iter().any(|it| is_recovering(it));
        timeout::poll_until(&clock, is_over).await;
    };
    fork::spawn_until_dropped(&runtime, pause).ok()
}

fn is_recovering<R: Runtime>(lease: &LeaseInner<R>) -> bool {
    let is_dialling = lease.context().nodes.iter().any(Node::is_dialling);
    is_dialling || lease.machine(LeaseMachine::is_recovering)
}

/// Ten shorter steps leave half of the restart guard.
const SLOW_STEP: Duration = Duration::from_millis(100);

/// Enough for a key check to find that a connection to a near server is broken.
const MIN_PAUSE: Duration = Duration::from_millis(1);
