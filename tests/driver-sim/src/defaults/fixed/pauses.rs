//! Calls keep their limits and their order through each kind of pause.

mod line;

use std::sync::Mutex;

use futures_util::future::{join, join_all};
use redlock_core::Error;
use redlock_driver::{Locks, Manager};

use super::{calm_scenario, evict_for_a_second, play_cases, require, require_ok};
use crate::choices::{Choices, Millis, duration};
use crate::defaults::Deployment;
use crate::defaults::faults::GUARD;
use crate::scenario::Scenario;
use crate::world::address::{PAUSE, Routing};
use crate::world::cache::Policy;
use crate::world::handle::{World, pause};
use crate::world::replica::ReplicaState;
use crate::world::runtime::{Simulated, manager};

#[test]
fn callers_of_one_lock_keep_their_order() {
    let limits = [None, Some(duration(PAUSE + GUARD))];
    let cases = Pause::ALL.map(|kind| limits.map(|limit| (kind, limit)));

    let cases = cases.into_iter().flatten();
    play_cases(cases, scenario, async |world, (kind, limit)| {
        let lock = kind.begin(&world).await.lock("{a}shared");
        let served = Mutex::new(Vec::new());

        let (world, lock, order) = (&world, &lock, &served);
        let call = |number: Millis| async move {
            pause(number * 150).await;
            let lease = match limit {
                Some(limit) => lock.acquire_within(limit).await,
                None => lock.acquire().await,
            };

            if let Some(lease) = require_ok(world, lease) {
                order.lock().unwrap().push(number);
                require_ok(world, lease.release().await);
            }
        };
        join_all((0..20).map(call)).await;

        require(world, "order", served.into_inner().unwrap().is_sorted());
    });
}

#[test]
fn limit_begins_after_the_pause_unless_a_replica_is_lost() {
    let cases = Pause::ALL.map(|kind| Call::ALL.map(|call| (kind, call)));

    let cases = cases.into_iter().flatten();
    play_cases(cases, scenario, async |world, (kind, call)| {
        let manager = kind.begin(&world).await;
        let begun = world.now();

        // Each caller keeps what it gets, so the last one finds all taken after the pause.
        let caller = async || {
            (
                call.acquire_within(&manager, "{a}").await,
                world.now() - begun,
            )
        };
        let results = join_all([caller(), caller(), caller()]).await;

        let (acquired, failed): (Vec<_>, Vec<_>) = results.iter().partition(|(it, _)| it.is_ok());
        let (holders, paused) = match kind {
            Pause::LostReplica => (0, 0),
            _ => (call.resources(), GUARD),
        };
        require(&world, "progress", acquired.len() == holders);

        let in_time = paused + LIMIT / 2..=paused + LIMIT + SLACK;
        for (_, took) in failed {
            let message = format_args!("it has failed after {took} ms");
            world
                .state()
                .require("deadline", in_time.contains(took), message);
        }
    });
}

#[test]
fn guard_after_a_lost_replica_prolongs_a_limit_only_by_its_own_time() {
    let scenario = |_, choices: &mut Choices| calm_scenario(Deployment::Plain, choices);

    play_cases([3_000, 4_500], scenario, async |world, follows_after| {
        let lock = super::lock(&world, 0);
        lock.acquire().await.unwrap().release().await.unwrap();
        world.state().synchronize(0);
        world.state().promote_beside_primary(60_000);

        // The address follows during the pause, and the guard of the new primary begins.
        let limit = 2_500;
        let wait_behind = async {
            pause(follows_after).await;
            world.state().set_routing(Routing::Current);

            let begun = world.now();
            let result = lock.acquire_within(duration(limit)).await;
            require(&world, "taken", result.is_err_and(|it| it.is_taken()));
            world.now() - begun
        };
        let (lease, took) = join(lock.acquire(), wait_behind).await;

        require_ok(&world, lease);
        require(&world, "deadline", took <= limit + GUARD + 1_000);
    });
}

#[test]
fn calls_of_a_whole_pause_succeed_at_a_slow_server() {
    let scenario = |_, choices: &mut Choices| {
        let mut scenario = calm_scenario(Deployment::Plain, choices);
        scenario.clients[0].distances.fill(24);
        scenario
    };

    play_cases(Pause::ALL, scenario, async |world, kind| {
        let manager = kind.begin(&world).await;

        let (world, manager) = (&world, &manager);
        let call = |number: Millis| async move {
            pause(number * 2).await;
            let lease = manager.lock(format!("{{a}}{number}")).try_acquire().await;
            require_ok(world, lease);
        };
        join_all((0..(kind.length() + 1_000) / 2).map(call)).await;
    });
}

#[test]
fn call_for_several_locks_holds_none_while_one_server_pauses() {
    let scenario = |(), choices: &mut Choices| calm_scenario(Deployment::Cluster, choices);

    play_cases([()], scenario, async |world, ()| {
        let [first, second] = [0, 1].map(|client| manager(&world, client));
        let primary = world.state().primary();
        world.state().restart(primary, 10);
        pause(100).await;

        let locks = Locks::new([first.lock("{a}paused"), first.lock("{b}free")]);
        let rival = async {
            pause(200).await;
            if let Some(lease) = require_ok(&world, second.lock("{b}free").try_acquire().await) {
                require_ok(&world, lease.release().await);
            }
        };
        let (leases, ()) = join(locks.try_acquire(), rival).await;

        require_ok(&world, leases);
        require(&world, "exclusion", world.now() >= GUARD);
    });
}

#[test]
fn pause_of_one_shard_prolongs_no_limit_on_another() {
    let scenario = |_, choices: &mut Choices| calm_scenario(Deployment::Cluster, choices);
    let is_connected = [false, true];
    let cases = Call::ALL.map(|call| is_connected.map(|it| (call, it)));

    let cases = cases.into_iter().flatten();
    play_cases(cases, scenario, async |world, (call, is_connected)| {
        let [holder, manager] = [0, 1].map(|client| manager(&world, client));
        let _held = holder.lock_all(call.names("{b}")).acquire().await.unwrap();
        if is_connected {
            drop(manager.lock("{b}first").acquire().await.unwrap());
        }

        let primary = world.state().primary();
        world.state().restart(primary, 10);
        pause(100).await;

        // The second caller waits behind the first.
        let begun = world.now();
        let caller = async || {
            let result = call.acquire_within(&manager, "{b}").await;
            require(&world, "exclusion", result.is_err());
            require(&world, "deadline", world.now() <= begun + LIMIT + SLACK);
        };
        let paused = manager.lock("{a}paused");
        let (lease, _) = join(paused.acquire(), join(caller(), caller())).await;

        require_ok(&world, lease);
        require(&world, "exclusion", world.now() >= begun + GUARD - 100);
    });
}

/// The manager does not know yet which primary has which slot.
#[test]
fn limit_of_a_first_call_begins_after_the_pause_of_its_shard() {
    let scenario = |_, choices: &mut Choices| calm_scenario(Deployment::Cluster, choices);

    play_cases(Call::ALL, scenario, async |world, call| {
        let primary = world.state().primary();
        world.state().restart(primary, 10);
        pause(100).await;

        let manager = manager(&world, 0);
        let caller = async || {
            let lease = call.acquire_within(&manager, "{a}").await;
            drop(require_ok(&world, lease));
        };
        join_all([caller(), caller(), caller()]).await;
    });
}

/// The late replies have left room for one attempt in the manager's window.
#[test]
fn calls_wait_for_a_pause_that_follows_a_slow_spell() {
    let kinds = [Pause::Restart, Pause::Promotion, Pause::LostReplica];

    play_cases(kinds, scenario, async |world, kind| {
        let manager = manager(&world, 0);
        drop(manager.lock("{a}first").acquire().await.unwrap());
        let call = async |name: String, delay: Millis| {
            pause(delay).await;
            manager.lock(name).acquire().await.map(drop)
        };

        world.state().backlog.latency = Some(700..=700);
        let slow_calls = (0..650).map(|number| call(format!("{{a}}slow{number}"), number * 20));
        let later_calls = async {
            pause(13_000).await;
            world.state().backlog.latency = None;
            kind.cause(&world).await;

            pause(300).await;
            join_all((0..100).map(|number| call(format!("{{a}}{number}"), number * 20))).await
        };
        let (_, results) = join(join_all(slow_calls), later_calls).await;

        for result in results {
            require_ok(&world, result);
        }
    });
}

#[test]
fn long_call_waits_for_a_second_pause() {
    let kinds = [Pause::Restart, Pause::LostReplica];
    // The second pause begins shortly before the limit of the first, or after it.
    let cases = kinds.map(|kind| [29_000, 36_000].map(|delay| (kind, delay)));

    let cases = cases.into_iter().flatten();
    play_cases(cases, scenario, async |world, (kind, delay)| {
        world.state().restart_empty(0, 10);
        pause(100).await;
        let holder = super::lock(&world, 1);
        let waiter = super::lock(&world, 0).configure(|settings| settings.attempts(500));

        let hold = async {
            let lease = holder.acquire().await.unwrap();
            pause(delay - GUARD).await;
            kind.cause(&world).await;
            pause(700).await;
            require_ok(&world, lease.release().await);
        };
        let wait = async {
            // The waiter polls later than the holder.
            pause(20).await;
            require_ok(&world, waiter.acquire().await);
            require(&world, "exclusion", world.now() >= delay);
        };
        join(hold, wait).await;
    });
}

#[test]
fn call_ends_although_its_server_restarts_again_and_again() {
    // The server grants nothing between its restarts, or the lock is taken there.
    play_cases([1_500, 8_000], scenario, async |world, interval| {
        let _held = super::lock(&world, 1).acquire().await.unwrap();
        let waiter = super::lock(&world, 0).configure(|settings| settings.attempts(100));

        let restarts = async {
            for _ in 0..60_000 / interval {
                world.state().restart(0, 100);
                pause(interval).await;
            }
        };
        let wait = async {
            require(&world, "exclusion", waiter.acquire().await.is_err());
            require(&world, "deadline", world.now() <= 50_000);
        };
        join(restarts, wait).await;
    });
}

/// Why a server grants nothing for a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pause {
    Restart,
    Promotion,
    Eviction,
    LostReplica,
}

/// The interfaces that have a limit.
#[derive(Clone, Copy, Debug)]
enum Call {
    Lock,
    LockAll,
    LockAny,
    /// A `lock_any` of so many resources that its callers share a search.
    Pool,
    Locks,
}

const LIMIT: Millis = 400;

/// The time for a dial and a poll.
const SLACK: Millis = 150;

impl Pause {
    const ALL: [Self; 4] = [
        Self::Restart,
        Self::Promotion,
        Self::Eviction,
        Self::LostReplica,
    ];

    /// Returns a manager whose next call meets this pause.
    async fn begin(self, world: &World) -> Manager<Simulated> {
        let manager = manager(world, 0);
        if self == Self::LostReplica {
            let lease = manager.lock("{a}first").acquire().await.unwrap();
            lease.release().await.unwrap();
        }

        self.cause(world).await;
        manager
    }

    /// Returns for how long the server grants nothing.
    const fn length(self) -> Millis {
        match self {
            Self::Restart | Self::Promotion | Self::Eviction => GUARD,
            Self::LostReplica => PAUSE,
        }
    }

    /// Plays the fault that causes this pause.
    async fn cause(self, world: &World) {
        match self {
            Self::Restart => {
                world.state().restart_empty(0, 10);
                pause(100).await;
            }
            Self::Promotion => {
                world.state().crash_behind_address(10);
                pause(10).await;
                world.state().promote_without_replica(3_600_000);
            }
            Self::Eviction => {
                world.state().limit_memory(Policy::VolatileLru);
                let _evicted = super::lock(world, 1).acquire().await.unwrap();
                evict_for_a_second(world, 0).await;
            }
            Self::LostReplica => {
                world
                    .state()
                    .disturb_replica(0, ReplicaState::Gone, 3_600_000);
            }
        }
    }
}

impl Call {
    const ALL: [Self; 5] = [
        Self::Lock,
        Self::LockAll,
        Self::LockAny,
        Self::Pool,
        Self::Locks,
    ];

    /// Returns how many of three callers can succeed.
    const fn resources(self) -> usize {
        match self {
            Self::Pool => 3,
            Self::LockAny => 2,
            Self::Lock | Self::LockAll | Self::Locks => 1,
        }
    }

    /// Returns the resources of this call in the slot of `tag`.
    fn names(self, tag: &str) -> Vec<String> {
        let count = match self {
            Self::Lock => 1,
            Self::LockAll | Self::LockAny | Self::Locks => 2,
            Self::Pool => 12,
        };
        (0..count).map(|number| format!("{tag}{number}")).collect()
    }

    async fn acquire_within(
        self,
        manager: &Manager<Simulated>,
        tag: &str,
    ) -> Result<Box<dyn Send>, Error> {
        let (limit, names) = (duration(LIMIT), self.names(tag));

        Ok(match self {
            Self::Lock => Box::new(manager.lock(&*names[0]).acquire_within(limit).await?),
            Self::LockAll => Box::new(manager.lock_all(names).acquire_within(limit).await?),
            Self::LockAny | Self::Pool => {
                Box::new(manager.lock_any(names).acquire_within(limit).await?)
            }
            Self::Locks => {
                let locks = Locks::new(names.into_iter().map(|name| manager.lock(name)));
                Box::new(locks.acquire_within(limit).await.map_err(|it| it.error)?)
            }
        })
    }
}

fn scenario<C>(_: C, choices: &mut Choices) -> Scenario {
    calm_scenario(Deployment::Plain, choices)
}
