//! Servers whose wall clock jumps, and what that does to leases.
//!
//! Redis expires keys by its wall clock. So keys expire early after a jump ahead, and late after a jump back. The
//! client's clock is not affected.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]

use std::assert_matches;
use std::time::Duration;

use redlock_tests::harness::{HANG_LIMIT, Server, Stopwatch, may_shift_clocks};
use redlock_tokio::{Config, Error, LossReason, Manager};

const TTL: Duration = Duration::from_secs(10);
/// More than the ttl.
const JUMP: i64 = 20_000;
const HOUR: i64 = 3_600_000;

fn config() -> Config {
    Config::builder()
        .ttl(TTL)
        .operation_timeout(HANG_LIMIT)
        .attempts(1)
        .build()
        .unwrap()
}

/// Starts `nodes` servers, of which the first `clocks` can have their clock set, and makes a manager for each of two
/// clients.
fn servers_and_clients(nodes: usize, clocks: usize) -> Option<(Vec<Server>, [Manager; 2])> {
    let start = |number| {
        if number < clocks {
            Server::builder().clock()
        } else {
            Server::builder()
        }
        .start()
    };
    let nodes: Vec<_> = may_shift_clocks().then(|| (0..nodes).map(start).collect())?;
    let manager = || match &nodes[..] {
        [node] => Manager::single(node.url(), config()).unwrap(),
        nodes => Manager::redlock(nodes.iter().map(|node| node.url()), config()).unwrap(),
    };
    let managers = [manager(), manager()];
    Some((nodes, managers))
}

fn is_taken<T>(acquired: Result<T, Error>) -> bool {
    matches!(acquired, Err(error) if error.is_taken())
}

#[tokio::test]
#[ignore = "slow"]
async fn minority_with_clocks_ahead_loses_only_its_votes() {
    let Some((nodes, [ours, theirs])) = servers_and_clients(5, 2) else {
        return;
    };
    let lease = ours.lock("minority").acquire().await.unwrap();
    wait_for("the key on every node", || {
        nodes.iter().all(|node| node.get("minority").is_some())
    })
    .await;
    jump(&nodes[..2], "minority").await;
    // The other client has the two keys, which are no majority.
    assert!(theirs.lock("minority").acquire().await.is_err());
    lease.extend(TTL).await.unwrap();
    lease.release().await.unwrap();
    wait_for("no key is left", || {
        nodes.iter().all(|node| node.keys().is_empty())
    })
    .await;
}

/// Redlock cannot prevent this: if a majority of clocks jumps ahead, another client can acquire the lease.
#[tokio::test]
#[ignore = "slow"]
async fn majority_with_clocks_ahead_allows_two_holders_until_the_next_renewal() {
    let Some((nodes, [ours, theirs])) = servers_and_clients(5, 3) else {
        return;
    };
    // Long enough for the other client to acquire first.
    let renewal = Duration::from_secs(3);
    let lease = ours
        .lock("majority")
        .auto_renew(renewal)
        .acquire()
        .await
        .unwrap();
    wait_for("the key on every node", || {
        nodes.iter().all(|node| node.get("majority").is_some())
    })
    .await;
    jump(&nodes[..3], "majority").await;
    let other = theirs.lock("majority").acquire().await.unwrap();
    let (both, renewed) = (lease.is_valid(), ours.stats().renewed);
    assert_eq!(lease.lost().await, LossReason::Refused);
    assert!(both, "the renewal came before the check");
    assert_eq!(ours.stats().renewed, renewed, "a later renewal noticed it");
    other.release().await.unwrap();
    drop(lease);
    wait_for("no key is left", || {
        nodes.iter().all(|node| node.keys().is_empty())
    })
    .await;
}

/// The same on one node. The fencing tokens put the two holders in order.
#[tokio::test]
#[ignore = "slow"]
async fn single_node_with_its_clock_ahead_allows_two_holders_with_ordered_tokens() {
    let Some((nodes, [ours, theirs])) = servers_and_clients(1, 1) else {
        return;
    };
    let lease = ours
        .lock("single")
        .fencing("single-fence")
        .acquire()
        .await
        .unwrap();
    jump(&nodes, "single").await;
    let other = theirs
        .lock("single")
        .fencing("single-fence")
        .acquire()
        .await
        .unwrap();
    assert!(lease.is_valid(), "the first holder does not know yet");
    assert!(other.fencing_token() > lease.fencing_token());
    let result = lease.extend(TTL).await.unwrap_err();
    assert_matches!(&result, Error::LockLost(lost) if lost.reason == LossReason::Refused);
    assert!(other.is_valid());
    assert_eq!(
        nodes[0].get("single"),
        Some(other.token().to_hex().as_str().to_owned())
    );
    other.release().await.unwrap();
}

#[test]
#[ignore = "slow"]
fn clock_set_back_keeps_the_key_of_a_dead_holder() {
    for (count, clocks) in [(1, 1), (5, 2)] {
        let Some((nodes, [ours, theirs])) = servers_and_clients(count, clocks) else {
            return;
        };
        let ttl = Duration::from_secs(3);
        let dying = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        dying.block_on(async {
            let lease = ours.lock("dead").ttl(ttl).acquire().await.unwrap();
            wait_for("the key on every node", || {
                nodes.iter().all(|node| node.get("dead").is_some())
            })
            .await;
            std::mem::forget(lease);
        });
        // The runtime never runs again. If it shut down, it would delete the key.
        std::mem::forget(dying);
        nodes[..clocks]
            .iter()
            .for_each(|node| node.shift_clock(-HOUR));

        let runtime = tokio::runtime::Runtime::new().unwrap();
        runtime.block_on(async {
            let kept = || {
                nodes[..clocks]
                    .iter()
                    .all(|node| node.pttl("dead") > HOUR / 2)
            };
            wait_for("the keys last an hour longer", kept).await;
            let lock = theirs.lock("dead").ttl(ttl);
            assert!(is_taken(lock.acquire().await));
            let patience = if count == 1 { ttl } else { HANG_LIMIT };
            let waited = lock.acquire_within(patience).await;
            assert!(kept());
            if count == 1 {
                assert!(waited.is_err());
            } else {
                drop(waited.unwrap());
            }
        });
    }
}

/// A live holder does not notice the jump.
#[tokio::test]
#[ignore = "slow"]
async fn clock_set_back_does_not_affect_a_live_holder() {
    let Some((nodes, [ours, _])) = servers_and_clients(1, 1) else {
        return;
    };
    let lease = ours.lock("living").acquire().await.unwrap();
    nodes[0].shift_clock(-HOUR);
    lease.extend(TTL).await.unwrap();
    lease.release().await.unwrap();
    assert_eq!(nodes[0].keys(), Vec::<String>::new());
}

/// Sets the clocks ahead, and waits until the key has expired.
async fn jump(nodes: &[Server], key: &str) {
    nodes.iter().for_each(|node| node.shift_clock(JUMP));
    wait_for("the key has expired", || {
        nodes.iter().all(|node| node.get(key).is_none())
    })
    .await;
}

async fn wait_for(what: &str, mut holds: impl FnMut() -> bool) {
    let watch = Stopwatch::start();
    while !holds() {
        assert!(watch.elapsed() < HANG_LIMIT, "{what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
