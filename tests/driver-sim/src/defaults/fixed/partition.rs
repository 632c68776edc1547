//! Cuts the primary of a Cluster off from the majority, which promotes its replica.

use futures_util::future::{join, join_all, join3};
use redlock_claims::Claims;
use redlock_driver::Manager;

use super::gaps::fails;
use super::{calm_scenario, play_cases, require, require_ok};
use crate::choices::{Choices, Millis, duration};
use crate::defaults::Deployment;
use crate::exemptions::Exemption;
use crate::scenario::Scenario;
use crate::world::cluster::partition::{self, Partition, Reach};
use crate::world::cluster::{NODE_TIMEOUT, SECOND_REPLICA};
use crate::world::follower::Follower;
use crate::world::handle::{World, pause};
use crate::world::queue::NAME;
use crate::world::replica::REPLICATION_TIMEOUT;
use crate::world::runtime::{Simulated, manager};

#[test]
fn primary_that_is_cut_off_with_one_of_two_replicas_gives_no_second_holder() {
    let cases = [(REPLICATION_TIMEOUT, Reach::Minority), (20_000, Reach::All)];
    check_partition(true, &cases);
}

#[test]
fn primary_that_is_cut_off_and_drops_its_replica_releases_no_waiting_write() {
    // With the shorter timeouts, it drops the replica after and before it begins to refuse writes.
    let cases = [
        (REPLICATION_TIMEOUT, Reach::Minority),
        (20_000, Reach::All),
        (10_000, Reach::Minority),
        (10_000, Reach::All),
    ];
    check_partition(false, &cases);
}

#[test]
fn follower_that_is_no_member_confirms_for_no_replica_behind_a_partition() {
    let cases = [false, true].map(|has_other_names| {
        let case = Case {
            has_second_replica: false,
            replication_timeout: REPLICATION_TIMEOUT,
            reach: Reach::Minority,
        };
        (case, has_other_names)
    });
    let scenario = |(case, _): (Case, bool), choices: &mut Choices| Scenario {
        follower: Some(Follower::Standby),
        ..case.scenario(choices)
    };

    play_cases(cases, scenario, async |world, (case, has_other_names)| {
        world.state().clusters[0].has_other_names = has_other_names;
        case.play(&world).await;
    });
}

/// Returns whether a process that starts after `repl-timeout` becomes a second holder.
pub(super) fn fails_for_a_late_process() -> bool {
    let case = Case {
        has_second_replica: false,
        replication_timeout: 10_000,
        reach: Reach::All,
    };

    fails(
        &["exclusion", "loss"],
        case.scenario(&mut Choices::new(0)),
        async move |world| {
            let [late, rival] = [0, 1].map(|client| manager(&world, client));
            let partition = partition::play(&world, case.partition(&world), 35_000);
            join(partition, write_at_minority(&world, late, &rival, 11_000)).await;
        },
    )
}

#[derive(Clone, Copy, Debug)]
struct Case {
    has_second_replica: bool,
    replication_timeout: Millis,
    /// What the first client reaches. The second one is on the side of the majority.
    reach: Reach,
}

/// A lease with this ttl outlasts the partition, so its validity ends no wait.
const LONG_TTL: Millis = 120_000;

fn check_partition(has_second_replica: bool, cases: &[(Millis, Reach)]) {
    let cases = cases.iter().map(|&(replication_timeout, reach)| Case {
        has_second_replica,
        replication_timeout,
        reach,
    });

    play_cases(cases, Case::scenario, async |world, case| {
        case.play(&world).await;
    });
}

impl Case {
    fn scenario(self, choices: &mut Choices) -> Scenario {
        Scenario {
            has_second_replica: self.has_second_replica,
            replication_timeout: self.replication_timeout,
            ..calm_scenario(Deployment::Cluster, choices)
        }
    }

    fn partition(self, world: &World) -> Partition {
        let mut minority = vec![world.state().primary()];
        minority.extend(self.has_second_replica.then_some(SECOND_REPLICA));
        Partition::new(minority, vec![self.reach, Reach::Majority])
    }

    async fn play(self, world: &World) {
        let [first, second] = [0, 1].map(|client| manager(world, client));
        let held = first.lock("{a}held").acquire().await.unwrap();

        // The partition outlasts `repl-timeout`, and the lease from before it.
        let span = self.replication_timeout.max(world.scenario.ttl) + 5_000;

        // The primary takes writes until the node timeout.
        let delays = [1, 4_000, NODE_TIMEOUT - 500];
        let running = delays.map(|delay| write_at_minority(world, first.clone(), &second, delay));

        let is_played = |delay: &Millis| {
            let finds_partition =
                self.reach == Reach::Minority || *delay < self.replication_timeout;
            finds_partition || !world.state().withholds(Exemption::ShortReplicationTimeout)
        };
        let delays = delays.into_iter().skip(1).filter(is_played);
        let new =
            delays.map(|delay| write_at_minority(world, manager(world, 0), &second, delay + 1));
        let writes = running.into_iter().chain(new);

        let take_over = async {
            let rival = second.lock("{a}held");
            let lease = rival.acquire_within(duration(span)).await;

            // A client that reaches the new primary goes on renewing there.
            let is_kept = self.reach == Reach::All && held.is_valid();
            require(world, "progress", lease.is_ok() || is_kept);
            require(world, "exclusion", lease.is_err() || !held.is_valid());
        };
        join3(
            partition::play(world, self.partition(world), span),
            join_all(writes),
            take_over,
        )
        .await;

        pause(5_000).await;
        require_ok(world, first.lock("{a}after").try_acquire().await);
    }
}

/// Acquires a lock and adds an item after `delay`, which also names them. Requires that the new
/// primary has each of these writes that succeeds.
async fn write_at_minority(
    world: &World,
    writer: Manager<Simulated>,
    rival: &Manager<Simulated>,
    delay: Millis,
) {
    let promoted_at = world.now() + partition::PROMOTED_AFTER;
    pause(delay).await;

    let (resource, id) = (format!("{{a}}{delay}"), delay.to_string());
    let lock = writer.lock(resource.clone()).ttl(duration(LONG_TTL));
    let queue = Claims::new(&writer, NAME).unwrap();

    let (lease, added) = join(lock.try_acquire(), queue.add(&id, "")).await;
    pause((promoted_at + 2_000).saturating_sub(world.now())).await;

    // The rival gets each lock whose acquire has failed, at the latest when that is released.
    let other = rival.lock(resource).acquire_within(duration(5_000)).await;
    require(world, "exclusion", lease.is_err() || other.is_err());
    require(world, "progress", lease.is_ok() || other.is_ok());

    let removed = Claims::new(rival, NAME).unwrap().remove(&id).await;
    let is_stored = require_ok(world, removed) == Some(true);
    require(world, "loss", added.is_err() || is_stored);
}
