//! Leases whose resources are known to share a fencing counter outlast a crash.

use redlock_driver::{Lease, Locks, Manager};

use super::{calm_scenario, play_cases, require, require_ok};
use crate::choices::Choices;
use crate::defaults::Deployment;
use crate::scenario::COUNTER;
use crate::world::handle::pause;
use crate::world::runtime::{Simulated, manager};

/// The snapshot has the keys of earlier holders, and the restore of another lease has raised the
/// counter.
#[test]
fn crash_with_an_older_snapshot_costs_no_lease() {
    let calls = [Call::LockAny, Call::LockAll, Call::Locks];
    let cases = Deployment::ALL.map(|deployment| calls.map(|call| (deployment, call)));
    let scenario = |(deployment, _), choices: &mut Choices| calm_scenario(deployment, choices);

    let cases = cases.into_iter().flatten();
    play_cases(cases, scenario, async |world, (_, call)| {
        let server = world.state().primary();
        let [first, second] = [0, 1].map(|client| manager(&world, client));

        let earlier = call.acquire(&first, ["{a}1", "{a}2"]).await;
        world.state().take_snapshot(server);
        for lease in earlier {
            lease.release().await.unwrap();
        }

        pause(1_000).await;
        let leases = call.acquire(&second, ["{a}1", "{a}2"]).await;
        world.state().raise_saved_counter(server);
        world.state().restart_from_snapshot(server, 100);

        // That includes a renewal.
        pause(12_000).await;
        require(&world, "lost", leases.iter().all(Lease::is_valid));
        for lease in leases {
            require_ok(&world, lease.release().await);
        }
    });
}

/// The interfaces that give several resources one counter.
#[derive(Clone, Copy, Debug)]
enum Call {
    LockAny,
    LockAll,
    Locks,
}

impl Call {
    /// Acquires both resources with plain `fencing`.
    async fn acquire(
        self,
        manager: &Manager<Simulated>,
        names: [&str; 2],
    ) -> Vec<Lease<Simulated>> {
        match self {
            Self::LockAny => {
                let slots = manager.lock_any(names).fencing(COUNTER);
                let first = slots.acquire().await.unwrap();
                vec![first, slots.acquire().await.unwrap()]
            }
            Self::LockAll => {
                let lock = manager.lock_all(names).fencing(COUNTER);
                vec![lock.acquire().await.unwrap()]
            }
            Self::Locks => {
                let locks = Locks::new(names.map(|name| manager.lock(name).fencing(COUNTER)));
                locks.acquire().await.unwrap().into_iter().collect()
            }
        }
    }
}
