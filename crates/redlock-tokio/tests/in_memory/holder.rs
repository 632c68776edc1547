//! Labels, and who holds a resource.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::assert_matches;
use std::time::{Duration, SystemTime};

use redlock_tokio::{Config, ConfigError, Error, Manager, MemoryServer, Node, Renewal, Tokio};
use tokio::time::{Instant, sleep, timeout};

const MINUTE: Duration = Duration::from_secs(60);

fn three_nodes() -> ([MemoryServer; 3], Manager) {
    let servers = [(); 3].map(|()| MemoryServer::new(Tokio::default()));
    let manager = Manager::redlock(&servers, Config::default()).unwrap();
    (servers, manager)
}

#[tokio::test(start_paused = true)]
async fn each_kind_of_lock_stores_its_label() {
    let (servers, manager) = three_nodes();
    for lease in [
        manager.lock("a").label("the label").acquire().await,
        manager
            .lock_all(["b", "c"])
            .label("the label")
            .fencing("counter")
            .acquire()
            .await,
        manager
            .lock_any(["a", "d"])
            .label("the label")
            .acquire()
            .await,
    ] {
        let lease = lease.unwrap();
        let holder = manager.holder(lease.resource()).await.unwrap().unwrap();
        assert_eq!(
            (holder.label(), holder.pid()),
            (Some("the label"), Some(std::process::id()))
        );
        assert!(holder.host().is_some() && !holder.is_released());
        assert!(!format!("{holder:?}").contains(lease.token().to_hex().as_str()));
        lease.extend(MINUTE).await.unwrap();
        for resource in lease.resources() {
            assert_eq!(
                manager.holder(&**resource).await.unwrap().as_ref(),
                Some(&holder)
            );
        }
        lease.release().await.unwrap();
    }
    assert_eq!(manager.holder("a").await, Ok(None));
    assert!(servers.iter().all(|server| server.keys() == ["counter"]));
}

#[tokio::test(start_paused = true)]
async fn since_leaves_out_the_wait() {
    let (servers, manager) = three_nodes();
    let other = Manager::redlock(&servers, Config::default()).unwrap();
    let (first, lock) = (
        other.lock("r").acquire().await.unwrap(),
        manager.lock("r").label(""),
    );
    let (second, released_at) = tokio::join!(lock.acquire_within(MINUTE), async {
        sleep(Duration::from_secs(1)).await;
        // The wall clock is not paused.
        std::thread::sleep(Duration::from_millis(5));
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap();
        first.release().await.unwrap();
        now
    });
    let since = manager.holder("r").await.unwrap().unwrap().since().unwrap();
    assert!(
        since
            .duration_since(SystemTime::UNIX_EPOCH)
            .unwrap()
            .as_millis()
            >= released_at.as_millis()
    );
    second.unwrap().release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_kept_span_shows_that_its_holder_has_ended() {
    let (_servers, manager) = three_nodes();
    let lock = manager.lock("r").label("job").hold_at_least(MINUTE);
    let running = lock
        .run(async |_| manager.holder("r").await)
        .await
        .unwrap()
        .unwrap()
        .unwrap();
    let kept = manager.holder("r").await.unwrap().unwrap();
    assert!(kept.is_released() && !running.is_released());
    assert_eq!((kept.label(), kept.since()), (Some("job"), running.since()));
}

#[tokio::test(start_paused = true)]
async fn silent_nodes_matter_only_if_they_could_complete_a_majority() {
    let ([a, b, c], manager) = three_nodes();
    a.set("r", "foreign", None);
    b.set("r", "another", None);
    assert_eq!(manager.holder("r").await, Ok(None));
    c.hang();
    let unknown = manager.holder("r").await.unwrap_err().to_string();
    assert_eq!(
        unknown,
        format!(
            "the holder is unknown; Redis at {}: no answer in time",
            c.name()
        )
    );
    b.set("r", "foreign", None);
    let begun = Instant::now();
    let holder = manager.holder("r").await.unwrap().unwrap();
    assert_eq!(
        (holder.label(), holder.since(), begun.elapsed()),
        (None, None, Duration::ZERO)
    );
}

#[tokio::test(start_paused = true)]
async fn a_watch_reports_holders_outages_and_its_end() {
    let (servers, manager) = three_nodes();
    let mut watch = manager.watch_holder("r");
    assert_eq!(watch.next().await, Some(Ok(None)));
    assert!(
        timeout(MINUTE + Duration::from_millis(500), watch.next())
            .await
            .is_err()
    );

    let begun = Instant::now();
    let lease = manager
        .lock("r")
        .label("one")
        .auto_renew(Renewal::ThirdOfTtl)
        .acquire()
        .await
        .unwrap();
    assert_eq!(
        watch.next().await.unwrap().unwrap().unwrap().label(),
        Some("one")
    );
    assert_eq!(begun.elapsed(), Duration::ZERO);
    assert!(
        timeout(MINUTE, watch.next()).await.is_err(),
        "a renewal is no change"
    );
    lease.release().await.unwrap();
    assert_eq!(watch.next().await, Some(Ok(None)));

    servers.iter().for_each(MemoryServer::hang);
    assert_matches!(watch.next().await, Some(Err(Error::HolderUnknown(_))));
    assert!(
        timeout(MINUTE, watch.next()).await.is_err(),
        "an outage is reported once"
    );
    servers.iter().for_each(MemoryServer::resume);
    assert_eq!(watch.next().await, Some(Ok(None)));

    manager.close().await;
    assert_eq!(
        [watch.next().await, watch.next().await, watch.next().await],
        [Some(Err(Error::Closed)), None, None]
    );
}

#[tokio::test(start_paused = true)]
async fn control_characters_are_refused_in_labels_and_escaped_in_holders() {
    let (servers, manager) = three_nodes();
    for label in ["a\n", "\u{1b}[2J", "\u{202e}", &"ü".repeat(129)] {
        let refused = manager.lock("r").label(label).acquire().await.unwrap_err();
        assert_matches!(refused, Error::Config(ConfigError::InvalidLabel { .. }));
    }
    for server in servers {
        server.set("r", &("a".repeat(40) + " v1 1 2 h\n \u{1b}[2J"), None);
    }
    assert_eq!(
        manager.holder("r").await.unwrap().unwrap().to_string(),
        r"process 2 on h\n (\x1b[2J)"
    );
}

#[tokio::test(start_paused = true)]
async fn a_transport_of_the_user_says_that_it_has_no_holders() {
    let transport: std::sync::Arc<[Node]> = [].into();
    let manager = Manager::single(Node::transport("own", transport), Config::default()).unwrap();
    for error in [
        manager.lock("r").label("").acquire().await.unwrap_err(),
        manager.holder("r").await.unwrap_err(),
    ] {
        assert_matches!(error, Error::Config(ConfigError::Unsupported { .. }));
    }
}

#[tokio::test(start_paused = true)]
async fn the_receiver_of_a_lease_stores_its_own_label() {
    let (_servers, manager) = three_nodes();
    let ticket = manager
        .lock("r")
        .label("giver")
        .acquire()
        .await
        .unwrap()
        .hand_over(MINUTE)
        .await
        .unwrap();
    assert_eq!(
        manager.holder("r").await.unwrap().unwrap().label(),
        Some("giver")
    );
    let lease = manager
        .lock("r")
        .label("receiver")
        .take_over(&ticket)
        .await
        .unwrap();
    assert_eq!(
        manager.holder("r").await.unwrap().unwrap().label(),
        Some("receiver")
    );
    lease.release().await.unwrap();
}
