//! Writes that a planned failover does not lose once they have succeeded.

use std::time::Duration;

use redlock_core::{Fault, Problem, Reply};
use redlock_tokio::{Cause, Node, Tokio};
use tokio::time::{Instant, sleep};

use super::replies;

/// Raises a fencing counter that is smaller than `number` or missing, and returns its value.
pub(super) async fn raise_counter(
    node: &Node,
    key: &str,
    number: u64,
    limit: Duration,
) -> Result<Vec<u8>, Cause> {
    let runtime = Tokio::default();
    let raise = async || node.raise_counter(&runtime, key, number, limit).await;

    match retry_in_failover(node, key, raise).await? {
        Reply::Text(counter) => Ok(counter.into()),
        other => Err(replies::cause(other)),
    }
}

/// Deletes a key if it has this value, and returns whether it had.
pub(super) async fn delete(
    node: &Node,
    key: &str,
    value: &[u8],
    limit: Duration,
) -> Result<bool, Cause> {
    let runtime = Tokio::default();
    let mut may_have_deleted = false;
    let delete = async || {
        let result = node.delete_value(&runtime, key, value, limit).await;
        may_have_deleted |= matches!(result, Err(Fault::Unknown(_)));
        result
    };

    match retry_in_failover(node, key, delete).await? {
        // An earlier attempt whose reply was lost may have deleted the key.
        Reply::Int(0) => Ok(may_have_deleted),
        Reply::Int(1) => Ok(true),
        Reply::Error(error) if error.code() == "WRONGTYPE" => Ok(false),
        other => Err(replies::cause(other)),
    }
}

/// Repeats a write while sentinels replace the primary, or may be doing so.
async fn retry_in_failover(
    node: &Node,
    key: &str,
    mut write: impl AsyncFnMut() -> Result<Reply, Fault>,
) -> Result<Reply, Cause> {
    let mut first_failure = None;

    loop {
        let cause = match write().await {
            Ok(reply) => return Ok(reply),
            Err(fault) => node.explain_timeout(Some(key), fault.cause().clone()),
        };

        let waited = first_failure.get_or_insert_with(Instant::now).elapsed();
        let may_be_failover = matches!(cause.problem(), Problem::Failover | Problem::Unconfirmed);
        if !may_be_failover || waited >= MAX_FAILOVER_WAIT {
            return Err(cause);
        }

        sleep(RETRY_INTERVAL).await;
    }
}

const MAX_FAILOVER_WAIT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
