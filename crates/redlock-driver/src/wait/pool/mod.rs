//! Callers of one manager that want any one of many resources (a *pool*) search for free ones
//! together. Managers that wait for the same pool take turns in one line.

pub(super) mod key;
mod line_rules;
mod search_rules;
mod shared;
mod task;

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::{Arc, Mutex};
use std::task::Context;
use std::time::Duration;

use redlock_core::{Config, Error, NotAcquired};

use self::key::PoolKey;
use self::search_rules::{AttemptResult, Candidate, Search};
use self::shared::{CallerStep, PoolCaller};
use self::task::Pool;
use crate::runtime::{Runtime, fork, lock, timeout};
use crate::wait::between_processes::fairness_rules::Start;
use crate::wait::between_processes::line::Lines;
use crate::wait::times::{MAX_WAIT_TO_LEAVE, retry_delay};

/// The pools in which callers of one manager search.
pub(crate) struct Pools {
    lines: Arc<Lines>,
    pools: Mutex<BTreeMap<PoolId, UsedPool>>,
}

struct UsedPool {
    pool: Arc<Pool>,
    /// At least one: the last caller removes the pool.
    callers: usize,
}

/// What callers must have in common to search together.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct PoolId {
    /// The hash of the resources. Each caller acquires through its own locks, so safety does not
    /// depend on it.
    hash: u64,
    size: usize,
    retry_delay: Duration,
    wake_on_release: bool,
}

impl Pools {
    pub(crate) fn new(lines: Arc<Lines>) -> Self {
        Self {
            lines,
            pools: Mutex::default(),
        }
    }

    /// Adds a caller to the search in a pool, which must not be empty. If the caller begins the
    /// search, `start` says whether that waits in the line before it scans.
    pub(crate) fn join(
        &self,
        key: &PoolKey,
        config: &Config,
        seed: u64,
        start: Option<&Start>,
    ) -> PoolMember<'_> {
        let id = PoolId {
            hash: key.hash(),
            size: key.resources().len(),
            retry_delay: retry_delay(config),
            wake_on_release: config.wake_on_release(),
        };

        let mut pools = lock(&self.pools);
        let used = pools.entry(id).or_insert_with(|| {
            let lines = Arc::clone(&self.lines);
            let pool = Arc::new(Pool::new(key.clone(), lines, config, seed));

            if let Some(Start::InLine(_)) = start {
                pool.search().update(Search::start_in_line);
            }
            UsedPool { pool, callers: 0 }
        });
        used.callers += 1;
        let pool = Arc::clone(&used.pool);
        drop(pools);

        let caller = pool.search().join();
        PoolMember {
            pools: self,
            id,
            pool,
            caller,
        }
    }

    /// Cancels all callers that wait.
    pub(crate) fn close(&self) {
        let pools: Vec<_> = lock(&self.pools)
            .values()
            .map(|used| Arc::clone(&used.pool))
            .collect();
        for pool in pools {
            pool.search().close();
        }
    }
}

/// A caller that searches in a pool, until it is dropped.
pub(crate) struct PoolMember<'a> {
    pools: &'a Pools,
    id: PoolId,
    pool: Arc<Pool>,
    caller: PoolCaller,
}

impl PoolMember<'_> {
    /// Resolves when the caller is one of the first of the pool, which may wait in the lines of its
    /// resources.
    pub(crate) async fn reach_front(&self) {
        poll_fn(|cx| self.pool.search().poll_front(self.caller.number, cx)).await;
    }

    /// Returns an attempt for a caller that has none. Otherwise the caller is woken when it is its
    /// turn.
    pub(crate) fn poll_attempt(
        &self,
        runtime: &impl Runtime,
        cx: &Context<'_>,
    ) -> Result<Option<PoolAttempt<'_>>, Error> {
        match self.pool.search().poll_step(self.caller.number, cx)? {
            CallerStep::Try(candidate) => Ok(Some(self.attempt(candidate))),
            CallerStep::Wait => Ok(None),
            CallerStep::StartTaskAndWait => {
                let task = self.pool.task(runtime.clone());
                fork::spawn(runtime, task).map_err(|_| Error::NoRuntime)?;
                Ok(None)
            }
        }
    }

    /// Lets a scan that has paused try one resource, and starts one that is postponed.
    pub(crate) fn try_one_more(&self) {
        self.pool.search().update(Search::try_one_more);
    }

    /// Returns one more attempt for a caller that has some.
    pub(crate) fn further_attempt(&self) -> Option<PoolAttempt<'_>> {
        let candidate = self.pool.search().update(Search::take_further_candidate)?;
        Some(self.attempt(candidate))
    }

    /// Returns an attempt on a free resource that is left to other managers, for a caller whose
    /// time is over.
    pub(crate) fn attempt_out_of_turn(&self) -> Option<PoolAttempt<'_>> {
        let candidate = self.pool.search().take_out_of_turn(self.caller.number)?;
        Some(self.attempt(candidate))
    }

    /// Leaves the search. The last caller also waits until the manager's place is given up.
    ///
    /// The caller may block its runtime next, or let it go idle. The place would then hold up the
    /// other managers until it expires.
    pub(crate) async fn leave(self, runtime: &impl Runtime) {
        let pool = Arc::clone(&self.pool);
        drop(self);

        if let Some(given_up) = pool.search().take_given_up() {
            let deadline = runtime.now().saturating_add(MAX_WAIT_TO_LEAVE);
            timeout::timeout_in_task(runtime, deadline, given_up).await;
        }
    }

    /// Returns the failure for a caller whose time is over, once the pool has been searched or if
    /// the caller `must_end`. Otherwise the caller is woken when there may be one.
    pub(crate) fn poll_failure(&self, must_end: bool, cx: &Context<'_>) -> Option<NotAcquired> {
        // The old waker is dropped outside the lock.
        let mut old_waker = None;
        self.pool.search().update(|search| {
            let may_give_up = must_end || search.has_searched(self.caller.earlier_results);
            if may_give_up && let Some(failure) = search.failure() {
                return Some(failure.clone());
            }

            old_waker = search.set_overdue(self.caller.number, Some(cx.waker()));
            None
        })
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
    /// Leaves the search. The last caller closes the pool.
    fn drop(&mut self) {
        let _wakers = self.pool.search().leave(self.caller.number);

        let mut pools = lock(&self.pools.pools);
        let Some(used) = pools.get_mut(&self.id) else {
            return;
        };
        used.callers -= 1;
        if used.callers == 0 {
            pools.remove(&self.id);
            drop(pools);
            self.pool.search().close();
        }
    }
}

/// Assigns one resource to a caller, to try it. If this is dropped without a result, another caller
/// gets the resource.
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

    /// Whether the manager has waited in the line for this attempt.
    pub(crate) const fn follows_wait(&self) -> bool {
        self.candidate.follows_wait
    }

    /// Reports a lease, with a future that resolves when it ends.
    pub(crate) fn on_acquired(mut self, ended: impl Future + Send + 'static) {
        self.result = AttemptResult::Acquired;
        self.pool.search().on_acquired(self.index(), ended);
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
        self.pool.search().on_result(self.candidate, result);
    }
}
