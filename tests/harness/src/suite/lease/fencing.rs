//! Fencing tokens on real servers.

use std::assert_matches;

use redlock_driver::{Config, Error, Manager};

use crate::harness::{HANG_LIMIT, Primary, own_servers, shared_primaries};
use crate::suite::support::{
    Adapter, LONG, eventually, key, long_timeouts, nodes_with_key, redlock, urls, wait_until_idle,
};

pub async fn tokens_increase<R: Adapter>() {
    let nodes = shared_primaries(1);
    let manager: Manager<R> =
        Manager::single(nodes[0].url(), long_timeouts().build().unwrap()).unwrap();
    let (key, fence) = (key("fenced"), key("fence"));
    let lock = manager.lock(key).fencing(fence.clone());
    for expected in 1..=5 {
        let lease = lock.acquire().await.unwrap();
        assert_eq!(lease.fencing_token().unwrap().get(), expected);
        lease.extend(2 * LONG).await.unwrap();
        assert_eq!(
            lease.fencing_token().unwrap().get(),
            expected,
            "an extension takes no new token"
        );
        lease.release().await.unwrap();
    }
    assert_eq!(
        nodes[0].get(&fence).as_deref(),
        Some("5"),
        "the counter is kept after the release"
    );
    assert_eq!(nodes[0].pttl(&fence), -1);
    nodes[0].del(&fence);
}

/// Acquires a lease with a fencing token, releases it, and returns the token.
async fn next_token<R: Adapter>(manager: &Manager<R>, key: &str, fence: &str) -> u64 {
    let lease = manager.lock(key).fencing(fence).acquire().await.unwrap();
    let token = lease.fencing_token().unwrap().get();
    lease.release().await.unwrap();
    token
}

pub async fn tokens_increase_on_independent_nodes<R: Adapter>() {
    let nodes = shared_primaries(3);
    let managers =
        [(); 2].map(|()| redlock::<R, _>(urls(&nodes), long_timeouts().build().unwrap()));
    let (key, fence) = (key("fenced"), key("fence"));
    let mut last = 0;
    for manager in managers.iter().cycle().take(20) {
        let token = next_token(manager, &key, &fence).await;
        assert!(token > last, "{token} after {last}");
        last = token;
        // The other manager has one attempt, which must not meet a key at a slow node.
        wait_until_idle(manager).await;
    }
    // The tokens follow the clock, in microseconds.
    assert!(last > 1_700_000_000_000_000, "{last}");
    // A minority may be ahead.
    let counter = |node: &Primary| node.get(&fence).unwrap().parse::<u64>().unwrap();
    assert!(nodes.iter().filter(|node| counter(node) >= last).count() >= 2);
    assert!(
        nodes.iter().all(|node| node.pttl(&fence) == -1),
        "a counter has no ttl"
    );
    assert_eq!(nodes_with_key(&nodes, &key), 0);
    for node in &nodes {
        node.del(&fence);
    }
}

/// Two of three nodes have counters that are ahead of the clock, and of each other.
pub async fn different_counters_cost_no_attempt<R: Adapter>() {
    let nodes = shared_primaries(3);
    // There is one attempt only.
    let manager = redlock::<R, _>(urls(&nodes), long_timeouts().build().unwrap());
    let (key, fence) = (key("ahead"), key("ahead-fence"));
    let ahead = 2_100_000_000_000_000_u64;
    nodes[0].set(&fence, &ahead.to_string());
    nodes[1].set(&fence, &(ahead + 10).to_string());
    let first = next_token(&manager, &key, &fence).await;
    assert!(first > ahead, "{first}");
    assert!(next_token(&manager, &key, &fence).await > first);
    for node in &nodes {
        node.del(&fence);
    }
}

pub async fn tokens_increase_while_a_minority_is_down<R: Adapter>() {
    let Some(nodes) = own_servers(3) else { return };
    let manager = redlock::<R, _>(urls(&nodes), long_timeouts().build().unwrap());
    let mut last = 0;
    for down in &nodes {
        down.freeze();
        for _ in 0..3 {
            let token = next_token(&manager, "fenced", "fence").await;
            assert!(token > last, "{token} after {last}");
            last = token;
        }
        down.thaw();
        let has_caught_up = || down.get("fence").is_some() && down.get("fenced").is_none();
        eventually::<R>(
            "the node executes what it has missed",
            HANG_LIMIT,
            has_caught_up,
        )
        .await;
    }
}

/// A counter that cannot be used costs the vote of its node only.
pub async fn invalid_counter_costs_one_vote<R: Adapter>() {
    let nodes = shared_primaries(3);
    let manager = redlock::<R, _>(urls(&nodes), long_timeouts().build().unwrap());
    let (key, fence) = (key("invalid"), key("invalid-fence"));
    for counter in [
        "-1",
        "one",
        "1.5",
        "",
        "9007199254740992",
        "9223372036854775807",
    ] {
        nodes[0].set(&fence, counter);
        assert!(next_token(&manager, &key, &fence).await > 0, "{counter:?}");
        wait_until_idle(&manager).await;
        assert_eq!(
            nodes[0].get(&fence).as_deref(),
            Some(counter),
            "it is not changed"
        );
        nodes[1].set(&fence, counter);
        let refused = manager
            .lock(key.clone())
            .fencing(fence.clone())
            .acquire()
            .await
            .unwrap_err();
        assert_matches!(refused, Error::NotAcquired(_));
        assert!(
            refused.to_string().contains("the fencing counter"),
            "{counter:?}: {refused}"
        );
        nodes[1].del(&fence);
    }
    for node in &nodes {
        node.del(&fence);
    }
}

/// By default, the tokens of one node go on from those that were small numbers.
pub async fn tokens_follow_the_clock_by_default<R: Adapter>() {
    let nodes = shared_primaries(1);
    let small = long_timeouts().fencing_by_clock(false).build().unwrap();
    let small: Manager<R> = Manager::single(nodes[0].url(), small).unwrap();
    let by_clock = Config::builder().operation_timeout(HANG_LIMIT).ttl(LONG);
    let by_clock = by_clock.build().unwrap();
    let by_clock: Manager<R> = Manager::single(nodes[0].url(), by_clock).unwrap();
    let (key, fence) = (key("clock"), key("clock-fence"));
    assert_eq!(next_token(&small, &key, &fence).await, 1);
    let large = next_token(&by_clock, &key, &fence).await;
    assert!(large > 1_700_000_000_000_000, "{large}");
    // A manager that turns it off goes on from there.
    assert_eq!(next_token(&small, &key, &fence).await, large + 1);
    // So does a server that has lost the counter.
    nodes[0].del(&fence);
    assert!(next_token(&by_clock, &key, &fence).await > large + 1);
    nodes[0].del(&fence);
}

pub async fn counter_is_checked_in_both_protocols<R: Adapter>() {
    crate::needs!(Resp3, RedisTypes);
    let nodes = shared_primaries(1);
    for protocol in ["resp2", "resp3"] {
        let url = format!("{}?protocol={protocol}", nodes[0].url());
        let manager: Manager<R> = Manager::single(url, long_timeouts().build().unwrap()).unwrap();
        let (key, fence) = (key("protocol"), key("protocol-fence"));
        let lock = manager.lock(key.clone()).fencing(fence.clone());

        let lease = lock.acquire().await.unwrap();
        assert_matches!(
            lock.acquire().await,
            Err(Error::NotAcquired(failure)) if failure.is_taken()
        );
        lease.extend(2 * LONG).await.unwrap();
        nodes[0].set(&key, "another client");
        assert_matches!(lease.extend(2 * LONG).await, Err(Error::LockLost(_)));
        assert_matches!(lease.release().await, Err(Error::LockLost(_)));
        nodes[0].del(&key);
        // Without fencing, other commands are used.
        let plain = manager.lock(key.clone()).acquire().await.unwrap();
        assert_matches!(
            manager.lock(key.clone()).acquire().await,
            Err(Error::NotAcquired(_))
        );
        plain.release().await.unwrap();

        let good = [
            ("9007199254740992", 9_007_199_254_740_993),
            ("9223372036854775806", i64::MAX as u64),
        ];
        for (counter, token) in good {
            nodes[0].set(&fence, counter);
            let lease = lock.acquire().await.unwrap();
            assert_eq!(lease.fencing_token().unwrap().get(), token, "{protocol}");
            lease.release().await.unwrap();
        }
        for counter in [
            "9223372036854775807",
            "-1",
            "-9223372036854775808",
            "one",
            "1.5",
            "",
        ] {
            nodes[0].set(&fence, counter);
            let refused = lock.acquire().await.unwrap_err();
            assert!(
                refused.to_string().contains("server error: ERR "),
                "{protocol} {counter:?}: {refused}"
            );
            assert_eq!(nodes[0].get(&key), None, "the lock is not taken");
            assert_eq!(
                nodes[0].get(&fence).as_deref(),
                Some(counter),
                "the counter is not changed"
            );
        }
        nodes[0].del(&fence);
    }
}
