//! Managers take turns whatever their resources are called, however many there are, and whatever else they lock.

use std::cell::Cell;

use futures_util::future::join_all;
use redlock_driver::{Config, Lock, Manager};

use crate::choices::{Millis, duration};
use crate::scenario::Scenario;
use crate::seeds::size;
use crate::several::setup::{HOUR, hold, simulate, simulate_with};
use crate::world::handle::{World, pause};
use crate::world::runtime::Simulated;

const TURN: Millis = 300;

/// Lets each lock, which belongs to manager 0 or 1, hold one resource `turns` times. Returns the most leases in a row that
/// one manager got while a caller of the other one waited.
async fn most_passes(locks: Vec<(usize, Lock<Simulated>)>, turns: usize) -> u32 {
    let (waiting, passes) = (<[Cell<u32>; 2]>::default(), <[Cell<u32>; 2]>::default());
    let most = Cell::new(0);
    join_all(locks.iter().map(async |(own, lock)| {
        for _ in 0..turns {
            waiting[*own].set(waiting[*own].get() + 1);
            let lease = lock.acquire_within(HOUR).await.unwrap();
            waiting[*own].set(waiting[*own].get() - 1);
            passes[*own].set(0);
            passes[1 - own].set(passes[1 - own].get() + waiting[1 - own].get().min(1));
            most.set(most.get().max(passes[1 - own].get()));
            pause(TURN).await;
            lease.release().await.unwrap();
        }
    }))
    .await;
    most.get()
}

/// Returns [`most_passes`] for the worst of many resources, each of which has this many callers in both managers.
async fn contend(
    managers: &[Manager<Simulated>],
    resources: usize,
    callers: usize,
    turns: usize,
) -> u32 {
    let passes = join_all((0..resources).map(async |number| {
        let lock = |caller: usize| {
            (
                caller % 2,
                managers[caller % 2].lock(format!("account:{number}")),
            )
        };
        most_passes((0..2 * callers).map(lock).collect(), turns).await
    }));
    passes.await.into_iter().max().unwrap()
}

/// Acquires 250 resources a second, each of them once.
fn lock_other_names(world: &World, client: usize, manager: &Manager<Simulated>) {
    let (tasks, manager) = (world.clone(), manager.clone());
    world.spawn(async move {
        for number in 0..u64::MAX {
            let lock = manager.lock(format!("other:{client}:{number}"));
            tasks.spawn(async move { lock.acquire().await.unwrap().release().await.unwrap() });
            pause(4).await;
        }
    });
}

#[test]
fn no_manager_is_passed_over_for_more_than_three_turns() {
    for (nodes, resources, callers, far) in [
        (1, size(100, 1_000), 2, 1),
        (1, size(50, 1_000), 1, 30),
        (3, size(20, 1_000), 2, 30),
    ] {
        let distant = |scenario: &mut Scenario| scenario.clients[1].distances.fill(far);
        let passes = simulate_with(distant, nodes, 2, 1, async |world, managers| {
            (0..2).for_each(|client| lock_other_names(world, client, &managers[client]));
            contend(managers, resources, callers, 6 / callers).await
        });
        println!(
            "{resources} resources on {nodes} nodes, one manager {far} ms away: {passes} turns"
        );
        assert!(passes <= 3);
    }
}

#[test]
fn ten_waiters_for_each_of_many_resources_are_served_without_a_gap() {
    let resources = size(100, 1_000);
    simulate(1, 2, 1, async |world, managers| {
        let passes = contend(managers, resources, 5, 1).await;
        println!(
            "{} waiters are served in {} ms: {passes} turns",
            10 * resources,
            world.now()
        );
        assert!(passes <= 3 && world.now() < 11 * TURN);
    });
}

#[test]
fn turns_do_not_depend_on_a_round_trip_below_the_retry_delay() {
    let patient = |scenario: &mut Scenario| {
        let config = Config::builder()
            .operation_timeout(duration(5_000))
            .build()
            .unwrap();
        scenario
            .clients
            .iter_mut()
            .for_each(|client| client.config = config.clone());
    };
    let passes = simulate_with(patient, 1, 2, 200, async |_, managers| {
        contend(managers, 10, 2, 3).await
    });
    assert!(passes <= 3, "{passes} turns");
}

#[test]
fn shared_resource_need_not_be_the_first_of_several() {
    let distant = |scenario: &mut Scenario| scenario.clients[1].distances.fill(30);
    for sets in [
        &[["a", "m"], ["b", "m"]][..],
        &[["a", "m"], ["m", "z"]],
        &[["a", "m"]],
    ] {
        let passes = simulate_with(distant, 1, 2, 1, async |_, managers| {
            let several = sets.iter().map(|set| (0, managers[0].lock_all(*set)));
            most_passes(several.chain([(1, managers[1].lock("m"))]).collect(), 10).await
        });
        // The first lease of a `lock_all` does not know which resource the next caller shares with it.
        assert!(passes <= 4, "{passes} turns beside {sets:?}");
    }
}

#[test]
fn impatient_callers_do_not_make_their_manager_forget_the_line() {
    let passes = simulate(1, 2, 1, async |world, managers| {
        let impatient = managers[0]
            .lock("a")
            .configure(|settings| settings.retry_delay(duration(10)));
        world.spawn(async move {
            loop {
                pause(7).await;
                drop(impatient.acquire_within(duration(100)).await);
            }
        });
        most_passes(
            [0, 0, 1, 1]
                .map(|client| (client, managers[client].lock("a")))
                .into(),
            10,
        )
        .await
    });
    assert!(passes <= 3, "{passes} turns");
}

#[test]
fn burst_of_other_leases_does_not_close_the_line() {
    simulate(1, 2, 5, async |world, managers| {
        let _held = hold(&managers[0], &["a".to_owned()]).await;
        let lock = managers[1].lock("a");
        world.spawn(async move { drop(lock.acquire_within(HOUR).await) });
        // The place is renewed after 0.9 s, while these have no reply.
        pause(915).await;
        let burst = (0..3_000)
            .map(|number| managers[1].lock(format!("other:{number}")))
            .collect::<Vec<_>>();
        let _leases = join_all(burst.iter().map(Lock::try_acquire)).await;
        pause(2_000).await;
        let state = world.state();
        assert_eq!(
            state.servers[0]
                .lines
                .get(state.instant(), "a:redlock-line:{a}"),
            Some("1 1")
        );
    });
}
