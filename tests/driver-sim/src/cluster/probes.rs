//! Checks each shard by itself: single attempts succeed and leases survive, whatever happens to slots and other shards.

use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::{join, join_all};
use redlock_driver::Manager;

use super::{calm_cluster, cycle};
use crate::choices::{Choices, duration};
use crate::exemptions::Exemption;
use crate::run::{check_no_leak, simulate};
use crate::seeds::run_seeds;
use crate::world::cluster::TAGS;
use crate::world::cluster::events::{ClusterEvent, DOWN_AFTER_PROMOTION, play};
use crate::world::handle::{World, pause};
use crate::world::runtime::{Simulated, manager};

#[test]
fn leases_follow_failovers_and_reshardings() {
    let run = |seed, traces| {
        let mut choices = Choices::new(seed);
        simulate(
            calm_cluster(seed, &[500, 20_000, 2_000], &mut choices),
            choices,
            traces,
            phases,
        )
    };
    run_seeds(
        "cluster-probes",
        run,
        6,
        ClusterEvent::ALL.iter().map(|event| event.name()),
    );
}

struct Run {
    world: World,
    /// For each tag, whether its shard has an outage. That ends 2 s after the promotion.
    is_out: [AtomicBool; 4],
    is_over: AtomicBool,
}

async fn phases(world: World, mut choices: Choices) {
    let run = Run {
        world: world.clone(),
        is_out: Default::default(),
        is_over: AtomicBool::new(false),
    };
    let managers = [0, 1, 2].map(|client| manager(&world, client));
    let mut held = Vec::new();
    for (tag, _) in TAGS {
        held.push(
            managers[0]
                .lock(format!("{tag}held"))
                .auto_renew(duration(700))
                .acquire()
                .await
                .unwrap(),
        );
    }
    let probes =
        join_all((0..8).map(|id| run.probe(&managers[id / 4], id, id % 4, choices.split())));
    join(probes, run.events(&managers[2], choices)).await;
    for lease in held {
        lease.extend(duration(120_000)).await.unwrap();
    }
    join_all(managers.iter().map(Manager::close)).await;
    drop(managers);
    pause(5_000).await;
    world.state().check_no_key_is_left();
    let tasks = world.state().tasks;
    world.state().require(
        "leak",
        tasks == 0,
        format_args!("{tasks} tasks run after `close`"),
    );
    check_no_leak(&world).await;
}

impl Run {
    /// Uses a key of its own. Outside of an outage of its shard, each single attempt must succeed.
    async fn probe(
        &self,
        manager: &Manager<Simulated>,
        id: usize,
        tag: usize,
        mut choices: Choices,
    ) {
        let lock = manager.lock(format!("{}probe{id}", TAGS[tag].0));
        while !self.is_over.load(Ordering::Relaxed) {
            let result = cycle(&lock).await;
            let outage = (Exemption::Outage, self.is_out[tag].load(Ordering::Relaxed));
            self.world.state().require_unless(
                "shard",
                result.is_ok(),
                &[outage],
                format_args!("tag {tag}: {result:?}"),
            );
            pause(choices.within(1..=1_200)).await;
        }
    }

    async fn events(&self, occasional: &Manager<Simulated>, mut choices: Choices) {
        let world = &self.world;
        for round in 0..4 {
            let (event, tag) = (choices.one_of(ClusterEvent::ALL), choices.below(4));
            let key = |name| format!("{}{name}{round}", TAGS[tag].0);
            cycle(&occasional.lock(key("before"))).await.unwrap();
            pause(choices.within(1..=1_000)).await;
            let owners = world.state().clusters[0].owners;
            let has_outage = !matches!(event, ClusterEvent::Planned | ClusterEvent::SlotMoves);
            for (is_out, owner) in self.is_out.iter().zip(owners) {
                is_out.store(has_outage && owner == owners[tag], Ordering::Relaxed);
            }
            let span = choices.within(1..=5_000);
            join(
                play(world, event, tag, span, &mut choices),
                pause(span + 2_000),
            )
            .await;
            self.is_out
                .iter()
                .for_each(|is_out| is_out.store(false, Ordering::Relaxed));
            // One has an outdated map, and one has none and may find a member of its URL down.
            cycle(&occasional.lock(key("outdated"))).await.unwrap();
            cycle(&manager(world, 0).lock(key("new"))).await.unwrap();
            pause(DOWN_AFTER_PROMOTION - 2_000).await;
        }
        let before = world.state().clusters[0].queries;
        pause(5_000).await;
        let asked = world.state().clusters[0].queries - before;
        // Three managers are in use, or watch their releases. Each asks a host of its URL and a member, once in 20 s.
        world.state().require(
            "queries",
            asked <= 6,
            format_args!("a cluster that works was asked {asked} times"),
        );
        self.is_over.store(true, Ordering::Relaxed);
    }
}
