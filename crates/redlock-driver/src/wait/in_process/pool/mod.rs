//! Callers of one manager that want any one of many resources (a *pool*) search for free ones together.

mod search_rules;
mod task;

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt as _;
use redlock_core::{Config, Error, NotAcquired};

use self::search_rules::{AttemptResult, Candidate, Search};
use self::task::{Pool, PoolState};
use crate::node::Node;
use crate::runtime::{Runtime, fork, lock};
use crate::wait::times::retry_delay;

/// The pools in which callers of one manager search.
pub(crate) struct Pools {
    nodes: Arc<[Node]>,
    /// Each pool with the number of its callers.
    pools: Mutex<BTreeMap<PoolId, (Arc<Pool>, usize)>>,
}

/// The hash and the number of the resources, `retry_delay` and `wake_on_release`. Each caller acquires through its own
/// locks, so safety does not depend on the hash.
type PoolId = (u64, usize, Duration, bool);

/// The resources of a pool.
#[derive(Clone)]
pub(crate) struct PoolKey {
    resources: Arc<[Arc<str>]>,
    hash: u64,
}

impl PoolKey {
    /// Callers search together if they give the same resources in the same order.
    pub(crate) fn new(resources: Arc<[Arc<str>]>) -> Self {
        let mut hasher = DefaultHasher::new();
        resources.hash(&mut hasher);
        Self {
            resources,
            hash: hasher.finish(),
        }
    }
}

impl Pools {
    pub(crate) fn new(nodes: Arc<[Node]>) -> Self {
        Self {
            nodes,
            pools: Mutex::default(),
        }
    }

    /// Adds a caller to the search in a pool, which must not be empty.
    pub(crate) fn join(&self, key: &PoolKey, config: &Config, seed: u64) -> PoolMember<'_> {
        let (size, wake_on_release) = (key.resources.len(), config.wake_on_release());
        let retry_delay = retry_delay(config);
        let id = (key.hash, size, retry_delay, wake_on_release);
        let mut pools = lock(&self.pools);
        let (pool, callers) = pools.entry(id).or_insert_with(|| {
            let (resources, nodes) = (Arc::clone(&key.resources), Arc::clone(&self.nodes));
            let state = Mutex::new(PoolState {
                search: Search::new(size, seed, retry_delay),
                ..PoolState::default()
            });
            (
                Arc::new(Pool {
                    resources,
                    nodes,
                    retry_delay,
                    wake_on_release,
                    seed,
                    state,
                }),
                0,
            )
        });
        *callers += 1;
        let pool = Arc::clone(pool);
        drop(pools);
        let (number, since) = pool.change(|state, _| {
            let number = state.search.join();
            state.callers.insert(number, None);
            (number, state.search.results)
        });
        PoolMember {
            pools: self,
            id,
            pool,
            number,
            since,
        }
    }

    /// Cancels all callers that wait.
    pub(crate) fn close(&self) {
        let pools: Vec<_> = lock(&self.pools)
            .values()
            .map(|(pool, _)| Arc::clone(pool))
            .collect();
        for pool in pools {
            pool.close();
        }
    }
}

/// A caller that searches in a pool, until it is dropped.
pub(crate) struct PoolMember<'a> {
    pools: &'a Pools,
    id: PoolId,
    pool: Arc<Pool>,
    number: u64,
    /// How many results the search had when the caller joined.
    since: usize,
}

impl PoolMember<'_> {
    /// Resolves when the caller is one of the first [`FRONT`] of the pool.
    pub(crate) async fn reach_front(&self) {
        poll_fn(|cx| {
            let mut state = lock(&self.pool.state);
            if state
                .callers
                .keys()
                .take(FRONT)
                .any(|number| *number == self.number)
            {
                return Poll::Ready(());
            }
            let _stale = state.callers.insert(self.number, Some(cx.waker().clone()));
            drop(state);
            Poll::Pending
        })
        .await;
    }

    /// Returns an attempt for a caller that has none. Otherwise the caller is woken when it is its turn.
    pub(crate) fn poll_attempt(
        &self,
        runtime: &impl Runtime,
        cx: &Context<'_>,
    ) -> Result<Option<PoolAttempt<'_>>, Error> {
        // The old waker is dropped outside the lock.
        let (candidate, needs_task, _waker) = self.pool.change(|state, _| {
            if state.is_closed {
                return Err(Error::Closed);
            }
            let candidate = state.search.next(self.number, true);
            let waker = match candidate {
                Some(_) => state.search.idle.remove(&self.number),
                None => state.search.idle.insert(self.number, cx.waker().clone()),
            };
            Ok((
                candidate,
                candidate.is_none() && !std::mem::replace(&mut state.has_task, true),
                waker,
            ))
        })?;
        if needs_task {
            fork::spawn(runtime, self.pool.task(runtime.clone())).map_err(|_| Error::NoRuntime)?;
        }
        Ok(candidate.map(|candidate| self.attempt(candidate)))
    }

    /// Lets a scan that has paused try one resource.
    pub(crate) fn try_one_more(&self) {
        self.pool
            .change(|state, _| state.search.budget = state.search.budget.max(1));
    }

    /// Returns one more attempt for a caller that has some.
    pub(crate) fn further_attempt(&self) -> Option<PoolAttempt<'_>> {
        self.pool
            .change(|state, _| state.search.next(self.number, false))
            .map(|it| self.attempt(it))
    }

    /// Returns the failure for a caller whose time is over, once the pool has been searched or if the caller
    /// `must_end`. Otherwise the caller is woken when there may be one.
    pub(crate) fn poll_failure(&self, must_end: bool, cx: &Context<'_>) -> Option<NotAcquired> {
        let (failure, _waker) = self.pool.change(|PoolState { search, .. }, _| {
            match search
                .failure()
                .filter(|_| must_end || search.has_searched(self.since))
            {
                Some(failure) => (Some(failure.clone()), None),
                None => (None, search.overdue.insert(self.number, cx.waker().clone())),
            }
        });
        failure
    }

    fn attempt(&self, candidate: Candidate) -> PoolAttempt<'_> {
        PoolAttempt {
            pool: &self.pool,
            candidate,
            result: AttemptResult::Cancelled,
        }
    }
}

impl Drop for PoolMember<'_> {
    fn drop(&mut self) {
        let _wakers = self.pool.change(
            |PoolState {
                 search, callers, ..
             },
             woken| {
                let caller = callers.remove(&self.number);
                woken.extend(callers.values_mut().nth(FRONT - 1).and_then(Option::take));
                (
                    caller,
                    search.idle.remove(&self.number),
                    search.overdue.remove(&self.number),
                )
            },
        );
        let mut pools = lock(&self.pools.pools);
        let Some((_, callers)) = pools.get_mut(&self.id) else {
            return;
        };
        *callers -= 1;
        if *callers == 0 {
            pools.remove(&self.id);
            drop(pools);
            self.pool.close();
        }
    }
}

/// Assigns one resource to a caller, to try it. If this is dropped without a result, another caller gets the resource.
pub(crate) struct PoolAttempt<'a> {
    pool: &'a Pool,
    candidate: Candidate,
    result: AttemptResult,
}

impl PoolAttempt<'_> {
    /// The position of the resource in its [`PoolKey`].
    pub(crate) const fn index(&self) -> usize {
        self.candidate.index
    }

    /// Reports a lease, with a future that resolves when it ends.
    pub(crate) fn on_acquired(mut self, ended: impl Future + Send + 'static) {
        self.result = AttemptResult::Acquired;
        let (index, mut state) = (self.index(), lock(&self.pool.state));
        if state.has_task {
            state.leases.push(ended.map(move |_| index).boxed());
        }
    }

    /// Reports a failure, and whether all other resources would have it too.
    pub(crate) fn on_failed(mut self, failure: NotAcquired, is_common: bool) {
        self.result = if is_common {
            AttemptResult::Unreachable(failure)
        } else {
            AttemptResult::Failed(failure)
        };
    }
}

impl Drop for PoolAttempt<'_> {
    fn drop(&mut self) {
        let result = std::mem::replace(&mut self.result, AttemptResult::Cancelled);
        self.pool.change(|state, woken| {
            state.search.on_result(self.candidate, result, woken);
            woken.extend(state.task.take());
        });
    }
}

/// How many callers of a small pool wait in the lines of its resources: enough to take all that are released at once.
const FRONT: usize = 16;
