//! Sends the bare commands that a lease cannot do without, for comparison.

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use redis::{Cmd, RedisResult, Script, Value};
use redlock_core::script::COMPARE_AND_DELETE;
use redlock_driver::AnyConnection;
use tokio::time::Instant;

use super::samples::Cycle;
use crate::exit::{Code, Failure};
use crate::output::time::millis;
use crate::store::Store;

/// One connection to each reachable node, and the commands for acquire and release.
pub(super) struct Baseline {
    nodes: Vec<AnyConnection>,
    required: usize,
    acquire: Cmd,
    release: Cmd,
}

impl Baseline {
    /// Connects, and loads the script for the release.
    pub(super) async fn connect(
        store: &mut Store,
        key: &str,
        ttl: Duration,
    ) -> Result<Self, Failure> {
        let required = store.majority();

        let mut load = redis::cmd("SCRIPT");
        load.arg("LOAD").arg(COMPARE_AND_DELETE);
        let replies = store
            .each(async |node| node.redis()?.call::<()>(key, &load).await)
            .await;

        let nodes: Vec<_> = replies
            .iter()
            .filter_map(|node| node.reply.as_ref().ok())
            .map(|((), connection)| connection.clone())
            .collect();
        if nodes.len() < required {
            let outcome = match replies.len() {
                1 => "nothing was measured".to_owned(),
                all => format!(
                    "{} of {all} nodes can be reached; {required} are needed",
                    nodes.len()
                ),
            };
            return Err(store.failure(&outcome, &replies));
        }

        let mut acquire = redis::cmd("SET");
        acquire.arg((key, TOKEN, "NX", "PX", millis(ttl)));

        let mut release = redis::cmd("EVALSHA");
        release.arg((Script::new(COMPARE_AND_DELETE).get_hash(), 1, key, TOKEN));

        Ok(Self {
            nodes,
            required,
            acquire,
            release,
        })
    }

    /// Acquires and releases once, and returns how long each took. The key is deleted at every node
    /// when this returns.
    pub(super) async fn cycle(&self) -> Result<Cycle, Failure> {
        let started = Instant::now();
        let pending_acquires = self.until_quorum(&self.acquire, &Value::Okay).await?;
        let acquired = Instant::now();
        let pending_releases = self.until_quorum(&self.release, &Value::Int(1)).await?;
        let released = Instant::now();

        // Replies after the quorum are not measured. Await them here, so that they do not slow the
        // next cycle down.
        pending_acquires.collect::<Vec<_>>().await;
        pending_releases.collect::<Vec<_>>().await;
        Ok(Cycle {
            acquire: acquired - started,
            release: released - acquired,
        })
    }

    /// Sends the command to all nodes, waits until a quorum has replied with `expected`, and
    /// returns the replies that are still pending.
    async fn until_quorum<'a>(
        &'a self,
        command: &'a Cmd,
        expected: &Value,
    ) -> Result<FuturesUnordered<impl Future<Output = RedisResult<Value>> + use<'a>>, Failure> {
        let queries = self.nodes.iter().map(|node| node.query::<Value>(command));
        let mut replies: FuturesUnordered<_> = queries.collect();

        let mut agreed = 0;
        let mut reason = String::new();
        while let Some(reply) = replies.next().await {
            match reply {
                Ok(reply) if reply == *expected => agreed += 1,
                Ok(_) => {}
                Err(error) => reason = format!(": {error}"),
            }
            if agreed == self.required {
                return Ok(replies);
            }
        }

        Err(Failure::new(
            Code::UNREACHABLE,
            format!("the bare commands did not reach a quorum{reason}"),
        ))
    }
}

const TOKEN: &str = "redlock bench";
