//! One of three nodes is slow, stalls or restarts: where the line is, and what the log says.

use std::time::Duration;

use redlock_tests::harness::{HANG_LIMIT, Relay, Server, Stopwatch, Warnings, own_servers};
use redlock_tokio::{Config, Manager, NodeState};
use tokio::time::sleep;

fn manager(servers: &[Server]) -> Manager {
    let urls = servers.iter().map(|server| server.url());
    Manager::redlock(urls, Config::default()).unwrap()
}

/// Acquires and releases a lease until the condition holds.
async fn work_until(manager: &Manager, what: &str, condition: impl Fn() -> bool) {
    let watch = Stopwatch::start();
    while !condition() {
        assert!(watch.elapsed() < HANG_LIMIT, "{what}");
        drop(manager.lock("a").acquire_within(HANG_LIMIT).await.unwrap());
        sleep(Duration::from_millis(50)).await;
    }
}

async fn idle_until(what: &str, condition: impl Fn() -> bool) {
    let watch = Stopwatch::start();
    while !condition() {
        assert!(watch.elapsed() < HANG_LIMIT, "{what}");
        sleep(Duration::from_millis(50)).await;
    }
}

fn is_connected(manager: &Manager) -> bool {
    *manager.health().nodes()[0].state() == NodeState::Connected
}

#[tokio::test]
#[ignore = "slow"]
async fn line_leaves_a_slow_node_and_returns_when_that_is_quick() {
    let Some(servers) = own_servers(3) else {
        return;
    };
    let relays = Vec::from_iter(servers.iter().map(|it| Relay::start(it.address())));
    let manager = Manager::redlock(relays.iter().map(Relay::url), Config::default()).unwrap();

    // The slot of this tag is 3300, so the line begins at the node whose name sorts first.
    let resource = "{b}";
    let first = (0..3).min_by_key(|&node| relays[node].address()).unwrap();
    for server in &servers {
        server.set_px(resource, "another holder", 10 * HANG_LIMIT);
    }

    let has_line = |node: usize| !servers[node].keys_matching("*redlock-line*").is_empty();
    for delay in [Duration::from_millis(300), Duration::ZERO] {
        relays[first].delay_replies(delay);
        let is_expected = |node: usize| has_line(node) && (node == first) == delay.is_zero();

        // Each call takes a new place.
        let lock = manager.lock(resource);
        let call = async {
            loop {
                let limit = Duration::from_secs(1);
                lock.acquire_within(limit).await.unwrap_err();
            }
        };
        tokio::select! {
            () = call => {}
            () = idle_until("the line has moved", || (0..3).any(is_expected)) => {}
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn node_that_stalls_again_and_again_gives_one_alarm() {
    let Some(servers) = own_servers(3) else {
        return;
    };
    let (manager, warnings) = (manager(&servers), Warnings::record());
    let node = servers[0].address();
    work_until(&manager, "it is connected", || is_connected(&manager)).await;

    for _ in 0..4 {
        servers[0].freeze();
        work_until(&manager, "it is down", || !is_connected(&manager)).await;
        sleep(Duration::from_millis(500)).await;
        servers[0].thaw();
        work_until(&manager, "it is connected", || is_connected(&manager)).await;
    }
    assert_eq!(warnings.outages_of(node), ["node is down"]);
    assert!(warnings.count(node, "no reply in time") <= 1);

    idle_until("it is back", || warnings.outages_of(node).len() > 1).await;
    assert_eq!(warnings.outages_of(node), ["node is down", "node is back"]);
}

#[tokio::test]
#[ignore = "slow"]
async fn restart_is_a_warning_only_if_it_concerns_a_lease() {
    let Some(servers) = own_servers(1) else {
        return;
    };
    let (server, warnings) = (&servers[0], Warnings::record());
    let manager = Manager::single(server.url(), Config::default()).unwrap();
    let acquire = async |name| manager.lock(name).acquire_within(HANG_LIMIT).await.unwrap();
    acquire("a").await.release().await.unwrap();

    // The acquire ends after the restart guard, at whose end the restart is logged.
    server.restart();
    let _held = acquire("a").await;
    assert_eq!(warnings.count(server.address(), "server has restarted"), 0);

    server.restart();
    let _other = acquire("b").await;
    assert_eq!(warnings.count(server.address(), "server has restarted"), 1);
}
