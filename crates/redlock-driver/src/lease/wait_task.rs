//! The state of a lease that concerns waiting, and the task that tells its machine when to ask.

use std::future::poll_fn;
use std::mem;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::StreamExt as _;
use redlock_core::{
    LeaseMachine, LeaseState, NodeId, NotAcquired, NotAcquiredReason, Obstacle, printable,
};
use tracing::warn;

use super::inner::LeaseInner;
use crate::log_target;
use crate::request::ValueDigest;
use crate::runtime::{Runtime, fork, random_seed};
use crate::wait::{Advice, Contention, SeriesId, Start, Trigger, Turn, Votes, Waiter};

#[derive(Default)]
pub(super) struct WaitState {
    /// The permit is passed on when the lease has ended.
    pub(super) turn: Turn,
    /// `None` when the lease has left its series.
    pub(super) series: Option<SeriesId>,
    /// How the lease lets others go first, until the task has begun that.
    pub(super) start: Option<Start>,
    /// Which of the resources prevented the last attempt.
    pub(super) taken: usize,
    /// That resource is known to be still taken.
    is_still_taken: bool,
    /// Its key is known to have no expiry.
    never_expires: bool,
    /// The first taken resource at each node that has refused its last acquire of several.
    named: Vec<(usize, NodeId)>,
    /// A failed attempt that the task does not know of.
    pub(super) failed: Option<Votes>,
    /// The permit of the awaited resource has come, and the task does not know that.
    has_turn: bool,
    /// How many nodes the task watches.
    watched: usize,
    pub(super) task: WaitTask,
    /// The lease was acquired.
    pub(super) was_held: bool,
}

/// The state of the task that a lease has while it waits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum WaitTask {
    #[default]
    Stopped,
    /// It is to be started within a task of the runtime.
    Requested,
    Running,
}

impl WaitState {
    pub(super) fn new(turn: Turn, series: SeriesId, start: Option<Start>) -> Self {
        Self {
            turn,
            series: Some(series),
            start,
            ..Self::default()
        }
    }

    /// Takes a node's reply to an acquire. If that names the first taken resource, returns the one to wait for.
    ///
    /// Nodes may name different resources. One that only a minority has is no obstacle: the lease would see it free at
    /// the other nodes, and ask again without a pause. So the minority with the earliest names is passed over.
    ///
    /// While the awaited resource is still taken, the lease stays with it. If it went to an earlier name at each scheduled
    /// attempt, it would come back and reserve that one, beside a holder that has never left.
    pub(super) fn on_reply(
        &mut self,
        machine: &LeaseMachine,
        node: NodeId,
        named: Option<usize>,
    ) -> Option<usize> {
        self.named.retain(|(_, other)| *other != node);
        self.named.push((named?, node));
        self.named.sort_unstable();
        // During a pause the task watches `taken`, so a late reply counts only for the next attempt.
        if !self.is_still_taken && machine.watched().next().is_none() {
            let minority = machine.spec().quorum() - 1;
            self.taken = self.named.iter().take(minority + 1).next_back()?.0;
        }
        Some(self.taken)
    }

    /// Names a key without expiry as the reason why a wait of this length has failed.
    pub(super) fn explain(&self, failure: &mut NotAcquired, waited: Duration) {
        let is_taken = failure.reason
            == NotAcquiredReason::WaitedInVain {
                seen: Obstacle::Taken,
            };
        if self.never_expires && is_taken && waited >= SHORTEST_EXPLAINED_WAIT {
            failure.reason = NotAcquiredReason::NeverExpires;
        }
    }

    /// Requests the task if the lease has to wait. Returns whether there is something new for a running task: a pause, a
    /// node whose refusal came during the pause, or the end of the lease. When the lease is acquired, its caller notifies
    /// the task, so that leaving the line does not delay the caller.
    pub(super) fn on_outputs(&mut self, machine: &LeaseMachine) -> bool {
        let has_to_wait = self.failed.is_some() || self.start.is_some();
        if self.task == WaitTask::Stopped && machine.state() == LeaseState::Acquiring && has_to_wait
        {
            self.task = WaitTask::Requested;
        }
        self.task == WaitTask::Running
            && (self.failed.is_some()
                || !matches!(machine.state(), LeaseState::Acquiring | LeaseState::Held)
                || machine.watched().count() > self.watched)
    }
}

/// Runs until the lease is acquired or given up.
pub(super) async fn run<R: Runtime>(lease: Arc<LeaseInner<R>>) {
    let (mut waiter, start) = (lease.waiter(), lease.lock().waiting.start.take());
    let series = lease.series_to_inform();
    if let Some(start) = &start {
        waiter.start(start);
    }
    match start {
        Some(Start::InLine(_) | Start::AfterPause) => lease.pass_on_other_permits(),
        Some(Start::AfterMoment) if lease.spec.config().wake_on_release() => lease.check_lines(),
        Some(Start::AfterMoment) | None => {}
    }
    // The waiters for the resources that the lease reserves. They keep their places in the lines.
    let mut reserved: Vec<Waiter<R>> = Vec::new();
    let (mut never_expires, mut has_warned) = (false, false);
    while let Some((refused, votes)) = lease.last_attempt() {
        if let Some(votes) = votes {
            let awaited = lease.awaited();
            if waiter.key() != awaited {
                let known = reserved.iter().position(|waiter| waiter.key() == awaited);
                let next = known.map_or_else(|| lease.waiter(), |at| reserved.swap_remove(at));
                reserved.push(mem::replace(&mut waiter, next));
            }
            waiter.on_attempt_failed(votes);
        }
        if mem::take(&mut lease.lock().waiting.has_turn) {
            waiter.on_turn();
        }
        reserved.retain(|waiter| lease.reserves(waiter.key()));
        let advice = poll_fn(|cx| {
            if lease.poll_changed(cx) {
                return Poll::Ready(None);
            }
            let advice = waiter.poll(&refused, cx);
            if let Some((series, contention)) = series.zip(waiter.contention()) {
                lease.context.recent.on_contention(series, contention);
            }
            if mem::replace(&mut never_expires, waiter.never_expires()) != never_expires {
                lease.lock().waiting.never_expires = never_expires;
                // A caller without a time limit never gets the error that names such a key, so it is logged.
                if never_expires && !mem::replace(&mut has_warned, true) {
                    warn!(
                        target: log_target::WAITING, resource = &*printable(waiter.key()),
                        "waiting for a key that never expires"
                    );
                }
            }
            advice.map(Some)
        });
        if let Some(advice) = advice.await {
            lease.context.wait_for_listener().await;
            lease.follow(&advice);
        }
    }
}

impl<R: Runtime> LeaseInner<R> {
    /// Tells the task that the reservations of the lease may have changed, and whether a permit has come.
    pub(crate) fn on_permits_changed(&self, has_turn: bool) {
        self.lock().waiting.has_turn |= has_turn;
        self.notify_watcher();
    }

    /// Returns the nodes whose key is to be watched, none during an attempt, and the votes of an attempt that has failed
    /// since the last call. `None` if the lease does not wait any more.
    fn last_attempt(&self) -> Option<(Vec<NodeId>, Option<Votes>)> {
        let mut state = self.lock();
        if state.settled || state.machine.state() != LeaseState::Acquiring {
            state.waiting.task = WaitTask::Stopped;
            return None;
        }
        let nodes: Vec<_> = state.machine.watched().collect();
        state.waiting.watched = nodes.len();
        Some((nodes, state.waiting.failed.take()))
    }

    fn follow(self: &Arc<Self>, advice: &Advice) {
        self.input_unless_settled(|state, now| {
            state.machine.skip_attempts_until(advice.skip_until);
            state.waiting.is_still_taken = advice.is_taken.unwrap_or(state.waiting.is_still_taken);
            advice
                .hints
                .iter()
                .for_each(|node| state.machine.handle_hint_with_full_timeout(now, *node));
        });
    }

    fn waiter(&self) -> Waiter<R> {
        let (token, has_permit) = {
            let state = self.lock();
            (state.machine.token(), state.waiting.turn.permit.is_some())
        };
        let trigger = Trigger::Release(ValueDigest::of(token.to_hex().as_bytes()).manager());
        let (nodes, lines) = (&self.context.nodes, &self.context.lines);
        Waiter::new(
            self.runtime(),
            nodes,
            lines,
            self.awaited(),
            self.spec.config(),
            trigger,
            has_permit,
        )
    }

    /// Lets other callers have the resources that the lease does not wait for.
    fn pass_on_other_permits(&self) {
        let state = self.lock();
        let WaitState { turn, taken, .. } = &state.waiting;
        let _next_callers = turn.permit.as_ref().map(|permit| permit.on_refused(*taken));
        drop(state);
    }

    /// Returns the resource that the lease waits for.
    fn awaited(&self) -> &Arc<str> {
        let taken = self.lock().waiting.taken;
        self.spec
            .resources()
            .get(taken)
            .unwrap_or_else(|| self.spec.resource())
    }

    /// Whether the lease reserves this resource. Also true for the awaited one, until the end of the attempt makes its
    /// waiter the current one.
    fn reserves(&self, resource: &Arc<str>) -> bool {
        let (index, state) = (
            self.spec.resources().iter().position(|it| it == resource),
            self.lock(),
        );
        let WaitState { turn, taken, .. } = &state.waiting;
        turn.permit
            .as_ref()
            .zip(index)
            .is_some_and(|(permit, index)| index == *taken || permit.reserves(index))
    }

    /// Returns the series that is to learn of other clients from this lease. A caller without a permit joins no line, and
    /// may be refused because of its own manager, so its view must not replace what the series knows.
    fn series_to_inform(&self) -> Option<SeriesId> {
        let WaitState { turn, series, .. } = &self.lock().waiting;
        series.filter(|_| turn.permit.is_some())
    }

    /// Finds out in the background whether other managers wait in the lines of the resources. The lease does not wait for
    /// that, because the node of a line may be slow.
    fn check_lines(&self) {
        let Some(series) = self.series_to_inform() else {
            return;
        };
        let (resources, timeout) = (
            self.spec.resources(),
            self.spec.config().operation_timeout(),
        );
        let first = match resources.len() {
            ..=CHECKED_LINES => 0,
            count => (random_seed(self.runtime()).unwrap_or_default() % count as u64) as usize,
        };
        for key in resources
            .iter()
            .cycle()
            .skip(first)
            .take(resources.len().min(CHECKED_LINES))
        {
            let (context, key) = (Arc::clone(&self.context), Arc::clone(key));
            let mut place = context.lines.join(self.runtime(), &key, timeout);
            // If this fails there is no runtime, and the lease ends.
            let _ = fork::spawn(self.runtime(), async move {
                if place
                    .next()
                    .await
                    .is_some_and(|position| !position.is_first)
                {
                    context.recent.on_contention(series, Contention::Line(key));
                }
            });
        }
    }
}

/// The most lines that one lease looks at, because each costs two scripts. Among more, it chooses at random.
const CHECKED_LINES: usize = 8;

/// A watch looks up the expiry of a key after 200 ms. The reason of a wait of about that length would depend on chance.
const SHORTEST_EXPLAINED_WAIT: Duration = Duration::from_millis(500);
