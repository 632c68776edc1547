//! Makes calls while a replica loads its copy, lags or is frozen. They wait, and none fails.

use std::fmt::Debug;
use std::time::Duration;

use futures_util::future::join;
use redlock_claims::Claims;
use redlock_driver::{Lease, Locks};
use tokio::time::timeout;

use super::{calm_scenario, lock, play_cases, require, require_ok};
use crate::choices::{Choices, Millis, duration, millis};
use crate::defaults::Deployment;
use crate::exemptions::Exemption;
use crate::scenario::Scenario;
use crate::world::handle::{World, pause};
use crate::world::queue::NAME;
use crate::world::replica::ReplicaState;
use crate::world::runtime::{Simulated, manager};

#[test]
fn each_write_waits_for_a_late_replica() {
    let writes = |case| WRITES.map(|write| (case, write));

    play_cases(
        Case::all().flat_map(writes),
        |(case, _), choices| case.scenario(choices),
        async |world, (case, write)| _ = case.write(&world, write).await,
    );
}

#[test]
fn lease_is_kept_and_no_call_fails_while_a_replica_is_late() {
    play_cases(Case::all(), Case::scenario, async |world, case| {
        let manager = manager(&world, 0);
        let held = manager.lock("{a}held").acquire().await.unwrap();

        // The calls go on when the replica is back, which makes it confirm again.
        let end = world.now() + case.span() + world.state().time_to_notice_replica();
        case.begin(&world);

        let lock = manager.lock("{a}job");
        while world.now() < end {
            if let Some(lease) = case.in_time(&world, lock.try_acquire()).await {
                require_ok(&world, lease.release().await);
            }

            require(&world, "lost", held.is_valid());
            pause(900).await;
        }

        let lease = require_ok(&world, lock.try_acquire().await);
        require(
            &world,
            "backing",
            lease.is_some_and(|it| is_copied(&world, &it)),
        );
        require_ok(&world, held.release().await);
    });
}

#[test]
fn lease_of_an_idle_manager_is_kept_while_a_replica_is_late() {
    play_cases(Case::all(), Case::scenario, async |world, case| {
        let lease = lock(&world, 0).acquire().await.unwrap();
        case.begin(&world);

        pause(case.span() + world.scenario.ttl).await;
        require(&world, "lost", lease.is_valid());
        require_ok(&world, lease.release().await);
    });
}

#[test]
fn probe_passes_while_a_replica_is_late() {
    play_cases(Case::all(), Case::scenario, async |world, case| {
        let (manager, resource) = (manager(&world, 0), world.scenario.resources[0]);
        manager.probe(resource).await.unwrap();
        case.begin(&world);

        let begun = world.now();
        let health = require_ok(&world, manager.probe(resource).await);
        require(&world, "health", health.is_some_and(|it| it.is_usable()));
        require(
            &world,
            "deadline",
            world.now() <= begun + world.scenario.timeout,
        );
    });
}

#[test]
fn limit_of_the_caller_ends_the_wait_for_a_frozen_replica() {
    const LIMIT: Millis = 1_500;

    play_cases(Case::frozen(), Case::scenario, async |world, case| {
        let manager = manager(&world, 0);
        let lock = manager.lock(world.scenario.resources[0]);
        let queue = Claims::new(&manager, NAME).unwrap();
        queue.add("item", "").await.unwrap();
        case.begin(&world);

        let end = world.now() + LIMIT + world.scenario.timeout;
        let (lease, claim) = join(
            lock.acquire_within(duration(LIMIT)),
            queue.claim_within(duration(LIMIT)),
        )
        .await;
        require(&world, "deadline", world.now() <= end);
        require(&world, "backing", !matches!(claim, Ok(Some(_))));

        let error = lease.unwrap_err().to_string();
        let names_replica = error.contains(case.replica_address());
        world
            .state()
            .require("cause", names_replica, format_args!("{error}"));

        // The key of the call that has given up does not keep the next one out.
        require_ok(&world, lock.try_acquire().await);
    });
}

#[test]
fn locks_wait_for_a_frozen_replica_until_their_limit_and_repeat_no_write() {
    const LIMIT: Millis = 1_500;

    play_cases(Case::frozen(), Case::scenario, async |world, case| {
        let manager = manager(&world, 0);
        let locks = Locks::new(["{a}1", "{a}2"].map(|resource| manager.lock(resource)));
        locks.acquire().await.unwrap().release().await.unwrap();
        case.begin(&world);

        let end = world.now() + LIMIT + world.scenario.timeout;
        let limited = locks.acquire_within(duration(LIMIT)).await;
        require(&world, "backing", limited.is_err());
        require(&world, "deadline", world.now() <= end);

        let begun = world.now();
        case.in_time(&world, locks.acquire()).await;

        let grants = world.state().history.grants_since(begun);
        require(&world, "repeated", grants == 2);
    });
}

#[test]
fn take_over_that_ends_unconfirmed_leaves_its_ticket() {
    play_cases(Case::frozen(), Case::scenario, async |world, case| {
        let lock = lock(&world, 0);
        let lease = lock.acquire().await.unwrap();
        let ticket = lease.hand_over(duration(world.scenario.ttl)).await.unwrap();
        case.begin(&world);

        let first = timeout(duration(1_500), lock.take_over(&ticket)).await;
        require(&world, "backing", first.is_err());
        pause(world.scenario.timeout).await;

        case.in_time(&world, super::lock(&world, 1).take_over(&ticket))
            .await;
    });
}

#[test]
fn silent_primary_ends_the_wait_for_a_frozen_replica() {
    play_cases(Case::frozen(), Case::scenario, async |world, case| {
        let lock = lock(&world, 0);
        lock.acquire().await.unwrap().release().await.unwrap();
        case.begin(&world);

        let freeze = async {
            pause(1_000).await;
            let primary = world.state().primary();
            world.state().freeze(primary, 60_000);
            world.now()
        };
        let (lease, frozen_at) = join(lock.try_acquire(), freeze).await;

        require(&world, "backing", lease.is_err());
        require(&world, "deadline", world.now() <= frozen_at + 3_000);
    });
}

#[test]
fn error_of_wait_ends_the_wait_for_a_frozen_replica() {
    play_cases(Case::frozen(), Case::scenario, async |world, case| {
        let lock = lock(&world, 0);
        lock.acquire().await.unwrap().release().await.unwrap();
        case.begin(&world);
        let primary = world.state().primary();
        world.state().servers[primary].unblocks_waits = true;

        let end = world.now() + world.scenario.timeout;
        let lease = lock.try_acquire().await;

        require(
            &world,
            "cause",
            lease.is_err_and(|it| it.to_string().contains("UNBLOCKED")),
        );
        require(&world, "deadline", world.now() <= end);
    });
}

/// The limit ends before a list has shown which replica is late.
#[test]
fn error_names_the_replica_after_a_wait_of_any_length() {
    let with_limits = |case| [0, 100, 300, 600].map(|limit| (case, limit));

    play_cases(
        Case::frozen().flat_map(with_limits),
        |(case, _), choices| case.scenario(choices),
        async |world, (case, limit)| {
            let lock = lock(&world, 0);
            lock.acquire().await.unwrap().release().await.unwrap();
            case.begin_after_sync(&world).await;

            let error = lock
                .acquire_within(duration(limit))
                .await
                .unwrap_err()
                .to_string();
            let names_replica = error.contains(case.replica_address());
            world
                .state()
                .require("cause", names_replica, format_args!("{error}"));
        },
    );
}

/// A `WAIT` blocks its connection, so only the first write on each is followed by a long one.
#[test]
fn replica_that_lags_gets_each_lease_and_delays_few_reads() {
    let has_info = |case: &Case| case.servers != Servers::PlainWithoutInfo;
    let cases = Case::all().filter(|it| it.awaited_lag().is_some() && has_info(it));

    play_cases(cases, Case::scenario, async |world, case| {
        let manager = manager(&world, 0);
        let read = async || {
            pause(10).await;
            let begun = world.now();
            require_ok(&world, manager.holder("{a}other").await);
            world.now() - begun
        };
        case.begin(&world);

        let mut slow_reads = 0;
        while world.now() < 20_000 {
            let lock = manager.lock(format!("{{a}}{}", world.now()));
            let (lease, took) = join(case.in_time(&world, lock.try_acquire()), read()).await;
            require(
                &world,
                "backing",
                lease.is_some_and(|it| is_copied(&world, &it)),
            );

            slow_reads += u32::from(took > 100);
            pause(500).await;
        }
        require(&world, "deadline", slow_reads <= 1);
    });
}

#[derive(Clone, Copy, Debug)]
struct Case {
    servers: Servers,
    state: ReplicaState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Servers {
    Plain,
    /// The user may send `WAIT`, but not `INFO`.
    PlainWithoutInfo,
    Sentinel,
    Cluster,
    /// One of the two replicas has the fault.
    ClusterWithTwoReplicas,
}

/// The first call after the fault has begun.
#[derive(Clone, Copy, Debug)]
enum Write {
    TryAcquire,
    Acquire,
    TryAcquireInNewProcess,
    Extend,
    HandOver,
    TakeOver,
    Add,
    Claim,
    ExtendClaim,
}

const SERVERS: [Servers; 5] = [
    Servers::Plain,
    Servers::PlainWithoutInfo,
    Servers::Sentinel,
    Servers::Cluster,
    Servers::ClusterWithTwoReplicas,
];

const WRITES: [Write; 9] = [
    Write::TryAcquire,
    Write::Acquire,
    Write::TryAcquireInNewProcess,
    Write::Extend,
    Write::HandOver,
    Write::TakeOver,
    Write::Add,
    Write::Claim,
    Write::ExtendClaim,
];

/// After this wait, a replica that has not confirmed is ruled out.
const PATIENCE: Millis = 7_000;

/// The same while another replica of a Cluster confirms.
const PATIENCE_BESIDE_PROMPT: Millis = 1_000;

/// What a call may take besides its wait: a dial, and the queries that end the wait.
const MARGIN: Millis = 1_000;

impl Case {
    fn all() -> impl Iterator<Item = Self> {
        let states = [
            ReplicaState::Loading,
            ReplicaState::Lagging(700),
            ReplicaState::Lagging(3_000),
            ReplicaState::Lagging(20_000),
            ReplicaState::Frozen,
        ];

        let with_states = move |servers| states.map(|state| Self { servers, state });
        SERVERS.into_iter().flat_map(with_states)
    }

    /// Returns the cases in which no replica confirms.
    fn frozen() -> impl Iterator<Item = Self> {
        let state = ReplicaState::Frozen;
        let all = [Servers::Plain, Servers::Sentinel, Servers::Cluster];
        all.into_iter().map(move |servers| Self { servers, state })
    }

    fn scenario(self, choices: &mut Choices) -> Scenario {
        let deployment = match self.servers {
            Servers::Plain | Servers::PlainWithoutInfo => Deployment::Plain,
            Servers::Sentinel => Deployment::Sentinel,
            Servers::Cluster | Servers::ClusterWithTwoReplicas => Deployment::Cluster,
        };

        Scenario {
            has_second_replica: self.servers == Servers::ClusterWithTwoReplicas,
            has_info: self.servers != Servers::PlainWithoutInfo,
            ..calm_scenario(deployment, choices)
        }
    }

    /// Returns for how long the fault lasts. A frozen replica outlasts `repl-timeout`.
    fn span(self) -> Millis {
        if self.state == ReplicaState::Frozen {
            65_000
        } else {
            40_000
        }
    }

    fn replica_address(self) -> &'static str {
        match self.servers {
            Servers::Plain | Servers::PlainWithoutInfo => "replica0:6379",
            Servers::Sentinel => "primary1:6379",
            Servers::Cluster | Servers::ClusterWithTwoReplicas => "member:2",
        }
    }

    /// Returns the lag of a replica that is so prompt that a single write must wait for it.
    fn awaited_lag(self) -> Option<Millis> {
        let ReplicaState::Lagging(lag) = self.state else {
            return None;
        };

        let patience = match self.servers {
            Servers::ClusterWithTwoReplicas => PATIENCE_BESIDE_PROMPT,
            _ => PATIENCE,
        };
        (lag < patience).then_some(lag)
    }

    fn longest_call(self) -> Millis {
        match (self.state, self.servers) {
            // Only a list shows that a replica loads, or that it has a write and lacks later ones.
            (_, Servers::PlainWithoutInfo) => PATIENCE + MARGIN,
            // A replica that has just joined looks the same for a second.
            (ReplicaState::Loading, _) => 1_500,
            (_, Servers::ClusterWithTwoReplicas) => 3_000,
            (ReplicaState::Lagging(lag), _) => lag.min(PATIENCE) + MARGIN,
            // The client must find that it reaches the other primaries, and not the replica.
            (_, Servers::Cluster) => PATIENCE + 2 * MARGIN,
            (_, Servers::Plain | Servers::Sentinel) => PATIENCE + MARGIN,
        }
    }

    fn begin(self, world: &World) {
        let primary = world.state().primary();
        world
            .state()
            .disturb_replica(primary, self.state, self.span());
    }

    /// Begins the fault when the replica has all earlier writes.
    async fn begin_after_sync(self, world: &World) {
        pause(100).await;
        let primary = world.state().primary();
        world.state().synchronize(primary);
        self.begin(world);
    }

    /// Prepares a write, begins the fault, and makes the write. Returns `None` if a call fails.
    async fn write(self, world: &World, write: Write) -> Option<()> {
        let (manager, ttl) = (manager(world, 0), duration(world.scenario.ttl));
        let lock = manager.lock(world.scenario.resources[0]);
        let queue = Claims::new(&manager, NAME).unwrap();
        queue.add("first", "").await.unwrap();

        let lease = match write {
            Write::TryAcquire => self.wait(world, lock.try_acquire()).await?,
            Write::Acquire => self.wait(world, lock.acquire()).await?,
            Write::TryAcquireInNewProcess => {
                self.wait(world, super::lock(world, 1).try_acquire())
                    .await?
            }
            Write::Extend => {
                let lease = lock.acquire().await.unwrap();
                self.wait(world, lease.extend(ttl)).await?;
                lease
            }
            Write::HandOver => {
                let lease = lock.acquire().await.unwrap();

                // A second extension makes up for the time that the first has waited.
                let bound = self.longest_call() + self.awaited_lag().unwrap_or(0);
                self.begin_after_sync(world).await;
                let ticket = within(world, bound, lease.hand_over(ttl)).await?;

                let expires_at = world.state().expiry(0, world.scenario.resources[0]);
                require_whole_ttl(world, world.now(), expires_at.unwrap_or(0));
                self.in_time(world, lock.take_over(&ticket)).await?
            }
            Write::TakeOver => {
                let lease = lock.acquire().await.unwrap();
                let ticket = lease.hand_over(ttl).await.unwrap();
                self.wait(world, lock.take_over(&ticket)).await?
            }
            Write::Add => {
                self.wait(world, queue.add("second", "")).await?;

                let counts = require_ok(world, queue.counts().await)?;
                require(world, "once", counts.ready == 2);
                return Some(());
            }
            Write::Claim => {
                let claim = self.wait(world, queue.try_claim()).await?.unwrap();
                require(world, "attempts", claim.attempt() == 1);
                self.await_whole_ttl(world, || claim.valid_for()).await;
                return self.in_time(world, claim.complete()).await;
            }
            Write::ExtendClaim => {
                let claim = queue.try_claim().await.unwrap().unwrap();
                self.wait(world, claim.extend(ttl)).await?;
                self.await_whole_ttl(world, || claim.valid_for()).await;
                return self.in_time(world, claim.complete()).await;
            }
        };

        let is_copied = is_copied(world, &lease);
        let too_late = (Exemption::LateReplica, self.awaited_lag().is_none());
        world.state().require_unless(
            "backing",
            is_copied,
            &[too_late],
            format_args!("the replica lacks the lease"),
        );

        self.await_whole_ttl(world, || lease.valid_for()).await;
        require_ok(world, lease.release().await)
    }

    /// Begins the fault, and requires that a call succeeds, neither too early nor too late.
    async fn wait<T>(
        self,
        world: &World,
        call: impl Future<Output = Result<T, impl Debug>>,
    ) -> Option<T> {
        self.begin_after_sync(world).await;

        let begun = world.now();
        let result = self.in_time(world, call).await;

        let grants = world.state().history.grants_since(begun);
        require(world, "repeated", grants <= 1);

        let lag = self.awaited_lag().unwrap_or(0);
        require(world, "backing", world.now() >= begun + lag);
        result
    }

    /// Requires that a call succeeds in time.
    async fn in_time<T>(
        self,
        world: &World,
        call: impl Future<Output = Result<T, impl Debug>>,
    ) -> Option<T> {
        within(world, self.longest_call(), call).await
    }

    /// Requires that a renewal gives back the time that a lease has just waited.
    async fn await_whole_ttl(self, world: &World, valid_for: impl Fn() -> Duration) {
        let received_at = world.now();
        pause(self.awaited_lag().unwrap_or(0) + world.scenario.timeout).await;

        require_whole_ttl(world, received_at, world.now() + millis(valid_for()));
    }
}

/// Requires that a call succeeds within `bound`.
async fn within<T>(
    world: &World,
    bound: Millis,
    call: impl Future<Output = Result<T, impl Debug>>,
) -> Option<T> {
    let begun = world.now();
    let result = require_ok(world, call.await);

    let took = world.now() - begun;
    let message = format_args!("a call has taken {took} ms, and may take {bound} ms");
    world.state().require("deadline", took <= bound, message);
    result
}

/// Requires that a lease or a ticket lasts for its ttl from when the caller has received it.
fn require_whole_ttl(world: &World, received_at: Millis, ends_at: Millis) {
    // A lease lacks the drift, and a wait below the operation timeout is not made up for.
    let lasts = ends_at.saturating_sub(received_at);
    let is_whole = lasts + MARGIN >= world.scenario.ttl;
    world.state().require(
        "ttl",
        is_whole,
        format_args!("it lasts for only {lasts} ms"),
    );
}

/// Returns whether the replica keeps a lease for as long as that is valid.
fn is_copied(world: &World, lease: &Lease<Simulated>) -> bool {
    let valid_until = world.now() + millis(lease.valid_for());

    let state = world.state();
    let keys = state.replica_of(state.primary()).keys();
    let copy = state.lock_in(keys, &lease.resources()[0]);
    copy.is_some_and(|(token, end)| token == lease.token() && end >= valid_until)
}
