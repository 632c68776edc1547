//! Runs a service with the default settings on servers with a finite rate. It must serve about as much as they can, and
//! must not take a server that is only slow for an overloaded one.

mod service;

use futures_util::future::join;

pub(crate) use self::service::REFUSAL;
use self::service::{Call, Service};
use crate::choices::{Millis, duration};
use crate::scenario::NodeFault;
use crate::seeds::size;
use crate::several::setup::simulate;
use crate::world::handle::World;

/// How many cycles of an acquire and a release a server executes in a second.
const CAPACITY: u64 = 700;
const ORDINARY_RATE: u64 = 300;
const PATIENT: Call = Call::Within(10_000);

/// The numbers of nodes and managers, and the distance between them.
type Deployment = (usize, usize, Millis);

#[test]
fn service_recovers_from_a_peak() {
    on_each_deployment(async |_, service| {
        let peak = service.offer(2 * CAPACITY, 5).await;
        assert!(peak.served >= 5 * CAPACITY * 6 / 10);
        assert_eq!(peak.down, 0);

        expect_recovery(service).await;
    });
}

#[test]
fn service_recovers_from_a_stall() {
    on_each_deployment(async |world, service| {
        freeze(world, 3_000);
        let stall = service.offer(ORDINARY_RATE, 3).await;
        assert!(stall.down >= 2_000);
        assert_eq!(stall.refused, 0, "the errors name the outage");

        expect_recovery(service).await;
    });
}

#[test]
fn capacity_is_served_at_ten_times_the_load() {
    on_each_deployment(async |_, service| {
        service.offer(10 * CAPACITY, 5).await;

        let seconds = size(2, 30);
        let steady = service.offer(10 * CAPACITY, seconds).await;
        assert!(steady.served >= seconds * CAPACITY * 85 / 100);
        assert!(steady.failed <= steady.refused / 20);
        assert_eq!(steady.down, 0);
    });
}

#[test]
fn server_may_become_ten_times_slower_under_overload() {
    throttled((1, 1, 1), Call::Acquire, async |world, service| {
        service.offer(2 * CAPACITY, 3).await;
        world.state().backlog.server_rate = Some(2 * CAPACITY / 10);

        // The first silence may be a stall, so the old window is sent once more. Each takes this server 10 s.
        service.offer(ORDINARY_RATE, 22).await;

        let steady = service.offer(ORDINARY_RATE, 10).await;
        assert!(steady.served >= CAPACITY * 85 / 100);
    });
}

#[test]
fn callers_that_hang_up_do_not_prolong_a_peak() {
    throttled((1, 4, 1), Call::HangsUp(200), async |_, service| {
        service.offer(3 * CAPACITY, 5).await;
        expect_recovery(service).await;
    });
}

#[test]
fn capacity_and_a_standby_are_served_among_callers_that_hang_up() {
    throttled((1, 1, 1), Call::HangsUp(1_000), async |_, service| {
        service.offer(2 * CAPACITY, 4).await;

        let lock = service.manager().lock("standby");
        let standby = lock.acquire_within(duration(3_000));
        let (steady, acquired) = join(service.offer(2 * CAPACITY, 3), standby).await;
        assert!(steady.served >= 3 * CAPACITY * 8 / 10);
        assert!(acquired.unwrap().is_valid());
    });
}

#[test]
fn adds_wait_until_the_server_can_take_them() {
    throttled((1, 1, 1), Call::Add, async |_, service| {
        service.offer(0, 1).await;

        let peak = service.offer(6 * CAPACITY, 4).await;
        let rest = service.offer(0, 60).await;
        assert!(rest.served >= CAPACITY, "the server is behind");
        assert_eq!(peak.served + rest.served, 4 * 6 * CAPACITY);
    });
}

#[test]
fn refusal_is_quick_and_costs_no_command() {
    throttled((1, 1, 1), Call::TryAcquire, async |_, service| {
        let onset = service.offer(2 * CAPACITY, 4).await;

        let steady = service.offer(2 * CAPACITY, 4).await;
        assert_eq!(
            service.manager().stats().overloaded,
            onset.refused + steady.refused
        );
        assert!(steady.served >= 4 * CAPACITY * 95 / 100);
        assert!(steady.refused >= 3 * CAPACITY);
        assert_eq!(steady.failed, 0);
        assert!(steady.longest_acquire <= 1_000);
    });
}

#[test]
fn patient_calls_that_begin_together_all_succeed() {
    throttled((1, 1, 1), Call::Within(60_000), async |_, service| {
        // Lets the calls of the warm-up end, so that they are not counted.
        service.offer(0, 1).await;

        service.begin(10 * CAPACITY);
        assert_eq!(service.offer(0, 15).await.served, 10 * CAPACITY);
    });
}

#[test]
fn burst_on_a_new_manager_succeeds_at_a_distance() {
    for (calls, longest) in [(1_000, 500), (4_000, 1_000)] {
        simulate(1, 1, 60, async |world, managers| {
            let mut service = Service::new(world, managers, Call::TryAcquire);
            service.begin(calls);

            let burst = service.offer(0, 2).await;
            assert_eq!(burst.served, calls);
            assert!(burst.longest_acquire <= longest);
        });
    }
}

#[test]
fn server_that_is_slow_for_each_command_gets_all_calls() {
    for (distance, latency) in [(1, 300..=300), (1, 0..=300), (50, 200..=200)] {
        simulate(1, 1, distance, async |world, managers| {
            let mut service = Service::new(world, managers, Call::TryAcquire);
            service.offer(ORDINARY_RATE, 2).await;
            world.state().backlog.latency = Some(latency);

            for rate in [ORDINARY_RATE, 2 * ORDINARY_RATE] {
                let slow = service.offer(rate, 3).await;
                assert!(slow.served >= 2 * rate);
                assert_eq!(slow.refused, 0);
            }
        });
    }
}

#[test]
fn server_that_stalls_now_and_then_gets_all_calls() {
    for (distance, call, stall) in [
        (1, Call::TryAcquire, 400),
        (1, Call::Acquire, 700),
        (50, Call::Acquire, 700),
    ] {
        simulate(1, 1, distance, async |world, managers| {
            let mut service = Service::new(world, managers, call);
            let mut served = service.offer(ORDINARY_RATE, 1).await.served;
            for _ in 0..4 {
                freeze(world, stall);
                served += service.offer(ORDINARY_RATE, 2).await.served;
            }

            served += service.offer(0, 1).await.served;
            assert_eq!(served, 9 * ORDINARY_RATE);
        });
    }
}

fn on_each_deployment(play: impl AsyncFn(&World, &mut Service<'_>)) {
    let deployments = [(1, 1, 1), (1, 32, 1), (3, 4, 1), (1, 4, 50)];

    for (number, deployment) in deployments.into_iter().enumerate() {
        let calls = [PATIENT, Call::Acquire].into_iter().cycle().skip(number);
        for call in calls.take(size(1, 2)) {
            throttled(deployment, call, &play);
        }
    }
}

/// Plays an event after a second at the ordinary rate, and demands that a leader keeps its lease.
fn throttled(deployment: Deployment, call: Call, play: impl AsyncFn(&World, &mut Service<'_>)) {
    println!("{deployment:?}, {call:?}");
    let (nodes, clients, distance) = deployment;

    simulate(nodes, clients, distance, async |world, managers| {
        world.state().backlog.server_rate = Some(2 * CAPACITY);
        let mut service = Service::new(world, managers, call);
        let leader = service.lead().await;
        service.offer(ORDINARY_RATE, 1).await;

        play(world, &mut service).await;
        assert!(leader.is_valid());
    });
}

/// Demands the ordinary rate from the fifth second on.
async fn expect_recovery(service: &mut Service<'_>) {
    service.offer(ORDINARY_RATE, 4).await;

    for _ in 0..size(1, 8) {
        let calm = service.offer(ORDINARY_RATE, 2).await;
        assert!(calm.served >= 2 * ORDINARY_RATE * 95 / 100);
    }
}

fn freeze(world: &World, span: Millis) {
    // No node is listed as faulty, so this allows no other faults.
    world.state().has_faults = true;
    for node in 0..world.scenario.nodes {
        world.state().begin_fault(NodeFault::Freeze, node, span);
    }
}
