//! Processes that wait in one line pass a pause together.

use std::sync::Mutex;

use futures_util::future::{join, join_all};
use redlock_claims::Claims;
use redlock_driver::{Lease, Locks, Manager};

use super::{Pause, scenario};
use crate::choices::{Millis, duration};
use crate::defaults::fixed::{play_cases, require, require_ok};
use crate::world::address::PAUSE;
use crate::world::handle::{World, pause};
use crate::world::queue::NAME;
use crate::world::runtime::{Simulated, manager};

#[test]
fn waiters_are_served_within_one_pause() {
    let kinds = [Pause::Restart, Pause::Promotion, Pause::LostReplica];
    let cases = kinds.map(|kind| Wanted::ALL.map(|wanted| (kind, wanted)));

    let cases = cases.into_iter().flatten();
    play_cases(cases, scenario, async |world, (kind, wanted)| {
        let holder = running(&world).await;
        let held = holder.lock_all(wanted.names()).acquire().await.unwrap();
        let processes = running_processes(&world).await;

        let release = async {
            pause(JOINED).await;
            kind.cause(&world).await;
            pause(700).await;
            require_ok(&world, held.release().await);
            world.now()
        };
        let (served, released_at) = join(take_turns(&world, &processes, wanted), release).await;

        require_within(&world, released_at + kind.length() + LEARNING, &served);
    });
}

#[test]
fn new_processes_are_served_within_one_pause() {
    let kinds = [Pause::Restart, Pause::Promotion, Pause::Eviction];

    play_cases(kinds, scenario, async |world, kind| {
        kind.cause(&world).await;
        let begun = world.now();

        let processes = [(); PROCESSES].map(|()| manager(&world, 0));
        let served = take_turns(&world, &processes, Wanted::One).await;

        require_within(&world, begun + kind.length() + LEARNING, &served);
    });
}

#[test]
fn waiters_of_two_locks_are_served_within_one_pause() {
    play_cases([()], scenario, async |world, ()| {
        let holder = running(&world).await;
        let held = holder.lock_all(["{a}0", "{a}other"]).acquire().await;
        let processes = running_processes(&world).await;

        let release = async {
            pause(JOINED).await;
            Pause::LostReplica.cause(&world).await;
            require_ok(&world, held.unwrap().release().await);
            world.now()
        };
        let turns = [Wanted::One, Wanted::Other].map(|it| take_turns(&world, &processes, it));
        let (served, released_at) = join(join_all(turns), release).await;

        require_within(&world, released_at + PAUSE + LEARNING, &served.concat());
    });
}

/// The lock is released during the pause, or stays taken beyond it.
#[test]
fn waiters_keep_their_order_after_the_death_of_the_only_replica() {
    play_cases([0, 40_000], scenario, async |world, held_for| {
        let holder = running(&world).await;
        let held = holder.lock("{a}0").acquire().await.unwrap();
        let processes = running_processes(&world).await;

        let release = async {
            pause(JOINED).await;
            Pause::LostReplica.cause(&world).await;
            pause(held_for).await;
            require_ok(&world, held.release().await);
        };
        let (served, ()) = join(take_turns(&world, &processes, Wanted::One), release).await;

        let message = format_args!("they were served at {served:?} ms");
        world.state().require("order", served.is_sorted(), message);
    });
}

#[test]
fn idle_workers_are_served_within_one_pause() {
    play_cases([()], scenario, async |world, ()| {
        let queues = running_processes(&world).await;
        let queues = queues.iter().map(|it| Claims::new(it, NAME).unwrap());
        let queues: Vec<_> = queues.collect();
        let served = Mutex::new(Vec::new());

        let work = async |queue: &Claims<Simulated>| {
            let claim = require_ok(&world, queue.claim_within(duration(PATIENCE)).await);
            if let Some(Some(claim)) = claim {
                served.lock().unwrap().push(world.now());
                require_ok(&world, claim.complete().await);
            }
        };

        // The producer has never seen the replica, so it does not pause.
        let produce = async {
            pause(JOINED).await;
            Pause::LostReplica.cause(&world).await;
            let (begun, producer) = (world.now(), manager(&world, 1));
            let producer = Claims::new(&producer, NAME).unwrap();

            require_ok(&world, producer.add("first", "").await);
            pause(PAUSE + LEARNING).await;
            for number in 1..PROCESSES {
                require_ok(&world, producer.add(&number.to_string(), "").await);
                pause(WORK).await;
            }
            begun
        };
        let (_, begun) = join(join_all(queues.iter().map(work)), produce).await;

        let served = served.into_inner().unwrap();
        require(&world, "progress", served.len() == PROCESSES);
        require_within(&world, begun + PAUSE + LEARNING + 1_000, &served);
    });
}

/// The interface through which the processes wait, and for what.
#[derive(Clone, Copy, Debug)]
enum Wanted {
    One,
    Other,
    All,
    Parts,
    /// So few slots that a caller waits in the line of each.
    FewSlots,
    Pool,
}

const PROCESSES: usize = 8;

const PATIENCE: Millis = 120_000;

const WORK: Millis = 50;

/// After this time all processes are in the line.
const JOINED: Millis = 2_000;

/// The time in which the processes learn of a pause one after the other: a `WAIT` for each.
const LEARNING: Millis = PROCESSES as Millis * 350;

impl Wanted {
    const ALL: [Self; 5] = [
        Self::One,
        Self::All,
        Self::Parts,
        Self::FewSlots,
        Self::Pool,
    ];

    fn names(self) -> Vec<String> {
        let count = match self {
            Self::Other => return vec!["{a}other".to_owned()],
            Self::One => 1,
            Self::All | Self::Parts | Self::FewSlots => 2,
            Self::Pool => 12,
        };
        (0..count).map(|number| format!("{{a}}{number}")).collect()
    }

    async fn acquire(self, world: &World, manager: &Manager<Simulated>) -> Vec<Lease<Simulated>> {
        let (names, patience) = (self.names(), duration(PATIENCE));

        let lease = match self {
            Self::One | Self::Other | Self::All => {
                manager.lock_all(names).acquire_within(patience).await
            }
            Self::FewSlots | Self::Pool => manager.lock_any(names).acquire_within(patience).await,
            Self::Parts => {
                let locks = Locks::new(names.into_iter().map(|name| manager.lock(name)));
                let leases = require_ok(world, locks.acquire_within(patience).await);
                return leases.into_iter().flatten().collect();
            }
        };
        require_ok(world, lease).into_iter().collect()
    }
}

/// Returns the manager of a process that has seen the replica confirm.
async fn running(world: &World) -> Manager<Simulated> {
    let manager = manager(world, 0);
    let lease = manager.lock("{a}first").acquire().await.unwrap();
    lease.release().await.unwrap();
    manager
}

async fn running_processes(world: &World) -> Vec<Manager<Simulated>> {
    let mut processes = Vec::new();
    for _ in 0..PROCESSES {
        processes.push(running(world).await);
    }
    processes
}

/// Lets the processes ask one after the other, and work once. Returns when each was served.
async fn take_turns(
    world: &World,
    processes: &[Manager<Simulated>],
    wanted: Wanted,
) -> Vec<Millis> {
    let take_turn = async |(manager, number): (&Manager<Simulated>, Millis)| {
        pause(number * 100).await;
        let leases = wanted.acquire(world, manager).await;
        let served_at = world.now();

        pause(WORK).await;
        for lease in leases {
            require_ok(world, lease.release().await);
        }
        served_at
    };
    join_all(processes.iter().zip(0..).map(take_turn)).await
}

fn require_within(world: &World, end: Millis, served: &[Millis]) {
    let is_in_time = served.iter().all(|at| *at <= end);
    let message = format_args!("they were served at {served:?} ms, and not by {end} ms");
    world.state().require("deadline", is_in_time, message);
}
