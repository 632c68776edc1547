//! Writes of the program `redlock` that belong to no lease. Not part of the API.
//!
//! They use the connection for leases, so behind sentinels their replies need the same evidence.

use std::time::Duration;

use redlock_core::script::COMPARE_AND_DELETE;
use redlock_core::{Fault, Reply};

use super::Node;
use super::read_grace::send_until_deadline;
use crate::redis::Endpoint;
use crate::request::{Description, Request, SendOptions};
use crate::runtime::Runtime;

#[doc(hidden)]
impl Node {
    /// Returns whether sentinels name its server.
    #[must_use]
    pub const fn has_sentinels(&self) -> bool {
        matches!(self.endpoint, Some(Endpoint::Sentinel(_)))
    }

    /// Raises a fencing counter that is smaller than `number` or missing. The reply is the counter
    /// as text.
    pub async fn raise_counter(
        &self,
        runtime: &impl Runtime,
        key: &str,
        number: u64,
        limit: Duration,
    ) -> Result<Reply, Fault> {
        let number = number.to_string();
        self.run_script(runtime, &RAISE, key, number.as_bytes(), limit)
            .await
    }

    /// Deletes a key if it has this value. The reply is 1 if it had, and otherwise 0.
    pub async fn delete_value(
        &self,
        runtime: &impl Runtime,
        key: &str,
        value: &[u8],
        limit: Duration,
    ) -> Result<Reply, Fault> {
        self.run_script(runtime, &DELETE, key, value, limit).await
    }

    /// Runs a script with one key and one argument, and waits up to `limit` for its reply.
    async fn run_script(
        &self,
        runtime: &impl Runtime,
        script: &'static Description,
        key: &str,
        argument: &[u8],
        limit: Duration,
    ) -> Result<Reply, Fault> {
        let deadline = runtime.now().saturating_add(limit);
        let options = SendOptions {
            reply_timeout: limit,
            ..SendOptions::default()
        };
        let request = Request::script(script, &[key], &[argument], deadline, options);

        send_until_deadline(runtime, self, &request).await
    }
}

static DELETE: Description = Description::new(COMPARE_AND_DELETE);

static RAISE: Description = {
    let mut description = Description::new(RAISE_SCRIPT);
    description.is_replicated = true;
    description
};

/// Raises the counter `KEYS[1]` to `ARGV[1]` if it is smaller, and returns it. It writes a larger
/// counter too, because `WAIT` covers only the writes of its own connection.
const RAISE_SCRIPT: &str = "\
local counter = redis.call('GET', KEYS[1])
if counter and not string.find(counter, '^%d+$') then
  return redis.error_reply('ERR the fencing counter is not a positive integer')
end
if not counter or tonumber(counter) < tonumber(ARGV[1]) then counter = ARGV[1] end
redis.call('SET', KEYS[1], counter)
return counter
";
