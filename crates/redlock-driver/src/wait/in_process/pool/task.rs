//! The task that a pool has while callers wait for any one of its resources.
//!
//! It watches the keys, and reports free ones to the search. It also keeps the *scan* going, which
//! tries one resource after the other.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use redlock_core::{Config, Instant, quorum};

use super::search_rules::Search;
use super::shared::{PoolPhase, SharedSearch};
use crate::node::Node;
use crate::request::{KeyState, KeyWatch};
use crate::runtime::{OnDrop, Runtime, timeout};
use crate::wait::times::{MOMENT, fallback_poll_interval, random_pause, retry_delay};

/// Resources of which each caller wants one, and the search among them.
pub(super) struct Pool {
    resources: Arc<[Arc<str>]>,
    nodes: Arc<[Node]>,
    retry_delay: Duration,
    wake_on_release: bool,
    seed: u64,
    search: SharedSearch,
}

impl Pool {
    /// Starts a search among `resources`, which must not be empty.
    pub(super) fn new(
        resources: Arc<[Arc<str>]>,
        nodes: Arc<[Node]>,
        config: &Config,
        seed: u64,
    ) -> Self {
        let retry_delay = retry_delay(config);
        let search = SharedSearch::new(Search::new(resources.len(), seed, retry_delay));

        Self {
            resources,
            nodes,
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
        let pool = Arc::clone(self);
        let on_stop = OnDrop::new(move || pool.search.on_task_stopped());

        let pool = Arc::clone(self);
        async move {
            pool.run(&runtime).await;
            on_stop.disarm();
        }
    }

    /// Tells the search of each `retry_delay` that passes, and of free resources, until the pool is
    /// closed.
    async fn run(&self, runtime: &impl Runtime) {
        let size = self.resources.len();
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

        poll_fn(|cx| {
            while tick.as_mut().poll(cx).is_ready() {
                tick.set(next_tick());
                self.on_tick(runtime, watches.len(), &mut scanned_at);
                to_watch.append(&mut to_watch_after_tick);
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

    /// Lets the scan go on. If all resources are `watched`, it does so rarely, because it only
    /// makes up for reports that are lost.
    fn on_tick(&self, runtime: &impl Runtime, watched: usize, scanned_at: &mut Instant) {
        let has_unwatched = watched < self.resources.len();
        let interval = fallback_poll_interval(self.retry_delay);
        let scans = has_unwatched || runtime.now().saturating_since(*scanned_at) >= interval;

        if scans {
            *scanned_at = runtime.now();
        }
        self.search.update(|search| search.on_tick(scans));
    }

    /// Reports a resource to the search while its key is free at a majority. Returns `index` when
    /// fewer than a majority of the nodes have a watch left.
    async fn watch(&self, runtime: &impl Runtime, index: usize) -> usize {
        let key = &self.resources[index];
        let quorum = quorum(self.nodes.len());
        let watches = self.nodes.iter().filter_map(|node| node.watch(key));
        let mut watches: Vec<_> = watches.map(PoolWatch::new).collect();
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
        let backoff = self.search.read(Search::backoff);
        if backoff > MOMENT {
            timeout::sleep(runtime, random_pause(self.seed, runtime.now(), backoff)).await;
        }

        loop {
            self.search.update(|search| search.set_free(index, true));
            timeout::sleep(runtime, self.retry_delay).await;
        }
    }
}

/// Follows whether a key is free at one node.
struct PoolWatch {
    watch: Box<dyn KeyWatch>,
    is_free: bool,
}

impl PoolWatch {
    fn new(watch: Box<dyn KeyWatch>) -> Self {
        Self {
            watch,
            is_free: false,
        }
    }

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

/// The most keys of a pool that are watched. A node has room for ten times as many, which other
/// locks need too.
const MAX_WATCHED: usize = 1_024;
