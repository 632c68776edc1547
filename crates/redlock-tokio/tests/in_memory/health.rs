//! The states of nodes in `health()`, and the reasons of failures in `stats()`.

use std::sync::mpsc;
use std::time::Duration;

use redlock_tests::harness::Warnings;
use redlock_tokio::events::Event;
use redlock_tokio::{CauseKind, Config, Manager, MemoryServer, NodeState, Tokio};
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
