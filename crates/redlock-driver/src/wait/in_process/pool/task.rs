//! The state of a pool, and the task that it has while callers wait: it watches the keys, and keeps the scan going.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use redlock_core::quorum;

use super::search_rules::Search;
use crate::node::Node;
use crate::request::KeyState;
use crate::runtime::{OnDrop, Runtime, WakeOnDrop, lock, timeout};
use crate::wait::times::{MOMENT, quiet, random_pause};

pub(super) struct Pool {
    pub(super) resources: Arc<[Arc<str>]>,
    pub(super) nodes: Arc<[Node]>,
    pub(super) retry_delay: Duration,
    pub(super) wake_on_release: bool,
    pub(super) seed: u64,
    pub(super) state: Mutex<PoolState>,
}

#[derive(Default)]
pub(super) struct PoolState {
    pub(super) search: Search,
    /// All callers by their numbers, with the waker of each that waits until it is one of the first.
    pub(super) callers: BTreeMap<u64, Option<Waker>>,
    /// The manager is closed, or the last caller has left.
    pub(super) is_closed: bool,
    pub(super) has_task: bool,
    pub(super) task: Option<Waker>,
    /// For the task: each resolves to its resource when a lease of one of the callers ends.
    pub(super) leases: Vec<BoxFuture<'static, usize>>,
}

impl Pool {
    /// Changes the state, and wakes the caller whose turn it is then.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut PoolState, &mut WakeOnDrop) -> T) -> T {
        // Declared before the guard, so that the wakers run after the lock is released.
        let mut woken = WakeOnDrop::default();
        let mut state = lock(&self.state);
        let output = change(&mut state, &mut woken);
        woken.extend(state.search.next_caller());
        output
    }

    pub(super) fn close(&self) {
        self.change(|state, woken| {
            state.is_closed = true;
            woken.extend(state.search.idle.values().cloned().chain(state.task.take()));
        });
    }

    /// Returns the task. If its runtime stops, one of the callers starts another.
    pub(super) fn task<R: Runtime>(
        self: &Arc<Self>,
        runtime: R,
    ) -> impl Future<Output = ()> + use<R> {
        let [pool, stopped] = [Arc::clone(self), Arc::clone(self)];
        let on_stop = OnDrop::new(move || {
            stopped.change(|state, woken| {
                state.has_task = false;
                woken.extend(state.search.idle.values().cloned());
            });
        });
        async move {
            pool.run(&runtime).await;
            on_stop.disarm();
        }
    }

    async fn run(&self, runtime: &impl Runtime) {
        let size = self.resources.len();
        let watchable = if self.wake_on_release {
            size.min(MAX_WATCHED)
        } else {
            0
        };
        let (mut to_watch, mut ended): (Vec<_>, _) = ((0..watchable).collect(), Vec::new());
        let (mut watches, mut leases) = (FuturesUnordered::new(), FuturesUnordered::new());
        let jitter = || random_pause(self.seed, runtime.now(), self.retry_delay / 2);
        let pause = || timeout::sleep(runtime, self.retry_delay.saturating_add(jitter()));
        let (mut tick, mut scanned) = (pin!(pause()), runtime.now());
        poll_fn(|cx| {
            while tick.as_mut().poll(cx).is_ready() {
                tick.set(pause());
                // If all releases are reported, the scan only makes up for reports that are lost.
                let scans = watches.len() < size
                    || runtime.now().saturating_since(scanned) >= quiet(self.retry_delay);
                scanned = if scans { runtime.now() } else { scanned };
                self.change(|state, _| state.search.on_tick(scans));
                to_watch.append(&mut ended);
            }
            let mut state = lock(&self.state);
            if state.is_closed {
                return Poll::Ready(());
            }
            state.task = Some(cx.waker().clone());
            leases.extend(state.leases.drain(..));
            let has_paused = state.search.has_paused;
            drop(state);
            if has_paused {
                watches.extend(to_watch.drain(..).map(|index| self.watch(runtime, index)));
            }
            while let Poll::Ready(Some(index)) = watches.poll_next_unpin(cx) {
                ended.push(index);
            }
            while let Poll::Ready(Some(index)) = leases.poll_next_unpin(cx) {
                // A lease of this pool has ended. If all keys are watched, the search waits until the nodes report that,
                // so that other managers have the same chance.
                if watches.len() < size {
                    self.change(|state, _| state.search.set_free(index, true));
                }
            }
            Poll::Pending
        })
        .await;
    }

    /// Reports a resource while its key is free at a majority. Returns `index` when too few nodes report on it.
    async fn watch(&self, runtime: &impl Runtime, index: usize) -> usize {
        let (key, quorum) = (&self.resources[index], quorum(self.nodes.len()));
        let mut watches: Vec<_> = self
            .nodes
            .iter()
            .filter_map(|node| Some((node.watch(key)?, KeyState::Changed)))
            .collect();
        let mut report = None;
        poll_fn(|cx| {
            watches.retain_mut(|(watch, last)| {
                while *last != KeyState::Ended
                    && let Poll::Ready(state) = watch.poll_state(cx)
                {
                    *last = state;
                }
                *last != KeyState::Ended
            });
            if watches
                .iter()
                .filter(|(_, state)| *state == KeyState::Free)
                .count()
                < quorum
            {
                if report.take().is_some() {
                    self.change(|state, _| state.search.set_free(index, false));
                }
                return if watches.len() < quorum {
                    Poll::Ready(index)
                } else {
                    Poll::Pending
                };
            }
            report
                .get_or_insert_with(|| Box::pin(self.report(runtime, index)))
                .poll_unpin(cx)
                .map(|()| index)
        })
        .await
    }

    /// Reports a free resource, and again from time to time, because an attempt may fail without changing the key.
    async fn report(&self, runtime: &impl Runtime, index: usize) {
        let backoff = lock(&self.state).search.backoff;
        if backoff > MOMENT {
            timeout::sleep(runtime, random_pause(self.seed, runtime.now(), backoff)).await;
        }
        loop {
            self.change(|state, _| state.search.set_free(index, true));
            timeout::sleep(runtime, self.retry_delay).await;
        }
    }
}

/// The most keys of a pool that are watched. A node has room for ten times as many, which other locks need too.
const MAX_WATCHED: usize = 1_024;
