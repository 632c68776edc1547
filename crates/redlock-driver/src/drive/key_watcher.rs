//! A task that a lease gets when it has to wait: it tells the machine when to ask.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::StreamExt as _;
use redlock_core::{LeaseState, NodeId};

use super::inner::{KeyWatcher, LeaseInner};
use crate::contention::{Advice, Contention, Start, Votes, Waiter};
use crate::runtime::{Runtime, fork, timeout};

/// Runs until the lease is acquired or given up.
pub(super) async fn run<R: Runtime>(lease: Arc<LeaseInner<R>>) {
    let (mut waiter, start) = (lease.waiter(), lease.lock().start.take());
    if let Some(Start::InLine(_) | Start::AfterPause) = start {
        lease.pass_on_other_permits();
    }
    match start {
        Some(Start::InLine(_)) => waiter.join(),
        Some(Start::AfterMoment { checks_line }) => {
            if checks_line && lease.spec.config().wake_on_release() {
                lease.check_line();
            }
            timeout::sleep(lease.runtime(), NOTIFY_TIME).await;
            lease.follow(&Advice::Ask);
        }
        Some(Start::AfterPause) | None => {}
    }
    while let Some((refused, votes)) = lease.last_attempt() {
        // Another of the resources may be taken than in the attempt before.
        let is_other_key = waiter.key() != lease.awaited();
        if let Some(votes) = votes {
            if is_other_key {
                waiter = waiter.move_to(lease.waiter());
            }
            waiter.on_attempt_failed(votes);
        }
        let advice = poll_fn(|cx| {
            if lease.poll_changed(cx) {
                return Poll::Ready(None);
            }
            let advice = waiter.poll(&refused, cx);
            if let Some(contention) = waiter.contention() {
                lease.context.recent.on_contention(lease.spec.resource(), contention);
            }
            advice.map(Some)
        });
        if let Some(advice) = advice.await {
            lease.follow(&advice);
        }
    }
}

impl<R: Runtime> LeaseInner<R> {
    /// Returns the nodes whose key is to be watched, none during an attempt, and the votes of an attempt that has failed
    /// since the last call. `None` if the lease does not wait any more.
    fn last_attempt(&self) -> Option<(Vec<NodeId>, Option<Votes>)> {
        let mut state = self.lock();
        if state.settled || state.machine.state() != LeaseState::Acquiring {
            state.watcher = KeyWatcher::Stopped;
            return None;
        }
        let nodes: Vec<_> = state.machine.watched().collect();
        state.watched = nodes.len();
        Some((nodes, state.failed.take()))
    }

    fn follow(self: &Arc<Self>, advice: &Advice) {
        self.input_unless_settled(|state, now| match *advice {
            Advice::SkipUntil(until) => state.machine.skip_attempts_until(until),
            Advice::Released(node) => state.machine.handle_hint(now, node),
            Advice::Ask => {
                let nodes = (0..=u8::MAX).take(self.context.nodes.len());
                nodes.for_each(|node| state.machine.handle_hint(now, NodeId::new(node)));
            }
        });
    }

    fn waiter(&self) -> Waiter<R> {
        let (token, has_permit) = {
            let state = self.lock();
            (state.machine.token(), state.permit.is_some())
        };
        let (nodes, lines) = (&self.context.nodes, &self.context.lines);
        Waiter::new(self.runtime(), nodes, lines, self.awaited(), self.spec.config(), token, has_permit)
    }

    /// Lets other callers have the resources that the lease does not wait for.
    fn pass_on_other_permits(&self) {
        let state = self.lock();
        let _next_callers = state.permit.as_ref().map(|permit| permit.on_refused(state.taken));
        drop(state);
    }

    /// The resource that the lease waits for.
    fn awaited(&self) -> &Arc<str> {
        let taken = self.lock().taken;
        self.spec.resources().get(taken).unwrap_or_else(|| self.spec.resource())
    }

    /// Finds out in the background whether other managers wait in the line. The lease does not wait for that, because the
    /// node of the line may be slow.
    fn check_line(&self) {
        let (context, key) = (Arc::clone(&self.context), Arc::clone(self.spec.resource()));
        let mut ticket = context.lines.join(self.runtime(), &key, self.spec.config().operation_timeout());
        // If this fails there is no runtime, and the lease ends.
        let _ = fork::spawn(self.runtime(), async move {
            if ticket.next().await.is_some_and(|place| !place.is_first) {
                context.recent.on_contention(&key, Contention::Line(Arc::clone(&key)));
            }
        });
    }
}

/// The time until clients nearby are notified of a release and have asked for the resource.
const NOTIFY_TIME: Duration = Duration::from_millis(1);
