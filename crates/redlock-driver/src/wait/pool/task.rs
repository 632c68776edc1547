//! The task that a pool has while callers wait for any one of its resources.
//!
//! It watches the keys, and reports free ones to the search. It also keeps the *scan* going, which
//! tries one resource after the other, and keeps the manager's place in the pool's line.

use std::future::poll_fn;
use std::mem::DropGuard;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::FusedFuture as _;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use redlock_core::{Config, Instant, quorum};

use super::key::{MAX_WATCHED, PoolKey};
use super::line_rules::LineEvent;
use super::search_rules::Search;
use super::shared::{PoolPhase, SharedSearch};
use crate::request::{KeyState, KeyWatch};
use crate::runtime::{Runtime, timeout};
use crate::wait::between_processes::line::{Lines, Place};
use crate::wait::times::{BEHIND_POLL_INTERVAL, fallback_poll_interval, random_pause, retry_delay};

/// Resources of which each caller wants one, and the search among them.
pub(super) struct Pool {
    key: PoolKey,
    lines: Arc<Lines>,
    operation_timeout: Duration,
    retry_delay: Duration,
    wake_on_release: bool,
    seed: u64,
    search: SharedSearch,
}

impl Pool {
    /// Starts a search among the resources of `key`, which must not be empty.
    pub(super) fn new(key: PoolKey, lines: Arc<Lines>, config: &Config, seed: u64) -> Self {
        let retry_delay = retry_delay(config);
        let search = SharedSearch::new(Search::new(key.resources().len(), seed, retry_delay));

        Self {
            key,
            lines,
            operation_timeout: config.operation_timeout(),
            retry_delay,
            wake_on_release: config.wake_on_release(),
            seed,
            search,
        }
    }

    pub(super) const fn search(&self) -> &SharedSearch {
        &self.search
    }

    /// Returns the task. If its runtime stops, one of the callers starts another.
    pub(super) fn task<R: Runtime>(
        self: &Arc<Self>,
        runtime: R,
    ) -> impl Future<Output = ()> + use<R> {
        let pool = DropGuard::new(Arc::clone(self), |pool| pool.search.on_task_stopped());

        async move {
            pool.run(&runtime).await;
            DropGuard::dismiss(pool);
        }
    }

    /// Tells the search of each `retry_delay` that passes, of free resources, and of its place in
    /// the line, until the pool is closed.
    async fn run(&self, runtime: &impl Runtime) {
        let size = self.key.resources().len();
        let watchable = if self.wake_on_release {
            size.min(MAX_WATCHED)
        } else {
            0
        };
        let mut to_watch: Vec<usize> = (0..watchable).collect();
        let mut to_watch_after_tick = Vec::new();
        let mut watches = FuturesUnordered::new();
        let mut leases = FuturesUnordered::new();

        let next_tick = || {
            let jitter = random_pause(self.seed, runtime.now(), self.retry_delay / 2);
            timeout::sleep(runtime, self.retry_delay.saturating_add(jitter))
        };
        let mut tick = pin!(next_tick());
        let mut scanned_at = runtime.now();

        let keep_place = || self.keep_place(runtime).fuse();
        let mut place = pin!(keep_place());

        poll_fn(|cx| {
            while tick.as_mut().poll(cx).is_ready() {
                tick.set(next_tick());
                self.on_tick(runtime, watches.len(), &mut scanned_at);
                to_watch.append(&mut to_watch_after_tick);

                // No node has kept the line. `Lines` limits how often a node is asked again.
                if place.is_terminated() {
                    place.set(keep_place());
                }
            }

            match self.search.poll_phase(&mut leases, cx) {
                PoolPhase::Closed => return Poll::Ready(()),
                // The first scan may serve all callers, so watches are not worth their cost yet.
                PoolPhase::FirstScan => {}
                PoolPhase::Waiting => {
                    watches.extend(to_watch.drain(..).map(|index| self.watch(runtime, index)));
                }
            }

            // A watch ends when its nodes fail, so it is not opened again at once.
            while let Poll::Ready(Some(index)) = watches.poll_next_unpin(cx) {
                to_watch_after_tick.push(index);
            }

            if watches.len() == size {
                let _ = place.as_mut().poll(cx);
            } else if self.search.read(Search::is_in_line) {
                // A first in line that a release does not wake would hold up the others.
                place.set(keep_place());
                self.on_line_event(LineEvent::PlaceEnded);
            }

            while let Poll::Ready(Some(index)) = leases.poll_next_unpin(cx) {
                // A lease of this pool has ended. If all keys are watched, the search waits until
                // the nodes report that, so that other managers have the same chance.
                if watches.len() < size {
                    self.search.update(|search| search.set_free(index, true));
                }
            }
            Poll::Pending
        })
        .await;
    }

    /// Waits in the pool's line for one turn after the other. Resolves if the pool has no line, or
    /// no node keeps it. The pool's task must poll this, because only that task is woken by the
    /// result of an attempt.
    async fn keep_place(&self, runtime: &impl Runtime) {
        let Some(name) = self.key.line() else { return };

        loop {
            let (mut place, given_up) =
                self.lines
                    .join_for_pool(runtime, name, self.operation_timeout);
            self.search.set_given_up(given_up);
            self.on_line_event(LineEvent::Join);

            let Some(end) = poll_fn(|cx| self.poll_turn(runtime, &mut place, cx)).await else {
                self.on_line_event(LineEvent::PlaceEnded);
                return;
            };
            timeout::sleep_until(runtime, end).await;

            // The task of the old place leaves the line first. Otherwise the new place would be
            // behind it, and a lone manager would wait for itself.
            drop(place);
            timeout::yield_now().await;
        }
    }

    /// Reports each position, until the end of the manager's turn is known. Returns `None` if the
    /// place ends before.
    fn poll_turn(
        &self,
        runtime: &impl Runtime,
        place: &mut Place,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Instant>> {
        while let Poll::Ready(position) = place.poll_next_unpin(cx) {
            let event = match position {
                Some(position) if position.is_first => LineEvent::First(runtime.now()),
                Some(_) => LineEvent::Behind,
                None => return Poll::Ready(None),
            };
            self.on_line_event(event);
        }

        match self.search.read(Search::end_of_turn) {
            Some(end) => Poll::Ready(Some(end)),
            None => Poll::Pending,
        }
    }

    fn on_line_event(&self, event: LineEvent) {
        self.search.update(|search| search.on_line_event(event));
    }

    /// Lets the scan go on. If all resources are `watched`, it does so rarely, because it only
    /// makes up for reports that are lost.
    fn on_tick(&self, runtime: &impl Runtime, watched: usize, scanned_at: &mut Instant) {
        let has_unwatched = watched < self.key.resources().len();

        // A scan skips the line, so managers that are behind others scan more rarely still.
        let interval = if self.search.read(Search::is_behind) {
            BEHIND_POLL_INTERVAL
        } else {
            fallback_poll_interval(self.retry_delay)
        };
        let scans = has_unwatched || runtime.now().saturating_since(*scanned_at) >= interval;

        if scans {
            *scanned_at = runtime.now();
        }
        self.search.update(|search| search.on_tick(scans));
    }

    /// Reports a resource to the search while its key is free at a majority. Returns `index` when
    /// fewer than a majority of the nodes have a watch left.
    async fn watch(&self, runtime: &impl Runtime, index: usize) -> usize {
        let key = &self.key.resources()[index];
        let nodes = self.lines.nodes();
        let quorum = quorum(nodes.len());
        let is_free = false;
        let watches = nodes.iter().filter_map(|node| node.watch(key));
        let mut watches: Vec<_> = watches.map(|watch| PoolWatch { watch, is_free }).collect();
        let mut reporting = None;

        poll_fn(|cx| {
            watches.retain_mut(|watch| watch.poll_end(cx).is_pending());

            let free = watches.iter().filter(|watch| watch.is_free).count();
            if free >= quorum {
                let report = reporting.get_or_insert_with(|| Box::pin(self.report(runtime, index)));

                // `report` never resolves, so this does not end the watch.
                return report.poll_unpin(cx);
            }

            // The resource was free, and is taken again.
            if reporting.is_some() {
                reporting = None;
                self.search.update(|search| search.set_free(index, false));
            }

            if watches.len() < quorum {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;

        index
    }

    /// Reports a free resource, and again from time to time, because an attempt may fail without
    /// changing the key. Never resolves.
    async fn report(&self, runtime: &impl Runtime, index: usize) {
        let delay = self.search.update(|search| search.on_free(index));
        let backoff = random_pause(self.seed, runtime.now(), delay.backoff);
        timeout::sleep(runtime, delay.fixed.saturating_add(backoff)).await;
        self.search.update(|search| search.end_delay(index));

        loop {
            timeout::sleep(runtime, self.retry_delay).await;
            self.search.update(|search| search.on_still_free(index));
        }
    }
}

/// Follows whether a key is free at one node.
struct PoolWatch {
    watch: Box<dyn KeyWatch>,
    is_free: bool,
}

impl PoolWatch {
    /// Takes the reports of the node. Is ready when there will be no more.
    fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while let Poll::Ready(state) = self.watch.poll_state(cx) {
            if state == KeyState::Ended {
                return Poll::Ready(());
            }
            self.is_free = state == KeyState::Free;
        }
        Poll::Pending
    }
}
