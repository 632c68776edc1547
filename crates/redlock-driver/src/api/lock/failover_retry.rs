//! Repeats an `acquire` that has failed during a failover. Its few attempts end before sentinels have named the new primary.

use std::time::Duration;

use redlock_core::Error;

use super::Lock;
use crate::runtime::{Runtime, timeout};

/// Calls `acquire` again for as long as it fails because sentinels are replacing the primary of one of `locks`, for
/// [`LONGEST_COPY`] at most. `error_of` finds the error of the lock in that of the call.
pub(crate) async fn across_failover<R: Runtime, T, E, F: Future<Output = Result<T, E>>>(
    locks: &[Lock<R>],
    error_of: fn(&E) -> &Error,
    acquire: impl Fn() -> F,
) -> Result<T, E> {
    // When the first call has failed.
    let mut failed_at = None;
    loop {
        let result = acquire().await;
        let (Err(Error::NotAcquired(failure)), Some(first)) =
            (result.as_ref().map_err(error_of), locks.first())
        else {
            return result;
        };
        let (runtime, mut nodes) = (
            first.runtime(),
            locks
                .iter()
                .flat_map(|it| it.acquirer.context().nodes.iter()),
        );
        let now = runtime.now();
        let waited = now.saturating_since(*failed_at.get_or_insert(now));
        // The last attempt may have begun one timeout ago.
        let span = match first.config() {
            Ok(config) if config.replicas() > 0 => LONGEST_COPY.max(config.operation_timeout()),
            config => config
                .map(|config| config.operation_timeout())
                .unwrap_or_default(),
        };
        if failure.is_taken()
            || waited >= LONGEST_COPY
            || !nodes.any(|node| node.had_failover(span))
        {
            return result;
        }
        // With `replicas`, or without a runtime, the next call may fail at once.
        if timeout::sleep_in_task(runtime, now.saturating_add(PAUSE))
            .await
            .is_err()
        {
            return result;
        }
    }
}

/// If replicas must confirm, there are no leases until enough replicas have copied the new primary. Sentinels make the old primary a
/// replica after 10 to 20 s, and Redis 7 begins a copy 5 s after it is asked for.
const LONGEST_COPY: Duration = Duration::from_secs(30);

const PAUSE: Duration = Duration::from_millis(50);
