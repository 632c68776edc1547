//! What operators and sentinels do to a primary with replicas, with the times of real sentinels.

use crate::choices::{Choices, Millis};
use crate::coverage::listed;
use crate::exemptions::Exemption;
use crate::scenario::NodeFault;
use crate::world::handle::{World, pause};
use crate::world::sentinel::SENTINELS;
use crate::world::state::RECOVERY;

listed! {
    Operation {
        /// `SENTINEL FAILOVER`. The old primary goes on taking writes, and a second replica confirms them.
        Planned,
        /// The same, and clients are blocked from before it until some time in it, or after it.
        PlannedWithBlockedClients,
        /// The same, and the open connections to the leader are dead.
        PlannedWithDeadConnections,
        /// The same, and the leader stalls whenever it writes its configuration.
        PlannedWithSlowDisk,
        /// The same, and no client can reach the leader.
        PlannedWithUnreachableLeader,
        /// The same, and one sentinel is silent.
        PlannedWithSilentSentinel,
        /// The same, and one sentinel goes on naming the old primary.
        PlannedWithOutdatedSentinel,
        /// The same, and only the leader names the new primary.
        PlannedWithOutdatedMajority,
        /// The same, and the old primary stalls until after it.
        PlannedWithStalledPrimary,
        /// The same, led by a sentinel that is back from a long outage.
        PlannedByRestartedSentinel,
        /// The same, led by a sentinel in TILT, which takes its first step when that ends.
        PlannedInTilt,
        /// The same, and the leader takes long to notice that the replica is promoted.
        SlowPromotion,
        /// The same, and the leader dies when one other sentinel has heard of the new primary.
        LeaderDies,
        Aborted,
        /// A sentinel stands for election, and gets no votes.
        NotElected,
        /// A sentinel names the replica, in a later epoch.
        Confused,
        /// With `replicas`, the primary first loses its replicas, and then freezes.
        FrozenPrimary,
    }
}

pub(super) struct Deployment {
    world: World,
    epoch: u64,
    /// The clients below this number are never blocked.
    first_blocked: usize,
}

impl Deployment {
    pub(super) fn new(world: &World, first_blocked: usize) -> Self {
        Self {
            world: world.clone(),
            epoch: 0,
            first_blocked,
        }
    }

    /// Returns when the clients are to go on.
    pub(super) async fn play(&mut self, operation: Operation, choices: &mut Choices) {
        let (world, first) = (self.world.clone(), choices.below(3));
        let [leader, other, third] =
            [first, first + 1, first + 2].map(|number| SENTINELS.start + number % 3);
        world.count(operation.name());
        world
            .state()
            .note(format_args!("{operation:?} at sentinel {leader}"));
        match operation {
            Operation::Aborted => {
                self.stand(leader, true);
                self.elect(leader, 100);
                pause(100).await;
                world.state().sentinel(leader).failover = None;
            }
            Operation::NotElected => self.stand(leader, false),
            Operation::Confused => {
                let replica = world.state().failovers + 1;
                self.name(leader, self.epoch + 1, replica);
                // Clients hear of it at their next query.
                world.state().expect_failover(world.now() + 6_000);
                pause(6_000).await;
            }
            Operation::FrozenPrimary => {
                // Without `replicas`, the writes that a replica lacks are lost with their leases.
                let has_replicas = world.scenario.has_replicas;
                world.state().expect_failover(world.now() + 3_000);
                if has_replicas {
                    world.state().cut_replica(0, world.now() + 3_000, false);
                    pause(1_000).await;
                }
                world.state().freeze(0, 4_000);
                pause(1_000).await;
                self.stand(leader, false);
                self.elect(leader, 1_300);
                pause(100).await;
                let keys = has_replicas.then(|| world.state().promote(0));
                world.state().replace_primary(keys);
                pause(1_000).await;
                self.switch(leader, &[other, third]).await;
            }
            _ => {
                self.fail_over(operation, [leader, other, third], choices)
                    .await;
            }
        }
    }

    /// Ends what an operation has left: all sentinels agree, and the other server is a replica.
    pub(super) async fn tidy_up(&self) {
        let primary = self.world.state().failovers;
        for node in SENTINELS {
            self.name(node, self.epoch, primary);
            self.world.state().sentinel(node).failover = None;
        }
        pause(3_000).await;
        self.world.state().demote_former_primary();
    }

    async fn fail_over(
        &mut self,
        operation: Operation,
        sentinels: [usize; 3],
        choices: &mut Choices,
    ) {
        let (world, [leader, other, third]) = (self.world.clone(), sentinels);
        match operation {
            Operation::PlannedWithSilentSentinel => {
                world.state().begin_fault(NodeFault::Freeze, other, 6_000);
                pause(choices.within(0..=3_000)).await;
            }
            Operation::PlannedByRestartedSentinel => {
                // The pauses between dials have grown to their limit only after a long outage.
                let span = choices.within(4_000..=12_000);
                world.state().begin_fault(NodeFault::Restart, leader, span);
                pause(span + RECOVERY + world.scenario.timeout).await;
            }
            Operation::PlannedWithBlockedClients => {
                for client in choices.some_of(self.first_blocked..world.scenario.clients.len()) {
                    world.state().block(client, choices.within(200..=1_600));
                }
            }
            Operation::PlannedWithDeadConnections => world.state().silence_connections(leader),
            Operation::PlannedWithUnreachableLeader => {
                let before = choices.within(0..=2_000);
                for client in 0..world.scenario.clients.len() {
                    world
                        .state()
                        .partition(client, vec![leader], before + 1_000);
                }
                world.state().expect_failover(world.now() + before);
                pause(before).await;
            }
            _ => {}
        }
        self.stand(leader, true);
        let until_elected = match operation {
            // Released programs use the old primary again after 5 s.
            Operation::PlannedInTilt => {
                [choices.within(4_000..=5_000), choices.within(0..=30_000)][choices.below(2)]
            }
            _ => choices.within(0..=100),
        };
        // If the primary fails meanwhile, `acquire` takes that for a part of the failover, and waits.
        let elected_at = world.now() + until_elected;
        world
            .state()
            .delay_all_clients(Exemption::SentinelFailover, elected_at);
        pause(until_elected).await;
        let until_named = if operation == Operation::SlowPromotion {
            6_000
        } else {
            1_100
        };
        self.elect(leader, until_named + 300);
        if operation == Operation::PlannedWithSlowDisk {
            world.state().freeze(leader, choices.within(200..=900));
        }
        // The promotion follows after 100 to 200 ms, and the replica may be 45 ms behind.
        pause([55, choices.within(55..=200)][choices.below(2)]).await;
        if operation == Operation::PlannedWithStalledPrimary {
            world.state().freeze(0, 2_000);
        }
        world.state().replace_primary(None);
        pause(until_named).await;
        match operation {
            Operation::PlannedWithOutdatedMajority => self.switch(leader, &[]).await,
            Operation::PlannedWithSilentSentinel | Operation::PlannedWithOutdatedSentinel => {
                self.switch(leader, &[third]).await;
            }
            Operation::LeaderDies => {
                self.switch(other, &[]).await;
                world.state().begin_fault(NodeFault::Restart, leader, 1_000);
            }
            _ => self.switch(leader, &[other, third]).await,
        }
    }

    fn stand(&self, leader: usize, is_forced: bool) {
        let mut state = self.world.state();
        (
            state.sentinel(leader).failover,
            state.sentinel(leader).is_forced,
        ) = (Some("wait_start"), is_forced);
        state.publish(leader, "+try-failover");
    }

    /// Takes the first step of a failover that will last this long.
    fn elect(&self, leader: usize, span: Millis) {
        let mut state = self.world.state();
        let until = state.now + span;
        state.expect_failover(until);
        state.sentinel(leader).failover = Some("wait_promotion");
        state.publish(leader, "+elected-leader");
    }

    /// Lets the leader name the new primary, and then these others.
    async fn switch(&mut self, leader: usize, others: &[usize]) {
        self.epoch += 1;
        let primary = self.world.state().failovers;
        self.name(leader, self.epoch, primary);
        self.world.state().sentinel(leader).failover = Some("reconf_slaves");
        for node in others.iter().copied().chain([leader]) {
            pause(if node == leader { 200 } else { 2 }).await;
            self.name(node, self.epoch, primary);
            self.world.state().sentinel(node).failover = None;
            self.world.state().publish(node, "+switch-master");
        }
    }

    fn name(&self, node: usize, epoch: u64, primary: usize) {
        let mut state = self.world.state();
        (state.sentinel(node).epoch, state.sentinel(node).primary) = (epoch, primary);
    }
}
