//! Reads and raises the fencing counter of each node.

use redis::cmd;
use redlock_core::Problem;
use redlock_tokio::{Cause, CauseKind};

use crate::store::{NodeReply, Store};

/// The fencing counter of one node: `None` if it has none.
pub(super) type NodeCounter = NodeReply<Option<u64>>;

/// Reads all counters.
pub(super) async fn read(store: &mut Store, key: &str) -> Vec<NodeCounter> {
    let mut get = cmd("GET");
    get.arg(key);

    let counters = store.each(async |node| {
        let (value, _) = node.redis()?.call::<Option<Vec<u8>>>(key, &get).await?;
        value.as_deref().map(number).transpose()
    });
    counters.await
}

/// Returns whether a queue has this name. Its counter is a field of the hash with its items.
pub(super) async fn is_queue(store: &mut Store, name: &str) -> bool {
    let items = if name.contains('{') {
        format!("{name}:items")
    } else {
        format!("{{{name}}}:items")
    };

    // `GET` fails on a hash, and unlike `TYPE` needs no further permission.
    let nodes = read(store, &items).await;
    nodes
        .iter()
        .any(|node| matches!(&node.reply, Err(cause) if cause.code() == Some("WRONGTYPE")))
}

/// Raises all counters that are smaller than `least` or missing, and returns what they are then.
pub(super) async fn raise_to(store: &mut Store, key: &str, least: u64) -> Vec<NodeCounter> {
    let counters = store.each(async |node| {
        let value = node.redis()?.raise_counter(key, least).await?;
        number(&value).map(Some)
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
