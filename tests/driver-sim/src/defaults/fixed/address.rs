//! Lets a plain URL lead to an old primary beside the current one. Only the current one may grant.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use futures_util::future::{join, join_all, join3};
use redlock_claims::Claims;
use redlock_driver::{Lease, Manager, Renewal};

use super::{calm_scenario, lock, play_cases, require, require_ok};
use crate::choices::{Choices, Millis, duration};
use crate::defaults::Deployment;
use crate::defaults::faults::GUARD;
use crate::scenario::{NodeFault, Scenario};
use crate::world::address::{Data, PAUSE, Routing, SLOWEST_ADDRESS};
use crate::world::handle::{World, pause};
use crate::world::queue::NAME;
use crate::world::replica::ReplicaState;
use crate::world::runtime::{Simulated, manager};

#[test]
fn planned_failover_under_traffic_gives_no_second_holder_and_loses_no_item() {
    play_cases(Planned::all(), scenario, async |world, case| {
        let traffic = Traffic::new(&world, case.longest_call());
        let running = Process::running(&world).await;

        let new_processes = async {
            pause(case.delay + 1).await;
            traffic.run_new_processes().await;
        };
        join3(case.play(&world), traffic.run(&running), new_processes).await;
    });
}

#[test]
fn client_that_is_idle_in_a_planned_failover_leaves_the_old_primary() {
    play_cases(Planned::all(), scenario, async |world, case| {
        let traffic = Traffic::new(&world, case.longest_call());
        let idle = Process::running(&world).await;

        let calls = async {
            pause(4_000).await;
            traffic.run(&idle).await;
        };
        let new_processes = async {
            pause(4_000.max(case.delay + 1)).await;
            traffic.run_new_processes().await;
        };
        join3(case.play(&world), calls, new_processes).await;
    });
}

#[test]
fn client_that_has_not_seen_the_replica_return_leaves_the_old_primary() {
    play_cases(Planned::all(), scenario, async |world, case| {
        let traffic = Traffic::new(&world, case.longest_call());
        let idle = Process::running(&world).await;

        // Both connections of the process find that the replica is gone.
        world.state().disturb_replica(0, ReplicaState::Gone, 3_000);
        let add = idle.queue.add("second", "");
        join(cycle(&world, &idle.manager), add).await.1.unwrap();
        while !world.state().has_healthy_replica(0) {
            pause(100).await;
        }

        let new_processes = async {
            pause(case.delay + 1).await;
            traffic.run_new_processes().await;
        };
        join3(case.play(&world), traffic.run(&idle), new_processes).await;
    });
}

#[test]
fn crashed_primary_that_returns_gives_no_second_holder_and_loses_no_item() {
    // The clients dial within the guard of the old primary, or after it.
    let with_delays = |data| [0, GUARD + 1_000].map(|delay| (data, delay));
    let cases = [Data::Empty, Data::Snapshot]
        .into_iter()
        .flat_map(with_delays);

    play_cases(cases, scenario, async |world, (data, delay)| {
        let traffic = Traffic::new(&world, SHORT_PAUSE);
        let running = Process::running(&world).await;

        world.state().crash_behind_address(world.now() + 1_000);
        pause(1_000).await;
        world.state().promote_without_replica(world.now() + 60_000);
        pause(1_000).await;
        world.state().restart_former(data);

        pause(delay).await;
        join(traffic.run(&running), traffic.run_new_processes()).await;
    });
}

#[test]
fn client_that_has_known_the_new_primary_waits_for_a_return_to_the_old_one() {
    play_cases([()], scenario, async |world, ()| {
        world.state().promote_beside_primary(3_600_000);
        world.state().set_routing(Routing::Current);
        let manager = manager(&world, 0);
        cycle(&world, &manager).await;

        world.state().set_routing(Routing::Former);
        world.state().begin_fault(NodeFault::KillClients, 0, 0);
        let begun = world.now();
        let lease = manager
            .lock("{a}own")
            .acquire_within(duration(60_000))
            .await;

        require_ok(&world, lease);
        require(&world, "exclusion", world.now() >= begun + 20_000);
    });
}

#[test]
fn calls_work_within_3_s_after_the_roles_swap() {
    let scenario = |has_writable_replicas, choices: &mut Choices| Scenario {
        has_writable_replicas,
        ..scenario((), choices)
    };

    play_cases([false, true], scenario, async |world, _| {
        let running = Process::running(&world).await;
        world.state().promote_beside_primary(world.now() + 1_000);
        world.state().demote_without_closing();
        world.state().set_routing(Routing::Current);

        let begun = world.now();
        let lock = running.manager.lock("{a}own");
        let (lease, _) = join(lock.acquire(), running.queue.add("unknown", "")).await;
        require_ok(&world, running.queue.add("second", "").await);

        let has_key = world.state().lock_at(0, "{a}own").is_some();
        let has_item = world.state().has_item(0, "second");
        require(&world, "loss", has_key && has_item);
        require(&world, "deadline", world.now() <= begun + 3_000);
        require_ok(&world, lease);
    });
}

#[test]
fn lease_is_kept_through_a_planned_failover() {
    // A renewal is due during the pause, after it, or when the old primary is a replica.
    let with_ages = |case| [9_900, 5_000, 100].map(|age| (case, age));

    play_cases(
        Planned::all().flat_map(with_ages),
        scenario,
        async |world, (case, age)| {
            let lease = lock(&world, 0).acquire().await.unwrap();
            pause(age).await;
            case.play(&world).await;

            let rival = lock(&world, 1).acquire_within(duration(40_000)).await;
            require(&world, "lost", lease.is_valid());
            require(&world, "exclusion", rival.is_err());
            require_ok(&world, lease.release().await);
        },
    );
}

#[test]
fn extension_in_a_planned_failover_gives_no_second_holder() {
    // The lease must outlast the time until the address follows.
    let cases = Planned::all().filter(|it| it.delay < SLOWEST_ADDRESS);

    play_cases(cases, scenario, async |world, case| {
        let short = lock(&world, 0)
            .ttl(duration(5_000))
            .auto_renew(Renewal::Off);
        let lease = short.acquire().await.unwrap();

        let extend = async {
            pause(100).await;
            require_ok(&world, lease.extend(duration(30_000)).await);
        };
        join(case.play(&world), extend).await;

        let rival = lock(&world, 1).try_acquire().await;
        require(&world, "lost", lease.is_valid());
        require(&world, "exclusion", rival.is_err());
    });
}

#[test]
fn release_that_only_the_old_primary_gets_is_repeated_at_the_new_one() {
    play_cases(Planned::all(), scenario, async |world, case| {
        let lock = lock(&world, 0);
        let lease = lock.acquire().await.unwrap();

        let release = async {
            pause(100).await;
            let begun = world.now();
            require_ok(&world, lease.release().await);
            require(&world, "deadline", world.now() <= begun + PROMPT);
        };
        join(case.play(&world), release).await;

        // The key would stay for 20 s more.
        let rival = super::lock(&world, 1);
        require_ok(&world, rival.acquire_within(duration(GUARD)).await);
    });
}

#[test]
fn death_of_the_only_replica_pauses_calls_once() {
    play_cases([()], scenario, async |world, ()| {
        let running = Process::running(&world).await;
        world
            .state()
            .disturb_replica(0, ReplicaState::Gone, 3_600_000);

        // That includes two replacements of the connection.
        let mut waits = Vec::new();
        for _ in 0..350 {
            waits.push(cycle(&world, &running.manager).await);
            pause(200).await;
        }

        waits.retain(|wait| *wait > PROMPT);
        let is_one_pause = waits.len() <= 1 && waits.iter().all(|wait| *wait <= LONGEST_CALL);
        world.state().require(
            "deadline",
            is_one_pause,
            format_args!("calls have taken {waits:?} ms"),
        );
    });
}

#[test]
fn restart_of_the_only_replica_pauses_calls_until_it_is_back() {
    play_cases([500, 3_000], scenario, async |world, outage| {
        let running = Process::running(&world).await;
        world.state().disturb_replica(0, ReplicaState::Gone, outage);
        let begun = world.now();

        let add = running.queue.add("item", "");
        let (_, added) = join(cycle(&world, &running.manager), add).await;
        require_ok(&world, added);

        // The next redial finds the replica.
        let back_at = begun + outage;
        let in_time = back_at..=back_at + 1_000 + PROMPT;
        require(&world, "deadline", in_time.contains(&world.now()));
    });
}

#[test]
fn death_of_the_only_replica_costs_no_lease_claim_or_ticket() {
    // A renewal is due at the start of the pause, within it, or after it.
    play_cases([9_900, 6_000, 100], scenario, async |world, age| {
        let running = Process::running(&world).await;
        let lock = |name| running.manager.lock(name);
        let kept = lock("{a}kept").acquire().await.unwrap();
        let extended = lock("{a}extended").acquire().await.unwrap();
        let handed_over = lock("{a}late").acquire().await.unwrap();
        let early = lock("{a}early").acquire().await.unwrap();
        let early_ticket = early.hand_over(duration(30_000)).await.unwrap();
        let claim = running.queue.try_claim().await.unwrap().unwrap();

        pause(age).await;
        world
            .state()
            .disturb_replica(0, ReplicaState::Gone, 3_600_000);

        let (taken_over, extension, late_ticket) = join3(
            lock("{a}early").take_over(&early_ticket),
            extended.extend(duration(60_000)),
            handed_over.hand_over(duration(30_000)),
        )
        .await;
        require_ok(&world, extension);

        // The ticket that has waited for the pause has its whole ttl.
        pause(28_000).await;
        if let Some(ticket) = require_ok(&world, late_ticket) {
            require_ok(&world, lock("{a}late").take_over(&ticket).await);
        }

        let leases = [Some(kept), Some(extended), require_ok(&world, taken_over)];
        for lease in leases.into_iter().flatten() {
            require_ok(&world, lease.release().await);
        }
        require_ok(&world, claim.complete().await);
    });
}

/// The ticket has less time left than the pause takes, and the client may have noticed the loss.
#[test]
fn death_of_the_only_replica_costs_no_ticket_that_is_about_to_expire() {
    play_cases([0, 2_000], scenario, async |world, delay| {
        let running = Process::running(&world).await;
        let lock = running.manager.lock("{a}job");
        let lease = lock.acquire().await.unwrap();
        let ticket = lease.hand_over(duration(30_000)).await.unwrap();

        pause(25_000).await;
        world
            .state()
            .disturb_replica(0, ReplicaState::Gone, 3_600_000);
        let take_over = async {
            pause(delay).await;
            lock.take_over(&ticket).await
        };
        let (_, taken_over) = join(cycle(&world, &running.manager), take_over).await;

        if let Some(lease) = require_ok(&world, taken_over) {
            require_ok(&world, lease.release().await);
        }
    });
}

#[test]
fn ticket_is_taken_over_once_in_a_planned_failover() {
    play_cases(Planned::all(), scenario, async |world, case| {
        let running = Process::running(&world).await;
        let early = running.manager.lock("{a}job");
        let lease = early.acquire().await.unwrap();
        let ticket = lease.hand_over(duration(30_000)).await.unwrap();

        let at_old_primary = async {
            pause(100).await;
            early.take_over(&ticket).await
        };
        let at_new_primary = async {
            pause(case.delay + 1).await;
            manager(&world, 1).lock("{a}job").take_over(&ticket).await
        };
        let ((), first, second) = join3(case.play(&world), at_old_primary, at_new_primary).await;

        let holders = [first, second].into_iter().flatten();
        let holders = holders.filter(Lease::is_valid).count();
        require(&world, "exclusion", holders < 2);
        require(&world, "progress", holders > 0);
    });
}

#[test]
fn death_of_the_only_replica_fails_none_of_500_adds_a_second() {
    play_cases([()], scenario, async |world, ()| {
        let running = Process::running(&world).await;
        world
            .state()
            .disturb_replica(0, ReplicaState::Gone, 3_600_000);

        let add = async |number: Millis| {
            pause(number * 2).await;
            require_ok(&world, running.queue.add(&number.to_string(), "").await);
        };
        join_all((0..LONGEST_CALL / 2).map(add)).await;
    });
}

#[test]
fn limit_of_a_call_ends_its_wait_after_the_death_of_the_only_replica() {
    play_cases([()], scenario, async |world, ()| {
        let running = Process::running(&world).await;
        let lock = running.manager.lock("{a}own");
        world
            .state()
            .disturb_replica(0, ReplicaState::Gone, 3_600_000);

        let mut failures = 0;
        loop {
            let begun = world.now();
            let lease = lock.acquire_within(duration(300)).await;
            require(&world, "deadline", world.now() <= begun + 300 + PROMPT);

            if lease.is_ok() {
                break;
            }
            failures += 1;
            require(&world, "progress", failures <= LONGEST_CALL / 300);
        }
        require(&world, "exclusion", failures > 0);
    });
}

#[test]
fn limit_of_a_claim_ends_its_wait_after_the_death_of_the_only_replica() {
    play_cases([()], scenario, async |world, ()| {
        let running = Process::running(&world).await;
        require_ok(&world, running.queue.add("item", "").await);
        world
            .state()
            .disturb_replica(0, ReplicaState::Gone, 3_600_000);

        let begun = world.now();
        let early = running.queue.claim_within(duration(500)).await;
        require(&world, "exclusion", early.is_err());
        require(&world, "deadline", world.now() <= begun + 500 + PROMPT);

        let late = running.queue.claim_within(duration(LONGEST_CALL)).await;
        require(&world, "progress", late.is_ok_and(|claim| claim.is_some()));
    });
}

#[test]
fn lease_that_is_extended_by_hand_outlasts_the_death_of_the_only_replica() {
    play_cases([()], scenario, async |world, ()| {
        let ttl = duration(3_000);
        let lock = lock(&world, 0).ttl(ttl).auto_renew(Renewal::Off);
        let lease = lock.acquire().await.unwrap();
        world
            .state()
            .disturb_replica(0, ReplicaState::Gone, 3_600_000);

        for _ in 0..10 {
            pause(1_000).await;
            require_ok(&world, lease.extend(ttl).await);
        }
    });
}

#[test]
fn new_process_does_not_wait_at_a_primary_whose_replica_is_dead() {
    play_cases([()], scenario, async |world, ()| {
        world
            .state()
            .disturb_replica(0, ReplicaState::Gone, 3_600_000);
        require_prompt_start(&world, 4).await;
    });
}

#[test]
fn only_the_first_process_waits_after_an_ordinary_failover() {
    play_cases([()], scenario, async |world, ()| {
        world.state().crash_behind_address(world.now() + 1_000);
        pause(1_000).await;
        world.state().promote_without_replica(3_600_000);

        pause(600_000).await;
        let took = cycle(&world, &manager(&world, 1)).await;
        require(&world, "deadline", (GUARD..GUARD + PROMPT).contains(&took));
        require_prompt_start(&world, 4).await;
    });
}

#[test]
fn new_process_looks_for_no_other_primary_unless_a_replica_is_missing() {
    let scenario = |has_replicas, choices: &mut Choices| Scenario {
        has_replicas,
        ..scenario((), choices)
    };
    play_cases([false, true], scenario, async |world, _| {
        require_prompt_start(&world, 1).await;
    });
}

/// A failover in which the old primary keeps its connections, and stays a primary for some seconds.
#[derive(Clone, Copy, Debug)]
struct Planned {
    /// Where the address leads after `delay`.
    routing: Routing,
    delay: Millis,
}

/// The manager of a client and its queue, which have a connection each.
struct Process {
    manager: Manager<Simulated>,
    queue: Claims<Simulated>,
}

/// Takes one lock and adds items, in several processes.
struct Traffic<'a> {
    world: &'a World,
    longest_call: Millis,
    is_held: AtomicBool,
    items: AtomicU64,
}

/// For how long the old primary stays a primary in a planned failover.
const OVERLAP: Millis = 10_000;

/// For how long each process makes calls.
const TRAFFIC: Millis = 5_000;

/// A call that does not wait ends within this time, also with a dial.
const PROMPT: Millis = 100;

const LONGEST_CALL: Millis = PAUSE + 1_000;

/// A pause ends when the client finds the new primary. That takes this long at most, if the address
/// follows within 2 s.
const SHORT_PAUSE: Millis = 3_000;

impl Planned {
    fn all() -> impl Iterator<Item = Self> {
        let with_delays =
            |routing| [0, 1_500, SLOWEST_ADDRESS].map(|delay| Self { routing, delay });
        [Routing::Current, Routing::Both]
            .into_iter()
            .flat_map(with_delays)
    }

    const fn longest_call(self) -> Millis {
        if self.delay <= 2_000 {
            SHORT_PAUSE
        } else {
            LONGEST_CALL
        }
    }

    async fn play(self, world: &World) {
        world.state().promote_beside_primary(world.now() + OVERLAP);
        pause(self.delay).await;

        world.state().set_routing(self.routing);
        pause(OVERLAP - self.delay).await;

        world.state().demote_behind_address();
    }
}

impl Process {
    fn new(world: &World, client: usize) -> Self {
        let manager = manager(world, client);
        let queue = Claims::new(&manager, NAME).unwrap();
        Self { manager, queue }
    }

    /// Returns a process of the first client that has seen the replica confirm.
    async fn running(world: &World) -> Self {
        let process = Self::new(world, 0);
        cycle(world, &process.manager).await;
        process.queue.add("first", "").await.unwrap();

        // No replica confirms a release, so the test passes it on.
        world.state().synchronize(0);
        process
    }
}

impl<'a> Traffic<'a> {
    const fn new(world: &'a World, longest_call: Millis) -> Self {
        Self {
            world,
            longest_call,
            is_held: AtomicBool::new(false),
            items: AtomicU64::new(0),
        }
    }

    /// Starts a process of each client. With a balancer, their first dials reach different primaries.
    async fn run_new_processes(&self) {
        let processes = [0, 1].map(|client| Process::new(self.world, client));
        join_all(processes.iter().map(|process| self.run(process))).await;
    }

    async fn run(&self, process: &Process) {
        let end = self.world.now() + TRAFFIC;
        join(
            self.hold_in_turns(&process.manager, end),
            self.add_items(&process.queue, end),
        )
        .await;
    }

    /// Requires that each acquire succeeds, and that no other process holds the lock meanwhile.
    async fn hold_in_turns(&self, manager: &Manager<Simulated>, end: Millis) {
        let (world, lock) = (self.world, manager.lock("{a}shared"));

        while world.now() < end {
            let lease = lock.acquire_within(duration(2 * self.longest_call)).await;
            let Some(lease) = require_ok(world, lease) else {
                return;
            };

            let has_other_holder = self.is_held.swap(true, Ordering::Relaxed);
            require(world, "exclusion", !has_other_holder);
            pause(150).await;
            self.is_held.store(false, Ordering::Relaxed);

            require_ok(world, lease.release().await);
            pause(50).await;
        }
    }

    /// Requires that each add succeeds in time, and that the current primary has its item.
    async fn add_items(&self, queue: &Claims<Simulated>, end: Millis) {
        let world = self.world;

        while world.now() < end {
            let id = self.items.fetch_add(1, Ordering::Relaxed).to_string();
            let begun = world.now();
            require_ok(world, queue.add(&id, "").await);
            require(world, "deadline", world.now() <= begun + self.longest_call);

            let is_stored = world.state().has_item(0, &id);
            require(world, "loss", is_stored);
            pause(250).await;
        }
    }
}

fn scenario<C>(_: C, choices: &mut Choices) -> Scenario {
    calm_scenario(Deployment::Plain, choices)
}

/// Acquires and releases a lock. Returns how long that has taken.
async fn cycle(world: &World, manager: &Manager<Simulated>) -> Millis {
    let begun = world.now();
    if let Some(lease) = require_ok(world, manager.lock("{a}own").try_acquire().await) {
        require_ok(world, lease.release().await);
    }
    world.now() - begun
}

/// Requires that a new process gets a lease at once, with at most this many connections.
async fn require_prompt_start(world: &World, most_connections: usize) {
    let earlier = world.state().links.len();
    let took = cycle(world, &manager(world, 0)).await;
    require(world, "deadline", took <= PROMPT);

    let connections = world.state().links.len() - earlier;
    require(world, "dials", connections <= most_connections);
}
