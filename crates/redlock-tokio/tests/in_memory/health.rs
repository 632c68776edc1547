//! The states of nodes in `health()`, and the reasons of failures in `stats()`.

use std::sync::mpsc;
use std::time::Duration;

use redlock_tests::harness::Warnings;
use redlock_tokio::events::Event;
use redlock_tokio::{CauseKind, Config, Locks, Manager, MemoryServer, NodeState, Tokio};
use tokio::time::{sleep, timeout};

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn state(manager: &Manager, node: usize) -> NodeState {
    manager.health().nodes()[node].state().clone()
}

/// Returns for how long and why a node is down.
fn outage(manager: &Manager, node: usize) -> Option<(Duration, CauseKind)> {
    let NodeState::Down {
        duration, cause, ..
    } = state(manager, node)
    else {
        return None;
    };
    Some((duration, cause.kind()))
}

#[tokio::test(start_paused = true)]
async fn busy_node_is_not_down_while_it_replies_to_other_requests() {
    let server = MemoryServer::new(Tokio::default());
    let manager = Manager::single(&server, Config::default()).unwrap();
    let [first, second] = ["a", "b"].map(|name| manager.lock(name));

    server.set_reply_delay(ms(400));
    let behind = async {
        sleep(ms(10)).await;
        server.set_reply_delay(ms(800));
        second.try_acquire().await.unwrap_err();
        outage(&manager, 0)
    };
    let in_time = async {
        let lease = first.try_acquire().await.unwrap();
        server.set_reply_delay(ms(400));
        lease.release().await.unwrap();
    };

    assert_eq!(tokio::join!(in_time, behind).1, None);
}

#[tokio::test(start_paused = true)]
async fn node_that_freezes_after_a_reply_is_down_without_a_further_request() {
    let server = MemoryServer::new(Tokio::default());
    let manager = Manager::single(&server, Config::default()).unwrap();

    server.set_reply_delay(ms(20));
    let behind = async {
        sleep(ms(10)).await;
        server.lose_requests(true);
        manager.holder("b").await
    };
    let (replied, silent) = tokio::join!(manager.holder("a"), behind);

    assert!(replied.is_ok() && silent.is_err());
    assert!(outage(&manager, 0).is_some());
}

#[tokio::test(start_paused = true)]
async fn node_that_refuses_every_other_lease_is_logged_once_a_second() {
    let (server, warnings) = (MemoryServer::new(Tokio::default()), Warnings::record());
    let manager = Manager::single(&server, Config::default()).unwrap();
    for step in 0..20 {
        server.set_read_only(step % 2 == 0);
        assert_eq!(manager.probe("a").await.unwrap().is_usable(), step % 2 == 1);
        sleep(ms(100)).await;
    }
    let pair = ["node is refusing leases", "node is granting leases again"];
    assert_eq!(warnings.outages_of(server.name()), pair.repeat(2));
}

#[tokio::test(start_paused = true)]
async fn probe_waits_for_a_silent_minority_and_locks_nothing() {
    let servers = [(); 3].map(|()| MemoryServer::new(Tokio::default()));
    let manager = Manager::redlock(&servers, Config::default()).unwrap();
    servers[2].hang();
    assert!(
        timeout(ms(501), manager.probe("a"))
            .await
            .unwrap()
            .unwrap()
            .is_usable()
    );
    assert_eq!(outage(&manager, 2), Some((ms(0), CauseKind::Timeout)));
    assert_eq!(
        manager.health().to_string(),
        format!(
            "usable; {} is down for 0 s: no answer in time",
            servers[2].name()
        )
    );
    assert!(servers[0].keys().is_empty() && manager.probe("").await.is_err());
    manager.close().await;
    assert_eq!(
        manager.health().to_string(),
        "not usable: the manager is closed"
    );
    assert!(!manager.probe("a").await.unwrap().is_usable());
}

#[tokio::test(start_paused = true)]
async fn listener_gets_the_events_in_order_and_its_panic_costs_no_lease() {
    let server = MemoryServer::new(Tokio::default());
    let (manager, (sender, events)) = (
        Manager::single(&server, Config::default()).unwrap(),
        mpsc::channel(),
    );
    assert!(manager.set_listener(move |resource, event| {
        let name = match event {
            Event::AttemptFailed { .. } => "refused",
            Event::Acquired { .. } => "acquired",
            Event::RenewFailed { .. } => "not renewed",
            Event::Renewed { .. } => "renewed",
            Event::Released(_) => "released",
            _ => "other",
        };
        sender.send(format!("{resource} {name}")).unwrap();
        std::panic::resume_unwind(Box::new(()));
    }));
    assert!(!manager.set_listener(|_, _| ()));
    let refuse_for = async |time| {
        server.set_read_only(true);
        sleep(time).await;
        server.set_read_only(false);
    };
    let lock = manager.lock("a").auto_renew(ms(1_000));
    let lease = tokio::join!(refuse_for(ms(10)), lock.acquire_within(ms(5_000)))
        .1
        .unwrap();
    refuse_for(ms(1_100)).await;
    sleep(ms(2_000)).await;
    lease.release().await.unwrap();
    let mut events: Vec<_> = events.try_iter().collect();
    events.dedup();
    assert_eq!(
        events,
        [
            "a refused",
            "a acquired",
            "a not renewed",
            "a renewed",
            "a released"
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn taken_resource_is_transient_and_a_closed_manager_is_not() {
    let manager = Manager::single(MemoryServer::new(Tokio::default()), Config::default()).unwrap();
    let lock = manager.lock("a");
    let _lease = lock.acquire().await.unwrap();
    let waiting = tokio::join!(
        lock.acquire_within(ms(900)),
        lock.acquire_within(ms(100)),
        lock.try_acquire()
    );
    assert!(
        <[_; 3]>::from(waiting)
            .into_iter()
            .all(|result| result.unwrap_err().is_transient())
    );
    assert!(
        !manager
            .lock("")
            .try_acquire()
            .await
            .unwrap_err()
            .is_transient()
    );
    manager.close().await;
    assert!(!lock.try_acquire().await.unwrap_err().is_transient());
}

#[tokio::test(start_paused = true)]
async fn outage_keeps_its_beginning_and_is_logged_once() {
    let (server, warnings) = (MemoryServer::new(Tokio::default()), Warnings::record());
    let manager = Manager::single(&server, Config::default()).unwrap();
    let health = manager.health();
    let node = &health.nodes()[0];
    assert_eq!(
        (node.name(), node.state(), node.primary()),
        (server.name(), &NodeState::Unused, None)
    );
    assert!(health.is_usable());
    manager
        .lock("a")
        .acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    assert_eq!(state(&manager, 0), NodeState::Connected);

    server.refuse(true);
    manager.lock("a").try_acquire().await.unwrap_err();
    sleep(ms(2_000)).await;
    assert_eq!(
        outage(&manager, 0),
        Some((ms(2_000), CauseKind::Unreachable))
    );
    server.refuse(false);
    server.hang();
    manager.holder("a").await.unwrap_err();
    assert_eq!(outage(&manager, 0), Some((ms(2_500), CauseKind::Timeout)));
    assert!(!manager.health().is_usable());

    server.resume();
    manager.holder("a").await.unwrap();
    assert_eq!(state(&manager, 0), NodeState::Connected);
    assert_eq!(warnings.outages_of(server.name()), ["node is down"]);

    // No call and no reading of the health comes in between.
    sleep(ms(10_001)).await;
    assert_eq!(
        warnings.outages_of(server.name()),
        ["node is down", "node is back"]
    );
}

#[tokio::test(start_paused = true)]
async fn outages_are_logged_as_one_until_the_node_has_stayed_back() {
    let (server, warnings) = (MemoryServer::new(Tokio::default()), Warnings::record());
    let manager = Manager::single(&server, Config::default()).unwrap();
    let fail_and_recover = async |steady_millis| {
        for is_down in [true, false] {
            server.refuse(is_down);
            assert_eq!(manager.probe("a").await.unwrap().is_usable(), !is_down);
        }
        sleep(ms(steady_millis)).await;
    };

    for steady_millis in [200, 9_000, 9_000, 9_999] {
        fail_and_recover(steady_millis).await;
        assert_eq!(warnings.outages_of(server.name()), ["node is down"]);
    }

    sleep(ms(1)).await;
    fail_and_recover(0).await;
    assert_eq!(
        warnings.outages_of(server.name()),
        ["node is down", "node is back", "node is down"]
    );
}

#[tokio::test(start_paused = true)]
async fn reply_time_follows_a_node_that_becomes_slow() {
    let server = MemoryServer::new(Tokio::default());
    let manager = Manager::single(&server, Config::default()).unwrap();
    let reply_time = || manager.health().nodes()[0].reply_time();
    let read = async |count| {
        for _ in 0..count {
            manager.holder("a").await.unwrap();
        }
    };
    assert_eq!(reply_time(), None);

    read(1).await;
    assert_eq!(reply_time(), Some(ms(0)));

    server.set_reply_delay(ms(100));
    read(1).await;
    assert_eq!(reply_time(), Some(ms(0)));
    read(15).await;
    assert_eq!(reply_time(), Some(ms(100)));

    server.set_reply_delay(ms(2));
    read(1).await;
    assert_eq!(reply_time(), Some(ms(2)));
}

#[tokio::test(start_paused = true)]
async fn one_probe_or_lease_finds_a_silent_minority() {
    for by_lease in [false, true] {
        let servers = [(); 3].map(|()| MemoryServer::new(Tokio::default()));
        let manager = Manager::redlock(&servers, Config::default()).unwrap();
        servers[2].hang();
        let _lease = match by_lease {
            true => Some(manager.lock("a").acquire().await.unwrap()),
            false => manager.holder("a").await.map(|_| None).unwrap(),
        };
        sleep(ms(499)).await;
        assert_eq!(state(&manager, 2), NodeState::Unused);
        sleep(ms(101)).await;
        assert_eq!(outage(&manager, 2), Some((ms(100), CauseKind::Timeout)));
        assert!(manager.health().is_usable());
    }
}

#[tokio::test(start_paused = true)]
async fn node_is_down_for_late_replies_and_not_for_impatient_callers() {
    let server = MemoryServer::new(Tokio::default());
    let manager = Manager::single(&server, Config::default()).unwrap();
    server.set_reply_delay(ms(100));
    server.set("a", "another client", None);
    manager.lock("a").acquire_within(ms(10)).await.unwrap_err();
    timeout(ms(10), manager.holder("a")).await.unwrap_err();
    sleep(ms(5_000)).await;
    assert_eq!(state(&manager, 0), NodeState::Connected);

    server.set_reply_delay(ms(600));
    manager.lock("b").try_acquire().await.unwrap_err();
    sleep(ms(5_000)).await;
    assert_eq!(outage(&manager, 0), Some((ms(5_000), CauseKind::Timeout)));
}

#[tokio::test(start_paused = true)]
async fn node_is_down_until_its_restart_guard_is_over() {
    let server = MemoryServer::new(Tokio::default());
    let config = Config::builder()
        .ttl(ms(1_000))
        .restart_guard(ms(5_000))
        .build()
        .unwrap();
    let manager = Manager::single(&server, config).unwrap();
    server.restart_empty();
    manager.holder("a").await.unwrap();
    assert_eq!(outage(&manager, 0), Some((ms(0), CauseKind::Quarantined)));
    sleep(ms(4_000)).await;
    assert_eq!(
        outage(&manager, 0),
        Some((ms(4_000), CauseKind::Quarantined))
    );
    sleep(ms(1_000)).await;
    assert_eq!(state(&manager, 0), NodeState::Connected);
}

#[tokio::test(start_paused = true)]
async fn each_failed_call_counts_once_as_taken_or_unreachable() {
    let server = MemoryServer::new(Tokio::default());
    let manager = Manager::single(&server, Config::default()).unwrap();
    let (one, any) = (manager.lock("a"), manager.lock_any(["a", "b"]));
    let all = Locks::new([manager.lock("a"), manager.lock("b")]);
    let nine_calls = async || {
        one.acquire().await.unwrap_err();
        one.try_acquire().await.unwrap_err();
        one.acquire_within(ms(900)).await.unwrap_err();
        any.acquire().await.unwrap_err();
        any.try_acquire().await.unwrap_err();
        any.acquire_within(ms(900)).await.unwrap_err();
        all.acquire().await.unwrap_err();
        all.try_acquire().await.unwrap_err();
        all.acquire_within(ms(900)).await.unwrap_err();
        (manager.stats().taken, manager.stats().unreachable)
    };
    ["a", "b"]
        .into_iter()
        .for_each(|name| server.set(name, "another client", None));
    assert_eq!(nine_calls().await, (9, 0));
    server.refuse(true);
    assert_eq!(nine_calls().await, (9, 9));

    let before = manager.stats().not_acquired;
    one.acquire().await.unwrap_err();
    one.try_acquire().await.unwrap_err();
    one.acquire_within(ms(900)).await.unwrap_err();
    assert_eq!(manager.stats().not_acquired, before + 3);
}
