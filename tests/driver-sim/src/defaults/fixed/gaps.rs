//! Shows each known gap in a scenario that must fail. To close a gap, delete its exemption, and
//! turn its scenario into a test that must pass.

use futures_util::future::join;
use redlock_claims::Claims;
use redlock_driver::{Lease, Locks};

use super::{
    acquire_as_only_holder, acquire_in_failover, break_two_dials, calm_scenario, lock, partition,
    require,
};
use crate::choices::{Choices, duration};
use crate::defaults::faults::{GUARD, TOLD_WITHIN};
use crate::defaults::{Deployment, line};
use crate::exemptions::Exemption;
use crate::fleet;
use crate::run::simulate;
use crate::scenario::{COUNTER, ConnectionKind, NodeFault, Scenario};
use crate::waiting::slow_node;
use crate::world::address::Routing;
use crate::world::cache::Policy;
use crate::world::handle::{World, pause};
use crate::world::queue::NAME;
use crate::world::replica::ReplicaState;
use crate::world::runtime::manager;
use crate::world::sentinel::SENTINELS;

/// Plays a scenario, and returns whether it has failed.
type Play = fn() -> bool;

const SCENARIOS: &[(Exemption, Play)] = &[
    (Exemption::Flush, flush),
    (Exemption::FlushDuringAcquire, flush_between_two_parts),
    (Exemption::BlockedClient, restart_under_a_blocked_holder),
    (Exemption::KeyWithoutHolder, restart_without_a_ticket),
    (Exemption::OldKeyReturns, snapshot_with_a_longer_key),
    (Exemption::SharedCounter, crash_under_a_shared_counter),
    (Exemption::LostRelease, failover_after_the_last_release),
    (Exemption::CrashOfQueue, crash_after_an_add),
    (Exemption::RepeatedAdd, failover_of_sentinel_during_an_add),
    (Exemption::OldPrimary, address_that_follows_after_the_pause),
    (Exemption::OldPrimary, start_before_the_address_follows),
    (Exemption::UnseenReplica, promotion_of_an_unseen_replica),
    (Exemption::NoInfo, eviction_without_info),
    (Exemption::SilentMember, line::fails_on_a_cluster),
    (
        Exemption::SplitLine,
        slow_node::is_overtaken_in_a_split_line,
    ),
    (Exemption::OwnConnection, restart_under_an_own_connection),
    (Exemption::DialBreaksTwice, failover_after_two_broken_dials),
    (
        Exemption::ShortReplicationTimeout,
        partition::fails_for_a_late_process,
    ),
    (
        Exemption::ColdStartBehindSidecars,
        fleet::fails_behind_sidecars,
    ),
];

#[test]
fn scenario_of_each_known_gap_fails() {
    let passed = SCENARIOS.iter().filter(|(_, fails)| !fails());
    let closed: Vec<_> = passed.map(|(gap, _)| gap).collect();
    assert!(closed.is_empty(), "closed, and listed as gaps: {closed:?}");
}

#[test]
fn each_known_gap_has_a_scenario() {
    for exemption in Exemption::ALL {
        let has_scenario = SCENARIOS.iter().any(|(gap, _)| gap == exemption);
        let is_gap = exemption.manual_entry().is_some();
        assert_eq!(has_scenario, is_gap, "{exemption:?}");
    }
}

fn flush() -> bool {
    fails(&["exclusion"], plain(), async |world| {
        let lease = lock(&world, 0).acquire().await.unwrap();
        world.state().flush(0);

        acquire_as_only_holder(&world, &lock(&world, 1), &lease, GUARD).await;
    })
}

fn flush_between_two_parts() -> bool {
    fails(&["told"], plain(), async |world| {
        let [manager, other] = [0, 1].map(|client| manager(&world, client));
        let later = ["b", "c", "d", "e", "f", "g", "h", "i"];
        let _held = other.lock_all(later).acquire().await.unwrap();
        let names = later.into_iter().chain(["a"]);
        let locks = Locks::new(names.map(|name| manager.lock(name)));

        let flush = async {
            pause(100).await;
            assert!(world.state().lock_at(0, "a").is_some());
            world.state().flush(0);
        };
        let (leases, ()) = join(locks.acquire_within(duration(GUARD)), flush).await;

        pause(2 * TOLD_WITHIN).await;
        require(&world, "told", !leases.unwrap().iter().all(Lease::is_valid));
    })
}

fn restart_under_a_blocked_holder() -> bool {
    fails(&["exclusion"], plain(), async |world| {
        let lease = lock(&world, 0).acquire().await.unwrap();
        world.state().block(0, 3 * GUARD);
        world.state().restart_empty(0, 10);

        acquire_as_only_holder(&world, &lock(&world, 1), &lease, GUARD).await;
    })
}

fn restart_without_a_ticket() -> bool {
    fails(&["span"], plain(), async |world| {
        let lease = lock(&world, 0).acquire().await.unwrap();
        let _ticket = lease.hand_over(duration(30_000)).await.unwrap();
        world.state().restart_empty(0, 10);

        let rival = lock(&world, 1).acquire_within(duration(GUARD)).await;
        require(&world, "span", rival.is_err());
    })
}

fn snapshot_with_a_longer_key() -> bool {
    fails(&["lost"], plain(), async |world| {
        let long = lock(&world, 0).ttl(duration(60_000));
        let earlier = long.acquire().await.unwrap();
        world.state().take_snapshot(0);
        earlier.release().await.unwrap();

        let lease = lock(&world, 1).acquire().await.unwrap();
        world.state().restart_from_snapshot(0, 10);
        pause(2 * GUARD).await;
        require(&world, "lost", lease.is_valid());
    })
}

fn crash_under_a_shared_counter() -> bool {
    fails(&["lost"], plain(), async |world| {
        let lock = lock(&world, 0).fencing(COUNTER);
        let earlier = lock.acquire().await.unwrap();
        world.state().take_snapshot(0);
        earlier.release().await.unwrap();

        pause(1_000).await;
        let lease = lock.acquire().await.unwrap();
        world.state().raise_saved_counter(0);
        world.state().restart_from_snapshot(0, 10);

        pause(2 * GUARD).await;
        require(&world, "lost", lease.is_valid());
    })
}

fn failover_after_the_last_release() -> bool {
    fails(&["leftover"], plain(), async |world| {
        let manager = manager(&world, 0);
        let lease = manager.lock("{a}job").acquire().await.unwrap();
        world.state().begin_fault(NodeFault::Failover, 0, 200);
        lease.release().await.unwrap();
        manager.close().await;

        pause(10_000).await;
        let key = world.state().lock_at(0, "{a}job");
        require(&world, "leftover", key.is_none());
    })
}

fn crash_after_an_add() -> bool {
    fails(&["loss"], plain(), async |world| {
        let queue = Claims::new(&manager(&world, 0), NAME).unwrap();
        world.state().take_snapshot(0);
        queue.add("item", "").await.unwrap();
        world.state().restart_from_snapshot(0, 10);

        pause(2 * GUARD).await;
        let has_item = world.state().has_item(0, "item");
        require(&world, "loss", has_item);
    })
}

fn failover_of_sentinel_during_an_add() -> bool {
    // The worker is much nearer than the producer, so it is the first at the new primary.
    let mut scenario = calm_scenario(Deployment::Sentinel, &mut Choices::new(0));
    scenario.clients[0].distances.fill(40);

    fails(&["once"], scenario, async |world| {
        let [producer, worker] = [0, 1].map(|it| Claims::new(&manager(&world, it), NAME).unwrap());
        producer.add("first", "").await.unwrap();
        let first = worker.try_claim().await.unwrap().unwrap();
        first.complete().await.unwrap();

        let fail_over_and_work = async {
            while !world.state().has_item(0, "item") {
                pause(1).await;
            }
            switch_primary(&world);

            let claim = worker.try_claim().await.unwrap().unwrap();
            claim.complete().await.unwrap();
        };
        join(producer.add("item", ""), fail_over_and_work)
            .await
            .0
            .unwrap();

        let again = worker.try_claim().await.unwrap();
        require(&world, "once", again.is_none());
    })
}

fn address_that_follows_after_the_pause() -> bool {
    fails(&["exclusion"], plain(), async |world| {
        let first = lock(&world, 0);
        first.acquire().await.unwrap().release().await.unwrap();
        world.state().synchronize(0);
        world.state().promote_beside_primary(60_000);

        let lease = first.acquire().await.unwrap();
        // The redials go on after the pause, but ever more seldom.
        pause(8_500).await;
        world.state().set_routing(Routing::Current);

        acquire_as_only_holder(&world, &lock(&world, 1), &lease, GUARD).await;
    })
}

fn start_before_the_address_follows() -> bool {
    fails(&["exclusion"], plain(), async |world| {
        world.state().promote_beside_primary(60_000);
        let lease = lock(&world, 0).acquire().await.unwrap();
        world.state().set_routing(Routing::Current);

        acquire_as_only_holder(&world, &lock(&world, 1), &lease, GUARD).await;
    })
}

fn promotion_of_an_unseen_replica() -> bool {
    fails(&["exclusion"], plain(), async |world| {
        let first = lock(&world, 0);
        world.state().disturb_replica(0, ReplicaState::Gone, 1_000);
        first.acquire().await.unwrap().release().await.unwrap();
        while !world.state().has_healthy_replica(0) {
            pause(100).await;
        }

        world.state().promote_beside_primary(60_000);
        world.state().set_routing(Routing::Current);
        let lease = first.acquire().await.unwrap();

        acquire_as_only_holder(&world, &lock(&world, 1), &lease, GUARD).await;
    })
}

fn eviction_without_info() -> bool {
    let scenario = Scenario {
        has_info: false,
        ..plain()
    };

    fails(&["exclusion"], scenario, async |world| {
        world.state().limit_memory(Policy::VolatileLru);
        let lease = lock(&world, 0).acquire().await.unwrap();
        world.state().evict(0);

        acquire_as_only_holder(&world, &lock(&world, 1), &lease, GUARD).await;
    })
}

fn restart_under_an_own_connection() -> bool {
    let mut scenario = plain();
    scenario.clients[0].connection = ConnectionKind::Own;

    fails(&["exclusion"], scenario, async |world| {
        let lease = lock(&world, 0).acquire().await.unwrap();
        world.state().restart_empty(0, 10);

        acquire_as_only_holder(&world, &lock(&world, 1), &lease, GUARD).await;
    })
}

fn failover_after_two_broken_dials() -> bool {
    fails(&["exclusion"], plain(), async |world| {
        let lock = lock(&world, 0);
        break_two_dials(&world, &lock).await;

        acquire_in_failover(&world, &lock).await;
    })
}

/// Promotes a replica that has all writes, and lets all sentinels report that at once.
fn switch_primary(world: &World) {
    let mut state = world.state();
    state.replace_primary(None);

    for node in SENTINELS {
        state.sentinel(node).epoch = 1;
        state.sentinel(node).primary = 1;
        state.publish(node, "+switch-master");
    }
}

fn plain() -> Scenario {
    calm_scenario(Deployment::Plain, &mut Choices::new(0))
}

/// Returns whether a scenario fails one of these checks. It must fail no other.
pub(super) fn fails<F>(checks: &[&str], scenario: Scenario, test: impl FnOnce(World) -> F) -> bool
where
    F: Future<Output = ()> + Send + 'static,
{
    let report = simulate(scenario, Choices::new(0), true, |world, _| test(world));

    let (failed, trace) = (report.failed_checks, report.trace.unwrap());
    assert!(
        failed.iter().all(|it| checks.contains(it)),
        "{trace}\n{failed:?}"
    );

    !failed.is_empty()
}
