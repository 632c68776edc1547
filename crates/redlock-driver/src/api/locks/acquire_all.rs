//! Carries out the steps of a [`Settlement`].
//!
//! The settlement decides which locks are acquired next, and when all leases are given back to
//! avoid a deadlock. A lock has two numbers: its *part* is its index in the caller's list, and its
//! *rank* is its index in the order of acquisition. The settlement knows only ranks.
//!
//! Leases of a manager that follow each other on a resource form a *series*. An attempt without a
//! wait continues it, unless other callers have [`Precedence`].

use std::collections::{BTreeSet, VecDeque};
use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::{Either, select};
use futures_util::stream::FuturesUnordered;
use redlock_core::{
    Config, Error, Instant, NodeId, NodeReport, NotAcquired, NotAcquiredReason, Operation, Outcome,
    QuorumError, Settlement, SettlementStep, quorum,
};

use super::leases::Leases;
use super::{PartError, parts};
use crate::api::lease::Lease;
use crate::api::lock::Lock;
use crate::lease::LoggedCauses;
use crate::request::POLL_INTERVAL;
use crate::runtime::{Runtime, random_seed, timeout};
use crate::wait::{AcquireMode, CallClock, Precedence};

/// Acquires the leases of all locks, of which there must be at least one. It waits for the limit of
/// `mode`, or else for as long as the most patient lock would alone.
///
/// The state of this future is nothing but leases and futures of acquires. So dropping it releases
/// everything.
pub(super) async fn acquire_all<R: Runtime>(
    locks: &[Lock<R>],
    mode: AcquireMode,
    logged: &LoggedCauses,
) -> Result<Leases<R>, PartError> {
    debug_assert!(!locks.is_empty(), "`Locks::check` refuses an empty list");
    let is_limit = time_limit(mode).is_some();
    let wanted = locks.iter().map(|lock| (lock.pauses(), lock.resources()));
    let clock = CallClock::start(locks[0].runtime(), wanted, is_limit);
    let mut call = AcquireAll::new(locks, &clock, mode, logged)?;
    let mut acquires = FuturesUnordered::new();
    let mut limit = pin!(clock.sleep_until(call.limit()));
    // Set if a part was acquired after the deadline. The acquires of the others must not take
    // another whole timeout then.
    let mut is_late = false;

    let mut step = call.start();
    loop {
        match step {
            SettlementStep::Wait => {}
            SettlementStep::Acquire {
                parts: ranks,
                until,
            } => {
                // The first step asks for all locks. One that asks for fewer follows an acquired
                // part.
                let holds_a_part = ranks.len() < locks.len();
                is_late = holds_a_part && call.clock.now() > call.deadline;
                call.schedule(ranks.into(), until);
            }
            SettlementStep::StartOver { part: rank, until } => {
                // Dropping leases and acquires releases their keys.
                call.leases.fill_with(|| None);
                call.running.clear();
                acquires.clear();

                let resume_at = call.settlement.resume_at(call.clock.now());
                // Without a runtime, the acquire fails too.
                let _ = clock.sleep_until(resume_at).await;
                call.schedule([rank].into(), until);
            }
            SettlementStep::Done => match hold_together(&mut call.leases) {
                Ok(leases) => {
                    let in_use = leases.into_iter().map(Lease::part_into_use);
                    return Ok(Leases::new(in_use.collect()));
                }
                Err(expired_part) => {
                    step = call.on_expired(expired_part);
                    continue;
                }
            },
            SettlementStep::Failed => return Err(call.take_error()),
        }

        while acquires.len() < MAX_ACQUIRES
            && let Some(rank) = call.unstarted.pop_front()
        {
            acquires.push(call.acquire(rank));
        }

        let next = async {
            if !is_late {
                return acquires.next().await;
            }
            match select(acquires.next(), &mut limit).await {
                Either::Left((ended, _)) => ended,
                Either::Right(_) => None,
            }
        };
        let (mut ended, paused) = match select(pin!(next), pin!(call.paused_parts())).await {
            Either::Left((ended, _)) => (ended, BTreeSet::new()),
            Either::Right((paused, _)) => (None, paused),
        };

        // While parts wait in their places for the end of a pause, the call holds no other.
        if !paused.is_empty() {
            call.leases.fill_with(|| None);
            while let Some((rank, result)) = acquires.next().await {
                if paused.contains(&rank) {
                    ended = Some((rank, result));
                    break;
                }
                call.running.remove(&rank);
            }
            call.restart();
            is_late = false;
        }

        step = match ended {
            Some((rank, result)) => call.on_result(rank, result)?,
            // The limit has passed, or no acquire is left to wait for.
            None => SettlementStep::Failed,
        };
    }
}

/// The state of one call of [`acquire_all`].
struct AcquireAll<'a, R: Runtime> {
    locks: &'a [Lock<R>],
    /// The part for each rank. It has each part once.
    order: Vec<usize>,
    /// All instants here are on this clock.
    clock: &'a CallClock<'a, R>,
    deadline: Instant,
    mode: AcquireMode,
    max_wait: Duration,
    logged: &'a LoggedCauses,
    settlement: Settlement,
    /// The lease of each part that is acquired.
    leases: Vec<Option<Lease<R>>>,
    /// The ranks whose acquires are due, and have not started.
    unstarted: VecDeque<usize>,
    /// The ranks whose acquires have started, and not ended.
    running: BTreeSet<usize>,
    /// When the acquires of `unstarted` stop trying.
    try_until: Instant,
    /// The last part that was refused or has expired.
    last_failure: Option<PartError>,
}

impl<'a, R: Runtime> AcquireAll<'a, R> {
    /// Orders the locks, and makes their settlement. Fails if there are no random numbers.
    fn new(
        locks: &'a [Lock<R>],
        clock: &'a CallClock<'a, R>,
        mode: AcquireMode,
        logged: &'a LoggedCauses,
    ) -> Result<Self, PartError> {
        let first = &locks[0];

        // The result does not depend on this order, but all clients should have the same one, as
        // far as they use the same names. Then the client that gets the first key mostly gets the
        // others too.
        let mut order: Vec<usize> = (0..locks.len()).collect();
        order.sort_by_key(|part| locks[*part].sort_key());

        let max_wait = mode.limit().unwrap_or_else(|| max_retry_time(locks));
        let begun = clock.begun();
        let deadline = begun.saturating_add(max_wait);
        let seed = random_seed(first.runtime())
            .map_err(|error| PartError::new(0, first.resource(), error))?;

        Ok(Self {
            settlement: settlement(locks, &order, deadline, seed),
            locks,
            order,
            clock,
            deadline,
            mode,
            max_wait,
            logged,
            leases: locks.iter().map(|_| None).collect(),
            unstarted: VecDeque::new(),
            running: BTreeSet::new(),
            try_until: begun,
            last_failure: None,
        })
    }

    /// Returns when a late call must end: one operation timeout after its deadline.
    fn limit(&self) -> Instant {
        let timeout = configs(self.locks).map(Config::operation_timeout).max();

        self.deadline.saturating_add(timeout.unwrap_or_default())
    }

    /// Returns the first step. If a resource is known to be in use, a caller that may wait acquires
    /// the locks one after the other.
    fn start(&mut self) -> SettlementStep {
        let may_wait = !self.max_wait.is_zero();
        if may_wait {
            for lock in self.locks {
                let precedence = lock.try_continue_series(lock.runtime().now());
                if precedence == Precedence::Others {
                    return self.settlement.start_in_order();
                }
            }
        }

        self.settlement.start(self.clock.begun())
    }

    /// Resolves to the running acquires whose servers pause, if the call holds a lease meanwhile.
    async fn paused_parts(&self) -> BTreeSet<usize> {
        let runtime = self.locks[0].runtime();
        let is_paused = |rank: &usize| {
            let lock = &self.locks[self.order[*rank]];
            let now = lock.runtime().now();
            lock.pauses().is_paused(lock.resource(), now)
        };

        while self.leases.iter().any(Option::is_some) {
            let next_check = runtime.now().saturating_add(POLL_INTERVAL);
            if timeout::sleep_in_task(runtime, next_check).await.is_err() {
                break;
            }

            let paused: BTreeSet<_> = self.running.iter().copied().filter(is_paused).collect();
            if !paused.is_empty() {
                return paused;
            }
        }
        pending().await
    }

    /// Asks for all parts again after a pause, but for those whose acquires have started.
    fn restart(&mut self) {
        let now = self.clock.now();
        self.settlement.restart(now);

        let ranks = (0..self.locks.len()).filter(|rank| !self.running.contains(rank));
        self.schedule(ranks.collect(), now);
    }

    fn schedule(&mut self, ranks: VecDeque<usize>, until: Instant) {
        self.unstarted = ranks;
        self.try_until = until;
    }

    /// Returns a future that acquires one lock, and resolves to its rank and the result.
    fn acquire(
        &mut self,
        rank: usize,
    ) -> impl Future<Output = (usize, Result<Lease<R>, Error>)> + use<'a, R> {
        self.running.insert(rank);
        let lock = &self.locks[self.order[rank]];
        let now = self.clock.now();

        // Without time left, the error must not report a wait that has not happened.
        let mode = match self.mode {
            _ if now < self.try_until => AcquireMode::Within(self.try_until.saturating_since(now)),
            AcquireMode::Attempts if self.max_wait.is_zero() => AcquireMode::Attempts,
            _ => AcquireMode::Once,
        };

        // Each manager has a clock of its own, so the start of the call is converted.
        let elapsed = now.saturating_since(self.clock.begun());
        let begun = lock.runtime().now().saturating_sub(elapsed);

        let acquire = lock.acquire_part(mode, time_limit(self.mode), begun, self.logged);
        async move { (rank, acquire.await) }
    }

    /// Passes the result of one acquire to the settlement, and returns the next step.
    fn on_result(
        &mut self,
        rank: usize,
        result: Result<Lease<R>, Error>,
    ) -> Result<SettlementStep, PartError> {
        let part = self.order[rank];
        self.running.remove(&rank);

        match result {
            Ok(lease) => {
                self.leases[part] = Some(lease);
                Ok(self.settlement.acquired(self.clock.now(), rank))
            }
            Err(error @ Error::NotAcquired(_)) => {
                self.last_failure = Some(self.error(part, error));
                Ok(self.settlement.refused(self.clock.now(), rank))
            }
            // Any other error would come again after a wait, so the call fails.
            Err(error) => Err(self.error(part, error)),
        }
    }

    /// Notes that a lease has ended before all were acquired, and returns the next step.
    fn on_expired(&mut self, part: usize) -> SettlementStep {
        let error = expired(&self.locks[part]);
        self.last_failure = Some(self.error(part, error));

        let earlier_parts = self.order.iter().take_while(|other| **other != part);
        let rank = earlier_parts.count();
        debug_assert!(rank < self.order.len(), "each part has a rank");

        self.settlement.lost(self.clock.now(), rank)
    }

    /// Returns the error of a call whose time is over.
    fn take_error(&mut self) -> PartError {
        if let Some(failure) = self.last_failure.take() {
            return failure;
        }

        // No part was refused, so the first has come too late to acquire the others.
        let part = self.order[0];
        self.error(part, expired(&self.locks[part]))
    }

    fn error(&self, part: usize, error: Error) -> PartError {
        PartError::new(part, self.locks[part].resource(), error)
    }
}

/// The most acquires at a time. An acquire waits for room in the manager's window only for its
/// timeout, so without this, a set of 20,000 locks fails at a round trip of 150 ms.
const MAX_ACQUIRES: usize = 512;

/// Returns the limit that the caller has set, which also ends a wait for replicas. Zero only asks for
/// one attempt.
fn time_limit(mode: AcquireMode) -> Option<Duration> {
    mode.limit().filter(|limit| !limit.is_zero())
}

/// Returns the longest time that one of the locks would pause between all its attempts.
pub(super) fn max_retry_time<R: Runtime>(locks: &[Lock<R>]) -> Duration {
    let times = configs(locks).map(|config| {
        let max_pause = config.retry_delay().saturating_mul(3) / 2;
        max_pause.saturating_mul(config.attempts().get() - 1)
    });

    times.max().unwrap_or_default()
}

/// Returns the settings of each lock whose settings are valid.
fn configs<R: Runtime>(locks: &[Lock<R>]) -> impl Iterator<Item = &Config> {
    locks.iter().filter_map(|lock| lock.config().ok())
}

/// Makes a settlement that holds some leases for a `retry_delay` while others are missing, and
/// never longer than a tenth of the shortest ttl, so that enough of it is left.
fn settlement<R: Runtime>(
    locks: &[Lock<R>],
    order: &[usize],
    end: Instant,
    seed: u64,
) -> Settlement {
    let retry_delays = configs(locks).map(Config::retry_delay);
    let retry_delay = retry_delays.max().unwrap_or_default();
    let ttls = configs(locks).map(|config| config.ttl().as_duration());
    let shortest_ttl = ttls.min().unwrap_or_default();

    // The settlement lengthens this time by up to a half, which gives a tenth of the ttl.
    let max_hold = shortest_ttl / 15;

    // All clients agree on the order only if the resources alone decide it, and not the names of
    // the nodes or which resources share a lock.
    let has_common_order = order
        .iter()
        .flat_map(|part| locks[*part].resources())
        .is_sorted_by(|a, b| a < b);

    Settlement::new(locks.len(), retry_delay.min(max_hold), end, seed)
        .growing(max_hold, has_common_order)
}

/// Returns all leases if they are valid at the same time. Otherwise drops one that is not, and
/// returns its number.
fn hold_together<R: Runtime>(leases: &mut Vec<Option<Lease<R>>>) -> Result<Leases<R>, usize> {
    // The settlement is done, so each part has a lease, and `flatten` keeps their numbers.
    let held = Leases::new(leases.drain(..).flatten().collect());

    match parts::first_end(held.iter()) {
        Some((part, left)) if left.is_zero() => {
            leases.extend(held.into_iter().map(Some));
            leases[part] = None;
            Err(part)
        }
        _ => Ok(held),
    }
}

/// The error for a lease that has ended before the others were acquired, or has come too late to
/// acquire them.
fn expired<R: Runtime>(lock: &Lock<R>) -> Error {
    // The error needs a report for each node. The lease was acquired, so all count as a yes.
    let names = lock.nodes();
    let report = |(name, index): (&_, _)| NodeReport {
        node: NodeId::new(index),
        name: std::sync::Arc::clone(name),
        outcome: Outcome::Yes,
    };
    let quorum = QuorumError {
        operation: Operation::Acquire,
        succeeded: names.len(),
        required: quorum(names.len()),
        nodes: names.iter().zip(0..).map(report).collect(),
    };

    NotAcquired {
        reason: NotAcquiredReason::ExpiredWhileAcquiring,
        quorum,
    }
    .into()
}
