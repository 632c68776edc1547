//! The task that a lease has while it waits. It tells the machine when to ask again.
//!
//! A [`Waiter`] watches one resource, and keeps a place in the *line* of the managers that want it.
//! A lease on several resources *awaits* one at a time, and may *reserve* others, in whose lines it
//! stays. What it learns of other clients goes to its *series*, so that the next lease of its
//! manager on the same resource lets them go first.

use std::future::poll_fn;
use std::mem;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::StreamExt as _;
use redlock_core::{NodeId, printable};
use tracing::warn;

use super::inner::LeaseInner;
use crate::log_target;
use crate::request::ValueDigest;
use crate::runtime::{Runtime, fork, random_seed};
use crate::wait::{Advice, Contention, SeriesId, Start, Trigger, Votes, Waiter};

/// Runs until the lease is acquired or given up. `follow` passes each advice to its machine.
pub(super) async fn run<R: Runtime>(
    lease: Arc<LeaseInner<R>>,
    follow: fn(&Arc<LeaseInner<R>>, &Advice),
) {
    let mut task = WaitTask::new(&lease);
    let start = lease.lock().inbox().take_start();
    if let Some(start) = start {
        task.let_others_go_first(&start);
    }

    loop {
        let Some(update) = lease.lock().take_wait_update() else {
            return;
        };
        if let Some(votes) = update.failed_attempt {
            task.on_attempt_failed(votes);
        }
        if update.has_met_pause {
            task.on_paused();
        }
        task.follow_permits();

        if let Some(advice) = poll_fn(|cx| task.poll_advice(&update.refused, cx)).await {
            // Each attempt adds an event, so a listener that is far behind must catch up first.
            lease.context().wait_for_listener().await;
            follow(&lease, &advice);
        }
    }
}

struct WaitTask<'a, R> {
    lease: &'a LeaseInner<R>,
    /// The waiters for the resources that the lease reserves. They keep their places in the lines.
    reserved: Vec<Waiter<R>>,
    /// The waiter for the awaited resource.
    waiter: Waiter<R>,
    series: Option<SeriesId>,
    /// What the lease was told last about the awaited key.
    never_expires: bool,
    has_warned: bool,
}

impl<'a, R: Runtime> WaitTask<'a, R> {
    fn new(lease: &'a LeaseInner<R>) -> Self {
        let waiter = new_waiter(lease);
        let series = lease.lock().turn().series_to_inform();

        Self {
            lease,
            reserved: Vec::new(),
            waiter,
            series,
            never_expires: false,
            has_warned: false,
        }
    }

    /// Begins the pause before the first attempt.
    fn let_others_go_first(&mut self, start: &Start) {
        self.waiter.start(start);

        match start {
            // This pause may be long, so other callers get the resources that are not awaited.
            Start::InLine(_) | Start::AfterPause => {
                let next_callers = self.lease.lock().pass_on_other_permits();
                drop(next_callers);
            }
            // A moment is enough only for clients nearby. If distant ones wait in a line, the next
            // lease of the series must learn of them.
            Start::AfterMoment if self.lease.spec().config().wake_on_release() => {
                self.check_lines();
            }
            // Without `wake_on_release`, the manager uses no lines.
            Start::AfterMoment => {}
        }
    }

    /// Passes a failed attempt to the waiter of the resource that has prevented it.
    fn on_attempt_failed(&mut self, votes: Votes) {
        let awaited = awaited_resource(self.lease);
        if self.waiter.key() != awaited {
            let next = match self.reserved.iter().position(|it| it.key() == awaited) {
                Some(index) => self.reserved.swap_remove(index),
                None => new_waiter(self.lease),
            };

            // `follow_permits` drops the previous waiter, unless its resource is reserved.
            let previous = mem::replace(&mut self.waiter, next);
            self.reserved.push(previous);
        }

        self.waiter.on_attempt_failed(votes);
    }

    /// Tells the waiter of the pause after a lost replica, and leaves the lines of the reserved
    /// resources, where no waiter would notice a release.
    fn on_paused(&mut self) {
        self.reserved.clear();
        self.waiter.on_paused();
    }

    /// Tells the waiter if another caller of the manager has passed the resource on, and leaves the
    /// lines of the resources that are not reserved any more.
    fn follow_permits(&mut self) {
        let has_turn = self.lease.lock().inbox().take_turn();
        if has_turn {
            self.waiter.on_turn();
        }

        let resources = self.lease.spec().resources();
        self.reserved.retain(|waiter| {
            let index = resources.iter().position(|it| it == waiter.key());
            index.is_some_and(|index| self.lease.lock().keeps_place_for(index))
        });
    }

    /// Returns the next advice of the waiter, or `None` if the lease has changed before.
    fn poll_advice(&mut self, refused: &[NodeId], cx: &mut Context<'_>) -> Poll<Option<Advice>> {
        if self.lease.take_change(cx.waker()) {
            return Poll::Ready(None);
        }

        let advice = self.waiter.poll(refused, cx);

        // The waiter may have learnt these even if it has no advice.
        if let Some(series) = self.series
            && let Some(contention) = self.waiter.contention()
        {
            self.lease
                .context()
                .recent
                .on_contention(series, contention);
        }
        self.report_expiry();

        advice.map(Some)
    }

    /// Tells the lease whether the awaited key has no expiry, for the error at the end of its wait.
    fn report_expiry(&mut self) {
        let never_expires = self.waiter.never_expires();
        if never_expires == self.never_expires {
            return;
        }
        self.never_expires = never_expires;
        self.lease.lock().awaited().set_never_expires(never_expires);

        // A caller without a time limit never gets that error, so the key is logged.
        if never_expires && !self.has_warned {
            self.has_warned = true;
            let scope = self.lease.lock().log_scope().cloned();
            let _entered = scope.as_ref().map(|scope| scope.enter());
            // The manual tells operators to look for these words.
            warn!(
                target: log_target::WAITING, resource = &*printable(self.waiter.key()),
                "waiting for a key that never expires"
            );
        }
    }

    /// Finds out in the background whether other managers wait in the lines of the resources. The
    /// lease does not wait for that, because the node of a line may be slow.
    fn check_lines(&self) {
        let Some(series) = self.lease.lock().turn().series_to_inform() else {
            return;
        };

        let resources = self.lease.spec().resources();
        // If there are too many lines to check, a random start gives each a chance over time.
        let first = if resources.len() > MAX_CHECKED_LINES {
            let random = random_seed(self.lease.runtime()).unwrap_or_default();
            (random % resources.len() as u64) as usize
        } else {
            0
        };

        let count = resources.len().min(MAX_CHECKED_LINES);
        for key in resources.iter().cycle().skip(first).take(count) {
            self.check_line(series, Arc::clone(key));
        }
    }

    /// Joins the line of one resource, tells the series if others are ahead, and leaves.
    fn check_line(&self, series: SeriesId, key: Arc<str>) {
        let runtime = self.lease.runtime();
        let context = Arc::clone(self.lease.context());
        let timeout = self.lease.spec().config().operation_timeout();
        let mut place = context.lines.join(runtime, &key, timeout);

        // If this fails there is no runtime, and the lease ends.
        let _ = fork::spawn(runtime, async move {
            let position = place.next().await;
            if position.is_some_and(|position| !position.is_first) {
                context.recent.on_contention(series, Contention::Line(key));
            }
        });
    }
}

/// Creates a waiter for the resource that the lease awaits.
fn new_waiter<R: Runtime>(lease: &LeaseInner<R>) -> Waiter<R> {
    let state = lease.lock();
    let token = state.machine().token();
    let has_permit = state.turn().permit().is_some();
    drop(state);

    // All tokens of a manager begin alike, so the waiter can tell its keys from those of others.
    let our_manager = ValueDigest::of(token.to_hex().as_bytes()).manager();
    let context = lease.context();
    Waiter::new(
        &context.runtime,
        &context.lines,
        awaited_resource(lease),
        lease.spec().config(),
        Trigger::Release(our_manager),
        has_permit,
    )
}

fn awaited_resource<R: Runtime>(lease: &LeaseInner<R>) -> &Arc<str> {
    let index = lease.lock().awaited().index();
    let spec = lease.spec();

    // The index comes from the reply of a server, so it may be out of range.
    spec.resources()
        .get(index)
        .unwrap_or_else(|| spec.resource())
}

/// The most lines that one lease checks, because each costs two scripts. Among more, it chooses at
/// random.
const MAX_CHECKED_LINES: usize = 8;
