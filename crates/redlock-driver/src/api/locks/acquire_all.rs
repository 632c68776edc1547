//! Carries out the steps of a [`Settlement`].

use std::collections::VecDeque;
use std::pin::pin;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::{Either, select};
use futures_util::stream::FuturesUnordered;
use redlock_core::{
    Error, Instant, NodeId, NodeReport, NotAcquired, NotAcquiredReason, Operation, Outcome,
    QuorumError, Settlement, SettlementStep, quorum,
};

use super::PartError;
use super::leases::Leases;
use crate::api::lease::Lease;
use crate::api::lock::Lock;
use crate::runtime::{Runtime, random_seed, timeout};
use crate::wait::AcquireMode;

/// Acquires the leases of all locks, of which there must be at least one.
///
/// The state of this future is nothing but leases and futures of acquires. So dropping it releases everything.
pub(super) async fn acquire_all<R: Runtime>(
    locks: &[Lock<R>],
    patience: Duration,
    without_time: AcquireMode,
) -> Result<Leases<R>, PartError> {
    // The settlement numbers the locks in this order. The result does not depend on it, but all clients should have the
    // same one, as far as they use the same names. Then the client that gets the first key mostly gets the others too.
    let mut order: Vec<usize> = (0..locks.len()).collect();
    order.sort_by_key(|part| locks[*part].sort_key());
    let failed = |part: usize, error| {
        PartError::new(part, locks.get(part).map_or("", Lock::resource), error)
    };
    let Some(clock) = locks.first().map(Lock::runtime) else {
        return Err(failed(0, Error::NoRuntime));
    };
    let begun = clock.now();
    let seed = random_seed(clock).map_err(|error| failed(0, error))?;
    let end = begun.saturating_add(patience);
    let mut settlement = settlement(locks, &order, end, seed);
    let mut leases: Vec<_> = locks.iter().map(|_| None).collect();
    let mut acquires = FuturesUnordered::new();
    // The acquires that have not started, and when they stop trying.
    let (mut unstarted, mut until) = (VecDeque::new(), begun);
    // Why the last part was not acquired.
    let mut obstacle = None;
    let timeouts = locks
        .iter()
        .filter_map(|lock| Some(lock.config().ok()?.operation_timeout()));
    let mut limit = pin!(timeout::sleep_in_task(
        clock,
        end.saturating_add(timeouts.max().unwrap_or_default())
    ));
    // Set if a part was acquired after the deadline. The acquires of the others must not take another whole timeout then.
    let mut is_late = false;

    let is_contended = !patience.is_zero()
        && locks
            .iter()
            .any(|lock| lock.is_contended(lock.runtime().now()));
    let mut step = if is_contended {
        settlement.start_in_order()
    } else {
        settlement.start(begun)
    };
    let (part, error) = loop {
        match step {
            SettlementStep::Wait => {}
            SettlementStep::Acquire { parts, until: new } => {
                is_late = parts.len() < locks.len() && clock.now() > end;
                (unstarted, until) = (parts.into(), new);
            }
            SettlementStep::StartOver { part, until: new } => {
                leases.fill_with(|| None);
                acquires.clear();
                // Without a runtime, the acquire fails too.
                let _ = timeout::sleep_in_task(clock, settlement.resume_at(clock.now())).await;
                (unstarted, until) = ([part].into(), new);
            }
            SettlementStep::Done => match hold_together(&mut leases) {
                Ok(leases) => {
                    return Ok(Leases::new(
                        leases.into_iter().map(Lease::part_into_use).collect(),
                    ));
                }
                Err(part) => {
                    obstacle = Some((part, expired(&locks[part])));
                    let place = order
                        .iter()
                        .position(|other| *other == part)
                        .unwrap_or_default();
                    step = settlement.lost(clock.now(), place);
                    continue;
                }
            },
            SettlementStep::Failed => {
                break obstacle.unwrap_or_else(|| (order[0], expired(&locks[order[0]])));
            }
        }
        while acquires.len() < MAX_ACQUIRES
            && let Some(place) = unstarted.pop_front()
        {
            let (lock, now) = (&locks[order[place]], clock.now());
            // If no time is left, `without_time` applies, so that the error does not report a wait that has not happened.
            let mode = if now < until {
                AcquireMode::Within(until.saturating_since(now))
            } else {
                without_time
            };
            // Each manager has a clock of its own.
            let begun = lock
                .runtime()
                .now()
                .saturating_sub(now.saturating_since(begun));
            acquires.push(async move { (place, lock.acquire_part(mode, begun).await) });
        }
        let next = if is_late {
            match select(acquires.next(), &mut limit).await {
                Either::Left((next, _)) => next,
                Either::Right(_) => None,
            }
        } else {
            acquires.next().await
        };
        step = match next {
            Some((place, Ok(lease))) => {
                leases[order[place]] = Some(lease);
                settlement.acquired(clock.now(), place)
            }
            Some((place, Err(error @ Error::NotAcquired(_)))) => {
                obstacle = Some((order[place], error));
                settlement.refused(clock.now(), place)
            }
            // Any other error would come again after a wait, so the call fails.
            Some((place, Err(error))) => break (order[place], error),
            None => SettlementStep::Failed,
        };
    };
    Err(failed(part, error))
}

/// The most acquires at a time. It is far below the number of commands that a connection takes, so other leases keep
/// their room.
const MAX_ACQUIRES: usize = 512;

/// Makes a settlement that holds some leases for a `retry_delay` while others are missing, and never longer than a tenth
/// of the shortest ttl, so that enough of it is left.
fn settlement<R: Runtime>(
    locks: &[Lock<R>],
    order: &[usize],
    end: Instant,
    seed: u64,
) -> Settlement {
    let configs = || locks.iter().filter_map(|lock| lock.config().ok());
    let retry_delay = configs()
        .map(|config| config.retry_delay())
        .max()
        .unwrap_or_default();
    let shortest_ttl = configs()
        .map(|config| config.ttl().as_duration())
        .min()
        .unwrap_or_default();
    // The settlement lengthens this time by up to a half, which gives a tenth of the ttl.
    let longest_hold = shortest_ttl / 15;
    // All clients agree on the order only if the resources alone decide it, and not the names of the nodes or which
    // resources share a lock.
    let has_common_order = order
        .iter()
        .flat_map(|part| locks[*part].resources())
        .is_sorted_by(|a, b| a < b);
    Settlement::new(locks.len(), retry_delay.min(longest_hold), end, seed)
        .growing(longest_hold, has_common_order)
}

/// Returns all leases if they are valid at the same time. Otherwise drops one that is not, and returns its number.
fn hold_together<R: Runtime>(leases: &mut Vec<Option<Lease<R>>>) -> Result<Leases<R>, usize> {
    let held = Leases::new(leases.drain(..).flatten().collect());
    let Some((part, _)) = held.first_end().filter(|(_, left)| left.is_zero()) else {
        return Ok(held);
    };
    leases.extend(
        held.into_iter()
            .enumerate()
            .map(|(index, lease)| (index != part).then_some(lease)),
    );
    Err(part)
}

/// The error for a lease that has ended before the others were acquired, or has come too late to acquire them.
fn expired<R: Runtime>(lock: &Lock<R>) -> Error {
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
