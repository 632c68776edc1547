//! Acquires on real servers: who gets the lease, and which error the others get.

use std::assert_matches;

use redlock_driver::{
    Config, ConfigError, Error, Manager, NotAcquired, NotAcquiredReason, Obstacle, Outcome,
};

use crate::harness::{HANG_LIMIT, Stopwatch, own_servers, shared_primaries, unused_address};
use crate::suite::support::{
    Adapter, LONG, WITHOUT_WAITING, by_deadline, eventually, key, long_timeouts, ms,
    nodes_with_key, redlock, rounds, sleep, timed, urls, wait_until_idle,
};

fn refusal(error: Error) -> NotAcquired {
    match error {
        Error::NotAcquired(failure) => failure,
        other => panic!("{other}"),
    }
}

fn outcomes(failure: &NotAcquired) -> Vec<&Outcome> {
    failure
        .quorum
        .nodes
        .iter()
        .map(|report| &report.outcome)
        .collect()
}

pub async fn lease_is_acquired_extended_and_released<R: Adapter>() {
    let nodes = shared_primaries(3);
    for nodes in [&nodes[..1], &nodes[..]] {
        let config = long_timeouts().build().unwrap();
        let manager: Manager<R> = match nodes {
            [only] => Manager::single(only.url(), config).unwrap(),
            _ => redlock(urls(nodes), config),
        };
        let key = key("plain");
        let lease = manager.lock(key.clone()).acquire().await.unwrap();
        assert!(lease.is_valid() && lease.valid_for() <= LONG - LONG / 100 - ms(2));
        let token = lease.token().to_hex();
        // A majority has the key first, the other nodes a moment later.
        eventually::<R>("the key on every node", HANG_LIMIT, || {
            nodes
                .iter()
                .all(|node| node.get(&key).as_deref() == Some(token.as_str()))
        })
        .await;
        assert!(
            nodes
                .iter()
                .all(|node| (1..=LONG.as_millis() as i64).contains(&node.pttl(&key)))
        );

        let refused = refusal(manager.lock(key.clone()).try_acquire().await.unwrap_err());
        assert_eq!(refused.reason, NotAcquiredReason::Taken);

        lease.extend(2 * LONG).await.unwrap();
        assert!(lease.valid_for() > LONG);
        lease.release().await.unwrap();
        eventually::<R>("no key on any node", HANG_LIMIT, || {
            nodes_with_key(nodes, &key) == 0
        })
        .await;
        let again = manager.lock(key).try_acquire().await.unwrap();
        assert_ne!(again.token().to_hex(), token);
        again.release().await.unwrap();
    }
}

pub async fn acquire_without_a_quorum_fails_at_the_deadline<R: Adapter>() {
    let Some(nodes) = own_servers(3) else { return };
    let config = Config::builder()
        .ttl(ms(1_000))
        .attempts(1)
        .build()
        .unwrap();
    let manager = redlock::<R, _>(urls(&nodes), config);
    // Connects first, so that the deadline finds the commands sent.
    drop(
        manager
            .lock("connect")
            .configure(|_| long_timeouts())
            .acquire()
            .await
            .unwrap(),
    );
    wait_until_idle(&manager).await;
    nodes[1..].iter().for_each(|node| node.freeze());
    // The default operation timeout is a fifth of the ttl.
    let (refused, _) = by_deadline::<R, _>(ms(200), manager.lock("unreachable").acquire()).await;
    let failure = refusal(refused.unwrap_err());
    assert_eq!(failure.reason, NotAcquiredReason::Unreachable);
    let message = failure.to_string();
    assert!(
        message.contains(nodes[1].address()) && message.contains("no answer in 200 ms"),
        "{message}"
    );
    nodes[1..].iter().for_each(|node| node.thaw());
    wait_until_idle(&manager).await;
    eventually::<R>("no key is left", HANG_LIMIT, || {
        nodes_with_key(&nodes, "unreachable") == 0
    })
    .await;
}

pub async fn late_set_is_deleted<R: Adapter>() {
    let Some(nodes) = own_servers(3) else { return };
    nodes[0].set("late", "another client");
    nodes[1].set("late", "another client");
    let manager = redlock::<R, _>(urls(&nodes), long_timeouts().build().unwrap());
    // Connects before the fault, so that the fault delays the command and not the connect.
    drop(manager.lock("connect").acquire().await.unwrap());
    wait_until_idle(&manager).await;
    let sets = nodes[2].command_calls("set");
    nodes[2].freeze();
    let failure = refusal(manager.lock("late").acquire().await.unwrap_err());
    assert_eq!(failure.reason, NotAcquiredReason::Taken);
    nodes[2].thaw();
    wait_until_idle(&manager).await;
    assert_eq!(nodes[2].command_calls("set"), sets + 1, "it arrived late");
    assert_eq!(nodes[2].get("late"), None);
    assert_eq!(nodes[0].get("late").as_deref(), Some("another client"));
}

pub async fn unreachable_minority_does_not_delay_acquire<R: Adapter>() {
    let nodes = shared_primaries(2);
    let dead = unused_address();
    let all = [nodes[0].url(), nodes[1].url(), format!("redis://{dead}")];
    let manager = redlock::<R, _>(all, long_timeouts().build().unwrap());
    let key = key("minority-down");
    let (lease, took) = timed(manager.lock(key.clone()).acquire()).await;
    lease.unwrap().release().await.unwrap();
    assert!(
        took < WITHOUT_WAITING,
        "it waits for the dead node: {took:?}"
    );

    // The error names the node that is down.
    nodes[0].set(&key, "another client");
    let failure = refusal(manager.lock(key.clone()).acquire().await.unwrap_err());
    assert!(
        failure
            .to_string()
            .contains(&format!("{dead}: unreachable")),
        "{failure}"
    );
    nodes[0].del(&key);
}

pub async fn failure_reasons_are_distinguished<R: Adapter>() {
    let nodes = shared_primaries(3);
    let config = long_timeouts()
        .attempts(2)
        .retry_delay(ms(20))
        .build()
        .unwrap();
    let closed = || format!("redis://{}", unused_address());
    let key = key("reasons");
    nodes
        .iter()
        .for_each(|node| node.set(&key, "another client"));

    // (a) Another client's key on all nodes.
    let manager = redlock::<R, _>(urls(&nodes), config.clone());
    let taken = refusal(manager.lock(key.clone()).acquire().await.unwrap_err());
    assert_eq!(taken.reason, NotAcquiredReason::Taken);
    assert!(
        outcomes(&taken)
            .iter()
            .filter(|outcome| ***outcome == Outcome::No)
            .count()
            >= 2,
        "{taken}"
    );
    assert!(taken.is_taken());

    // (b) All ports are closed.
    let manager = redlock::<R, _>([closed(), closed(), closed()], config.clone());
    let unreachable = refusal(manager.lock(key.clone()).acquire().await.unwrap_err());
    assert_eq!(unreachable.reason, NotAcquiredReason::Unreachable);
    assert!(
        outcomes(&unreachable)
            .iter()
            .all(|outcome| matches!(outcome, Outcome::Fault(_))),
        "{unreachable}"
    );

    // (c) One key of another client, two closed ports. The reason is the same if the closed ports decide the only
    // attempt.
    for attempts in [1, 2] {
        let config = config.to_builder().attempts(attempts).build().unwrap();
        let manager = redlock::<R, _>([nodes[0].url(), closed(), closed()], config);
        let mixed = refusal(manager.lock(key.clone()).acquire().await.unwrap_err());
        assert_eq!(mixed.reason, NotAcquiredReason::Mixed, "{mixed}");
        assert_eq!(*outcomes(&mixed)[0], Outcome::No, "{mixed}");
        assert!(
            outcomes(&mixed)[1..]
                .iter()
                .all(|outcome| matches!(outcome, Outcome::Fault(_))),
            "{mixed}"
        );
    }

    // (d) `acquire_within` times out.
    let manager = redlock::<R, _>(urls(&nodes), config);
    let (waited, took) =
        by_deadline::<R, _>(ms(200), manager.lock(key.clone()).acquire_within(ms(200))).await;
    let waited = refusal(waited.unwrap_err());
    assert_matches!(
        waited.reason,
        NotAcquiredReason::WaitedInVain {
            seen: Obstacle::Taken,
            ..
        },
        "{waited}"
    );
    assert!(took >= ms(100), "{took:?}");
    assert_eq!(outcomes(&waited).len(), 3);
    let once = refusal(
        manager
            .lock(key.clone())
            .acquire_within(ms(0))
            .await
            .unwrap_err(),
    );
    assert!(
        once.is_taken(),
        "a patience of zero allows one attempt: {once}"
    );

    let all_different = [
        taken.to_string(),
        unreachable.to_string(),
        waited.to_string(),
    ];
    assert!(
        all_different
            .iter()
            .all(|a| all_different.iter().filter(|b| a == *b).count() == 1)
    );
    nodes
        .iter()
        .for_each(|node| assert_eq!(node.get(&key).as_deref(), Some("another client")));
    nodes.iter().for_each(|node| assert!(node.del(&key)));
}

pub async fn even_node_counts_are_rejected<R: Adapter>() {
    let urls =
        |count: usize| (0..count).map(|index| format!("redis://127.0.0.1:{}", 7_000 + index));
    for count in [0, 1, 2, 4] {
        let refused = Manager::<R>::redlock(urls(count), Config::default()).unwrap_err();
        assert_eq!(refused, ConfigError::NodeCount { given: count });
    }
}

/// One node has another client's key, one has no key, and one is down.
pub async fn tie_ends_the_attempt<R: Adapter>() {
    let nodes = shared_primaries(2);
    let key = key("tie");
    nodes[0].set(&key, "another client");
    let down = format!("redis://{}", unused_address());
    let manager = redlock::<R, _>(
        [nodes[0].url(), nodes[1].url(), down],
        long_timeouts().build().unwrap(),
    );
    let (refused, took) = timed(manager.lock(key.clone()).acquire()).await;
    assert_eq!(
        refusal(refused.unwrap_err()).reason,
        NotAcquiredReason::Mixed
    );
    assert!(took < WITHOUT_WAITING, "{took:?}");
    eventually::<R>("our key is deleted", HANG_LIMIT, || {
        nodes[1].get(&key).is_none()
    })
    .await;
    nodes[0].del(&key);
}

pub async fn duplicate_nodes_are_rejected<R: Adapter>() {
    let (a, b) = ("redis://127.0.0.1:7001", "redis://127.0.0.1:7002");
    // Another database or user of a server is the same node.
    for twice in [
        [a, a, b],
        [a, b, "redis://127.0.0.1:7001/5"],
        [a, b, "redis://user:secret@127.0.0.1:7001"],
    ] {
        let refused = Manager::<R>::redlock(twice, Config::default()).unwrap_err();
        assert_matches!(refused, ConfigError::DuplicateNode { .. });
        assert!(
            refused
                .to_string()
                .starts_with("127.0.0.1:7001 is given twice"),
            "{refused}"
        );
    }
}

pub async fn zero_retry_delay_is_no_busy_loop<R: Adapter>() {
    let nodes = shared_primaries(1);
    let key = key("no-delay");
    nodes[0].set(&key, "another client");
    // Without a line, because attempts are left out until the place in it is known.
    let config = long_timeouts()
        .attempts(100)
        .retry_delay(ms(0))
        .wake_on_release(false)
        .build()
        .unwrap();
    let manager: Manager<R> = Manager::single(nodes[0].url(), config).unwrap();
    let watch = Stopwatch::start();
    let failure = refusal(manager.lock(key.clone()).acquire().await.unwrap_err());
    assert_eq!(failure.reason, NotAcquiredReason::Taken);
    // 100 attempts with at least 1 ms between them.
    assert!(watch.elapsed() >= ms(99), "{:?}", watch.elapsed());
    assert_eq!(manager.stats().attempts_failed, 99);
    nodes[0].del(&key);
}

pub async fn killed_minority_does_not_delay_later_acquires<R: Adapter>() {
    crate::needs!(ServerErrors);
    let Some(nodes) = own_servers(5) else { return };
    let manager = redlock::<R, _>(urls(&nodes), long_timeouts().build().unwrap());
    let lock = manager.lock("killed");
    lock.acquire().await.unwrap().release().await.unwrap();
    // All nodes have got a delete by then. The test blocks the only thread while it kills a server.
    eventually::<R>("no key on any node", HANG_LIMIT, || {
        nodes_with_key(&nodes, "killed") == 0
    })
    .await;
    nodes[4].kill();
    // There is only one attempt, and none waits for its operation timeout.
    for _ in 0..rounds(1_000) {
        let (lease, took) = timed(lock.acquire()).await;
        lease.unwrap().release().await.unwrap();
        assert!(took < WITHOUT_WAITING, "{took:?}");
    }
}

pub async fn waiting_caller_acquires_after_release_and_expiry<R: Adapter>() {
    let nodes = shared_primaries(3);
    let manager = redlock::<R, _>(
        urls(&nodes),
        long_timeouts().retry_delay(ms(20)).build().unwrap(),
    );
    let lock = manager.lock(key("next"));
    let lease = lock.acquire().await.unwrap();
    // First the lease is released.
    let release = async {
        sleep::<R>(ms(150)).await;
        lease.release().await.unwrap();
    };
    let (next, ()) = futures_util::future::join(lock.acquire_within(HANG_LIMIT), release).await;
    let next = next.unwrap();
    // Then it expires, because a crashed process releases nothing.
    next.extend(ms(1_500)).await.unwrap();
    let (watch, left) = (Stopwatch::start(), next.valid_for());
    std::mem::forget(next);
    let next = lock.acquire_within(HANG_LIMIT).await.unwrap();
    assert!(watch.elapsed() >= left, "{:?} of {left:?}", watch.elapsed());
    next.release().await.unwrap();
}

pub async fn callers_of_one_manager_are_served_in_order<R: Adapter>() {
    let nodes = shared_primaries(3);
    let manager = redlock::<R, _>(urls(&nodes), long_timeouts().build().unwrap());
    let lock = manager.lock(key("queue"));
    // The first release tries out commands, so it may arrive after the next acquire.
    lock.acquire().await.unwrap().release().await.unwrap();
    let served = std::sync::Mutex::new(Vec::new());
    let callers = (0..8).map(async |number| {
        let lease = lock.acquire_within(LONG).await.unwrap();
        served.lock().unwrap().push(number);
        sleep::<R>(ms(5)).await;
        lease.release().await.unwrap();
    });
    futures_util::future::join_all(callers).await;
    assert_eq!(*served.lock().unwrap(), (0..8).collect::<Vec<_>>());
    assert_eq!(
        manager.stats().attempts_failed,
        0,
        "only the caller whose turn it is asks the nodes"
    );
}
