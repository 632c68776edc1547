//! Carries out the steps of a [`Settlement`].

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use redlock_core::{
    Error, NodeId, NodeReport, NotAcquired, NotAcquiredReason, Operation, Outcome, QuorumError, Settlement,
    SettlementStep, quorum,
};

use super::error::PartError;
use super::leases::Leases;
use crate::lease::Lease;
use crate::lock::Lock;
use crate::runtime::Runtime;

/// Acquires the leases of all locks, of which there must be at least one.
///
/// The state of this future is nothing but leases and futures of acquires. So dropping it releases everything.
pub(super) async fn acquire_all<R: Runtime>(
    locks: &[Lock<R>],
    patience: Duration,
) -> Result<Leases<R>, PartError> {
    // The settlement numbers the locks in this order. The result does not depend on it, but all clients should have the
    // same one, as far as they use the same names. Then the client that gets the first key mostly gets the others too.
    let mut order: Vec<usize> = (0..locks.len()).collect();
    order.sort_by_key(|part| locks[*part].sort_key());
    let failed = |part: usize, error| PartError::new(part, locks.get(part).map_or("", Lock::resource), error);
    let Some(clock) = locks.first().map(Lock::runtime) else { return Err(failed(0, Error::NoRuntime)) };
    let begun = clock.now();
    let seed = clock.random_seed().map_err(|error| failed(0, error))?;
    let end = begun.saturating_add(patience);
    let mut settlement = Settlement::new(locks.len(), longest_pause(locks), end, seed);
    let mut leases: Vec<_> = locks.iter().map(|_| None).collect();
    let mut acquires = FuturesUnordered::new();
    // Why the last part was not acquired.
    let mut obstacle = (0, Error::NoRuntime);

    let mut step = settlement.start(begun);
    loop {
        let (places, until) = match step {
            SettlementStep::Wait => (Vec::new(), end),
            SettlementStep::Acquire { parts, until } => (parts, until),
            SettlementStep::StartOver { part, until } => {
                leases.fill_with(|| None);
                acquires.clear();
                (vec![part], until)
            }
            SettlementStep::Done => match hold_together(&mut leases) {
                Ok(leases) => return Ok(Leases::new(leases.into_iter().map(Lease::into_use).collect())),
                Err(part) => {
                    obstacle = (part, expired(&locks[part]));
                    let place = order.iter().position(|other| *other == part).unwrap_or_default();
                    step = settlement.lost(clock.now(), place);
                    continue;
                }
            },
            SettlementStep::Failed => return Err(failed(obstacle.0, obstacle.1)),
        };
        for place in places {
            let (lock, patience) = (locks[order[place]].clone(), until.saturating_since(clock.now()));
            acquires.push(async move { (place, lock.acquire_part(patience).await) });
        }
        // There is an acquire in progress, because the settlement waits for its result.
        let Some((place, acquired)) = acquires.next().await else { return Err(failed(0, Error::NoRuntime)) };
        let part = order[place];
        step = match acquired {
            Ok(lease) => {
                leases[part] = Some(lease);
                settlement.acquired(clock.now(), place)
            }
            Err(error @ Error::NotAcquired(_)) => {
                obstacle = (part, error);
                settlement.refused(clock.now(), place)
            }
            // Waiting does not help.
            Err(error) => return Err(failed(part, error)),
        };
    }
}

/// How long to hold some leases while others are missing: a `retry_delay`, but no longer than a tenth of the shortest
/// ttl, so that enough of it is left.
fn longest_pause<R: Runtime>(locks: &[Lock<R>]) -> Duration {
    let configs = || locks.iter().filter_map(|lock| lock.config().ok());
    let retry_delay = configs().map(|config| config.retry_delay()).max().unwrap_or_default();
    let shortest_ttl = configs().map(|config| config.ttl().as_duration()).min().unwrap_or_default();
    // The settlement adds up to a half.
    retry_delay.min(shortest_ttl / 15)
}

/// Returns all leases if they are valid at the same time. Otherwise drops one that is not, and returns its number.
fn hold_together<R: Runtime>(leases: &mut Vec<Option<Lease<R>>>) -> Result<Leases<R>, usize> {
    let held = Leases::new(leases.drain(..).flatten().collect());
    let Some((part, _)) = held.first_end().filter(|(_, left)| left.is_zero()) else { return Ok(held) };
    leases.extend(held.into_iter().enumerate().map(|(index, lease)| (index != part).then_some(lease)));
    Err(part)
}

/// The error for a lease that has ended before the others were acquired.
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
    NotAcquired { reason: NotAcquiredReason::ExpiredWhileAcquiring, quorum }.into()
}
