//! Writes that a planned failover does not lose once they have succeeded.

use std::time::Duration;

use redlock_core::{Fault, Problem, Reply};
use redlock_tokio::Cause;
use tokio::time::{Instant, sleep};

use super::redis::RedisStore;
use super::replies;

impl RedisStore {
    /// Raises a fencing counter that is smaller than `number` or missing, and returns its value.
    pub(crate) async fn raise_counter(&self, key: &str, number: u64) -> Result<Vec<u8>, Cause> {
        let Self {
            node,
            runtime,
            timeout,
            ..
        } = self;
        let raise = async || node.raise_counter(runtime, key, number, *timeout).await;

        match self.retry_in_failover(key, raise).await? {
            Reply::Text(counter) => Ok(counter.into()),
            other => Err(replies::cause(other)),
        }
    }

    /// Deletes a key if it has this value, and returns whether it had.
    pub(super) async fn delete_durably(&self, key: &str, value: &[u8]) -> Result<bool, Cause> {
        let Self {
            node,
            runtime,
            timeout,
            ..
        } = self;
        let mut may_have_deleted = false;
        let delete = async || {
            let result = node.delete_value(runtime, key, value, *timeout).await;
            may_have_deleted |= matches!(result, Err(Fault::Unknown(_)));
            result
        };

        match self.retry_in_failover(key, delete).await? {
            // An earlier attempt whose reply was lost may have deleted the key.
            Reply::Int(0) => Ok(may_have_deleted),
            Reply::Int(1) => Ok(true),
            Reply::Error(error) if error.code() == "WRONGTYPE" => Ok(false),
            other => Err(replies::cause(other)),
        }
    }

    /// Repeats a write while sentinels replace the primary, or may be doing so.
    async fn retry_in_failover(
        &self,
        key: &str,
        mut write: impl AsyncFnMut() -> Result<Reply, Fault>,
    ) -> Result<Reply, Cause> {
        let mut first_failure = None;

        loop {
            let cause = match write().await {
                Ok(reply) => return Ok(reply),
                Err(fault) => self.node.explain_timeout(Some(key), fault.cause().clone()),
            };

            let waited = first_failure.get_or_insert_with(Instant::now).elapsed();
            let may_be_failover =
                matches!(cause.problem(), Problem::Failover | Problem::Unconfirmed);
            if !may_be_failover || waited >= MAX_FAILOVER_WAIT {
                return Err(cause);
            }

            sleep(RETRY_INTERVAL).await;
        }
    }
}

const MAX_FAILOVER_WAIT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
