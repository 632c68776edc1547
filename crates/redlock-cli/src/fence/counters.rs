//! Reads and raises the fencing counter of each node.

use redis::{Cmd, cmd};
use redlock_core::Problem;
use redlock_tokio::{Cause, CauseKind};

use crate::store::{NodeReply, Store};

/// The fencing counter of one node: `None` if it has none.
pub(super) type NodeCounter = NodeReply<Option<u64>>;

/// Reads all counters.
pub(super) async fn read(store: &mut Store, key: &str) -> Vec<NodeCounter> {
    call(store, key, cmd("GET").arg(key)).await
}

/// Raises all counters that are smaller than `number` or missing, and returns what they are then.
pub(super) async fn raise_to(store: &mut Store, key: &str, number: u64) -> Vec<NodeCounter> {
    call(
        store,
        key,
        cmd("EVAL").arg(RAISE).arg(1).arg(key).arg(number),
    )
    .await
}

async fn call(store: &mut Store, key: &str, command: &Cmd) -> Vec<NodeCounter> {
    let limit = store.timeout;
    let counters = store.each(async |node| {
        let (value, _) = node
            .redis()?
            .call::<Option<Vec<u8>>>(key, command, limit)
            .await?;
        value.as_deref().map(number).transpose()
    });
    counters.await
}

/// Reads a counter. Redis stores it as text.
fn number(value: &[u8]) -> Result<u64, Cause> {
    let text = String::from_utf8_lossy(value);
    let shown = text.chars().take(20).collect::<String>();
    let cause = Cause::described(
        CauseKind::Server,
        format!("ERR {shown} is not a fencing counter"),
    );
    text.parse()
        .map_err(|_| cause.with_problem(Problem::NoCounter))
}

/// Raises the counter `KEYS[1]` to `ARGV[1]` if it is smaller, and returns it. Acquisitions may run meanwhile.
const RAISE: &str = "\
local counter = redis.call('GET', KEYS[1])
if counter and not string.find(counter, '^%d+$') then
  return redis.error_reply('ERR the fencing counter is not a positive integer')
end
if counter and tonumber(counter) >= tonumber(ARGV[1]) then return counter end
redis.call('SET', KEYS[1], ARGV[1])
return ARGV[1]
";
