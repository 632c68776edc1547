//! Repeats an `acquire` that has failed during a failover. Its few attempts end before sentinels
//! have named the new primary, or before a silent replica is ruled out.

use std::time::Duration;

use redlock_core::{Config, Error, NotAcquired, Outcome, Problem};

use super::Lock;
use crate::runtime::{Runtime, timeout};

/// Calls `acquire` again for as long as it fails because sentinels are replacing the primary of one
/// of `locks`, for [`MAX_FAILOVER_TIME`] at most. `error_of` finds the error of the lock in that of
/// the call.
///
/// Repetitions end after half of `hold_at_least`. A client that has begun a little earlier may have
/// done the work, and its keys expire before our whole span is over.
pub(crate) async fn across_failover<R: Runtime, T, E, F: Future<Output = Result<T, E>>>(
    locks: &[Lock<R>],
    error_of: fn(&E) -> &Error,
    acquire: impl Fn() -> F,
) -> Result<T, E> {
    let Some(runtime) = locks.first().map(Lock::runtime) else {
        return acquire().await;
    };
    let deadline = shortest_hold(locks).map(|span| runtime.now().saturating_add(span / 2));

    let mut result = acquire().await;
    let mut first_failure_at = None;
    loop {
        let Err(Error::NotAcquired(failure)) = result.as_ref().map_err(error_of) else {
            return result;
        };

        let now = runtime.now();
        let failing_since = *first_failure_at.get_or_insert(now);
        let waited = now.saturating_since(failing_since);

        // A repetition is of no use if another client has the resource, if the failure has
        // outlasted the time that a failover needs, or if there was no failover.
        let may_be_failover = has_late_replica(failure) || locks.iter().any(had_failover);
        if failure.is_taken() || waited >= MAX_FAILOVER_TIME || !may_be_failover {
            return result;
        }

        // The pause prevents a busy loop, because with `replicas` the next call may fail at once.
        // The pause itself fails only if there is no runtime.
        let pause = timeout::sleep_in_task(runtime, now.saturating_add(RETRY_INTERVAL));
        if pause.await.is_err() {
            return result;
        }

        let repeated = match deadline {
            None => Some(acquire().await),
            Some(deadline) if runtime.now() >= deadline => None,
            // In a box, so that this rare case does not enlarge the future of each `acquire`.
            Some(deadline) => {
                Box::pin(timeout::timeout_in_task(runtime, deadline, acquire())).await
            }
        };
        match repeated {
            Some(repeated) => result = repeated,
            None => return result,
        }
    }
}

/// Returns whether a node has granted the key, and its replica has not confirmed that in time.
fn has_late_replica(failure: &NotAcquired) -> bool {
    failure
        .quorum
        .nodes
        .iter()
        .any(|report| match &report.outcome {
            Outcome::Fault(fault) => fault.cause().problem() == Problem::LateReplica,
            _ => false,
        })
}

fn shortest_hold<R: Runtime>(locks: &[Lock<R>]) -> Option<Duration> {
    let configs = locks.iter().filter_map(|lock| lock.config().ok());
    configs.filter_map(Config::hold_at_least).min()
}

/// Returns whether a failover at the nodes of this lock can explain the failure of the last attempt.
fn had_failover<R: Runtime>(lock: &Lock<R>) -> bool {
    // That attempt may have begun one timeout ago.
    let span = match lock.config() {
        Ok(config) if config.replicas() > 0 => MAX_FAILOVER_TIME.max(config.operation_timeout()),
        Ok(config) => config.operation_timeout(),
        Err(_) => return false,
    };

    let mut nodes = lock.acquirer.context().nodes.iter();
    nodes.any(|node| node.had_failover(span))
}

/// If replicas must confirm, there are no leases until enough replicas have copied the new primary.
/// Sentinels make the old primary a replica after 10 to 20 s, and Redis 7 begins a copy 5 s after
/// it is asked for.
const MAX_FAILOVER_TIME: Duration = Duration::from_secs(30);

const RETRY_INTERVAL: Duration = Duration::from_millis(50);
