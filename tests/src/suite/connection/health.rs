//! The states of nodes, as a probe finds them.

use redlock_driver::{Config, Manager, NodeState};

use crate::harness::{HANG_LIMIT, Stopwatch, own_servers};
use crate::suite::support::{Adapter, ms, redlock, sleep, urls};

pub async fn states_follow_nodes_that_are_frozen_or_killed<R: Adapter>() {
    let Some(nodes) = own_servers(3) else { return };
    let manager: Manager<R> = redlock(urls(&nodes), Config::default());
    assert!(
        manager
            .health()
            .nodes()
            .iter()
            .all(|node| *node.state() == NodeState::Unused)
    );
    probe_until(&manager, [true, true, true], true).await;

    // The probe does not wait for this node, because the others are a majority.
    nodes[0].freeze();
    probe_until(&manager, [false, true, true], true).await;
    nodes[1].kill();
    probe_until(&manager, [false, false, true], false).await;
    nodes[0].thaw();
    nodes[1].restart();
    probe_until(&manager, [true, true, true], true).await;

    manager.close().await;
    assert!(!manager.health().is_usable());
}

/// Probes until these nodes are connected, and the others are down.
async fn probe_until<R: Adapter>(manager: &Manager<R>, connected: [bool; 3], is_usable: bool) {
    let watch = Stopwatch::start();
    loop {
        let _ = manager.holder("health").await;
        let health = manager.health();
        let is_expected = health
            .nodes()
            .iter()
            .zip(connected)
            .all(|(node, connected)| match node.state() {
                NodeState::Connected => connected,
                NodeState::Down { .. } => !connected,
                _ => false,
            });
        if is_expected {
            return assert_eq!(health.is_usable(), is_usable, "{health:?}");
        }
        assert!(
            watch.elapsed() < HANG_LIMIT,
            "{health:?} instead of {connected:?}"
        );
        sleep::<R>(ms(50)).await;
    }
}
