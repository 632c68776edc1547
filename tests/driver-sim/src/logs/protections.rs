//! The log says when a protection ends or returns, and what a restart has cost.

use tracing::Level;

use super::count;
use super::recorder::Log;
use crate::scenario::Scenario;
use crate::several::setup::{simulate, simulate_with};
use crate::world::handle::pause;
use crate::world::replica::ReplicaState;

#[test]
fn loss_and_return_of_the_only_replica_have_one_line_each() {
    let with_replica = |scenario: &mut Scenario| scenario.has_replicas = true;

    simulate_with(with_replica, 1, 1, 1, async |world, managers| {
        let _lease = managers[0].lock("a").acquire().await.unwrap();
        let log = Log::record(Level::INFO);

        world.state().disturb_replica(0, ReplicaState::Gone, 30_000);
        pause(30_000).await;
        let lines = log.take();
        assert_eq!(count(&lines, "WARN no protection against"), 1, "{lines:#?}");

        pause(30_000).await;
        let lines = log.take();
        assert_eq!(count(&lines, "INFO protected again"), 1, "{lines:#?}");
    });
}

#[test]
fn restart_that_a_holder_meets_too_late_counts_its_lease_as_not_restored() {
    simulate(1, 1, 1, async |world, managers| {
        let lease = managers[0].lock("a").acquire().await.unwrap();
        let log = Log::record(Level::WARN);

        world.state().block(0, 5_000);
        world.state().restart_empty(0, 10);
        pause(10_000).await;

        assert!(!lease.is_valid());
        let lines = log.take();
        let restart = lines.iter().find(|it| it.contains("server has restarted"));
        let has_count = restart.is_some_and(|it| it.contains(" restored=0 not_restored=1"));
        assert!(has_count, "{lines:#?}");
    });
}
