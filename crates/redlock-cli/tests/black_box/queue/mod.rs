//! Tests of `redlock queue`.

mod all_items;
mod errors;
mod lists;
mod operator;
mod overview;

use redlock_tests::harness::HANG_LIMIT;
use redlock_tokio::claims::Claims;
use redlock_tokio::{Config, Manager};
use serde_json::Value;

/// The queue as a worker has it. Its claims end only because of the test.
fn worker(url: &str, name: &str) -> Claims {
    let config = Config::builder()
        .ttl(10 * HANG_LIMIT)
        .operation_timeout(HANG_LIMIT)
        .build()
        .unwrap();
    Claims::new(&Manager::single(url, config).unwrap(), name).unwrap()
}

/// Adds an item to a queue in which none is ready, and sets it aside.
async fn fail(queue: &Claims, id: &str, payload: impl AsRef<[u8]>, reason: &str) {
    queue.add(id, payload).await.unwrap();
    queue
        .try_claim()
        .await
        .unwrap()
        .unwrap()
        .set_aside(reason)
        .await
        .unwrap();
}

fn objects(lines: &str) -> Vec<Value> {
    lines
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}
