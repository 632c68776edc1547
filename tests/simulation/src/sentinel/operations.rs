//! What operators and sentinels do to a primary with replicas, with the times of real sentinels.

use std::ops::Range;

use redlock_core::MemoryNode;

use crate::choices::Choices;
use crate::coverage::listed;
use crate::scenario::NodeFault;
use crate::world::handle::{World, pause};
use crate::world::state::RECOVERY;

/// The nodes that are sentinels. Nodes 0 and 1 take turns as the primary.
pub(super) const SENTINELS: Range<usize> = 2..5;

listed! {
    Operation {
        /// `SENTINEL FAILOVER`. The old primary goes on taking writes, and a second replica confirms them.
        Planned,
        /// The same, and one sentinel is silent.
        PlannedWithSilentSentinel,
        /// The same, and one sentinel goes on naming the old primary.
        PlannedWithOutdatedSentinel,
        /// The same, and only the leader names the new primary.
        PlannedWithOutdatedMajority,
        /// The same, led by a sentinel that is back from a long outage.
        PlannedByRestartedSentinel,
        Aborted,
        /// A sentinel stays in a failover without promoting a replica.
        Stuck,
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
    pub(super) primary: usize,
    epoch: u64,
}

impl Deployment {
    pub(super) fn start(world: &World) -> Self {
        SENTINELS.for_each(|node| world.state().sentinel(node).primary = 0);
        world.state().set_role(1, None);
        Self { world: world.clone(), primary: 0, epoch: 0 }
    }

    /// Returns when the clients are to go on.
    pub(super) async fn play(&mut self, operation: Operation, choices: &mut Choices) {
        let (world, first) = (self.world.clone(), choices.below(3));
        let [leader, other, third] = [first, first + 1, first + 2].map(|number| SENTINELS.start + number % 3);
        world.count(operation.name());
        world.state().note(format_args!("{operation:?} at sentinel {leader}"));
        match operation {
            Operation::Planned
            | Operation::PlannedWithSilentSentinel
            | Operation::PlannedWithOutdatedSentinel
            | Operation::PlannedWithOutdatedMajority
            | Operation::PlannedByRestartedSentinel => {
                if operation == Operation::PlannedWithSilentSentinel {
                    world.state().freeze(other, 6_000);
                    pause(choices.within(0..=3_000)).await;
                } else if operation == Operation::PlannedByRestartedSentinel {
                    // The pauses between dials have grown to their limit only after a long outage.
                    let span = choices.within(4_000..=12_000);
                    world.state().begin_fault(NodeFault::Restart, leader, span);
                    pause(span + RECOVERY + world.scenario.timeout).await;
                }
                self.begin(leader, true).await;
                pause(choices.within(100..=200)).await;
                let keys = self.keys();
                let left_out: &[_] = match operation {
                    Operation::Planned | Operation::PlannedByRestartedSentinel => &[],
                    Operation::PlannedWithOutdatedMajority => &[other, third],
                    _ => &[other],
                };
                self.promote(leader, keys, left_out).await;
            }
            Operation::Aborted => {
                self.begin(leader, true).await;
                pause(100).await;
                world.state().sentinel(leader).failover = None;
            }
            Operation::Stuck => {
                self.begin(leader, true).await;
                pause(5_000).await;
            }
            Operation::NotElected => self.stand(leader, false),
            Operation::Confused => {
                self.name(leader, self.epoch + 1, 1 - self.primary);
                // Clients hear of it at their next query.
                pause(6_000).await;
            }
            Operation::FrozenPrimary => {
                // Without `replicas`, the writes that a replica lacks are lost with their leases.
                let mut keys = self.keys();
                if world.scenario.has_replicas {
                    keys = world.state().promote(self.primary);
                    let until = world.now() + 3_000;
                    world.state().cut_replica(self.primary, until, false);
                    pause(1_000).await;
                }
                world.state().freeze(self.primary, 4_000);
                pause(1_000).await;
                self.begin(leader, false).await;
                self.promote(leader, keys, &[]).await;
            }
        }
    }

    /// Ends what an operation has left: all sentinels agree, and the other server is a replica.
    pub(super) async fn tidy_up(&mut self) {
        self.epoch += 2;
        for node in SENTINELS {
            self.name(node, self.epoch, self.primary);
            self.world.state().sentinel(node).failover = None;
        }
        pause(3_000).await;
        self.world.state().set_role(1 - self.primary, None);
    }

    fn stand(&self, leader: usize, is_forced: bool) {
        let mut state = self.world.state();
        (state.sentinel(leader).failover, state.sentinel(leader).is_forced) = (Some("wait_start"), is_forced);
        state.publish(leader, "+try-failover");
    }

    async fn begin(&self, leader: usize, is_forced: bool) {
        self.stand(leader, is_forced);
        pause(20).await;
        self.world.state().sentinel(leader).failover = Some("wait_promotion");
        self.world.state().publish(leader, "+elected-leader");
    }

    /// Promotes the replica with these keys. All sentinels but `left_out` switch to it a second later.
    async fn promote(&mut self, leader: usize, keys: MemoryNode, left_out: &[usize]) {
        (self.primary, self.epoch) = (1 - self.primary, self.epoch + 1);
        self.world.state().set_role(self.primary, Some(keys));
        pause(1_000).await;
        self.name(leader, self.epoch, self.primary);
        self.world.state().sentinel(leader).failover = Some("reconf_slaves");
        for node in SENTINELS.filter(|node| *node != leader && !left_out.contains(node)).chain([leader]) {
            pause(if node == leader { 200 } else { 2 }).await;
            self.name(node, self.epoch, self.primary);
            self.world.state().sentinel(node).failover = None;
            self.world.state().publish(node, "+switch-master");
        }
    }

    fn name(&self, node: usize, epoch: u64, primary: usize) {
        let mut state = self.world.state();
        (state.sentinel(node).epoch, state.sentinel(node).primary) = (epoch, primary);
    }

    fn keys(&self) -> MemoryNode {
        self.world.state().servers[self.primary].memory.clone()
    }
}
