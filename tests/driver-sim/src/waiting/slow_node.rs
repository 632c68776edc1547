//! A minority of slow or stalling nodes costs neither the rate of a busy resource nor even turns.

use std::cell::Cell;

use futures_util::future::{join, join_all};
use redlock_driver::Manager;

use crate::choices::Millis;
use crate::scenario::{NodeFault, Scenario};
use crate::seeds::size;
use crate::several::setup::{HOUR, names, simulate, simulate_with};
use crate::world::handle::{World, pause};
use crate::world::runtime::{Simulated, manager};

/// What the clients acquire again and again.
#[derive(Clone, Copy, Debug)]
enum Resource {
    Lock,
    /// The same lock, with a new manager for each lease, as the CLI has.
    LockOfNewManagers,
    /// Any of this many resources, with as many callers in each manager.
    Semaphore(usize),
}

/// The leases of each client.
#[derive(Debug)]
struct Turns(Vec<u64>);

impl Turns {
    fn total(&self) -> u64 {
        self.0.iter().sum()
    }

    /// Returns the leases of a client, in percent of the mean.
    fn share(&self, client: usize) -> u64 {
        100 * self.0[client] * self.0.len() as u64 / self.total()
    }

    fn least_share(&self) -> u64 {
        let shares = (0..self.0.len()).map(|client| self.share(client));
        shares.min().unwrap()
    }
}

impl Resource {
    /// Lets clients work that are at these distances from the nodes.
    fn turns(self, distances: &[Vec<Millis>]) -> Turns {
        let place = |scenario: &mut Scenario| {
            for (client, own) in scenario.clients.iter_mut().zip(distances) {
                client.distances.clone_from(own);
            }
        };

        let nodes = distances[0].len();
        let work = async |world: &World, managers: &[_]| self.work(world, managers).await;
        let turns = simulate_with(place, nodes, distances.len(), 1, work);
        println!("{self:?} at {distances:?}: {turns:?}");
        turns
    }

    async fn work(self, world: &World, managers: &[Manager<Simulated>]) -> Turns {
        let span = match self {
            Self::Semaphore(..=3) => 5 * SPAN,
            _ => SPAN,
        };
        let counted = world.now() + WARM_UP..world.now() + WARM_UP + span;
        let callers = match self {
            Self::Lock | Self::LockOfNewManagers => 1,
            Self::Semaphore(resources) => resources,
        };

        let begun = Cell::new(0);
        let clients = managers.iter().enumerate().map(async |(client, own)| {
            let leases = Cell::new(0);
            join_all((0..callers).map(async |_| {
                while world.now() < counted.end {
                    let lease_number = begun.replace(begun.get() + 1);
                    let acquired_at = self.take_turn(world, client, own, lease_number).await;
                    leases.set(leases.get() + u64::from(counted.contains(&acquired_at)));
                }
            }))
            .await;
            leases.get()
        });
        Turns(join_all(clients).await)
    }

    /// Holds one lease, and returns when it was acquired.
    async fn take_turn(
        self,
        world: &World,
        client: usize,
        own: &Manager<Simulated>,
        lease_number: u64,
    ) -> Millis {
        let (lease, work) = match self {
            Self::Lock => (own.lock("a").acquire_within(HOUR).await, 30),
            Self::LockOfNewManagers => {
                let lock = manager(world, client).lock("a");
                (lock.acquire_within(HOUR).await, 100)
            }
            Self::Semaphore(resources) => {
                let any = own.lock_any(names(resources));
                let lease = any.acquire_within(HOUR).await;
                // Leases of one length would all end at the same time.
                (lease, 100 + lease_number * 61 % 200)
            }
        };

        let acquired_at = world.now();
        pause(work).await;
        lease.unwrap().release().await.unwrap();
        acquired_at
    }
}

const WARM_UP: Millis = 3_000;
const SPAN: Millis = 6_000;

/// Makes `count` neighbours slow, beginning with the first node, which has the lines of these
/// resources. With `REDLOCK_LONG` it begins with each node in turn.
fn assert_slow_nodes_cost_little(resource: Resource, nodes: usize, count: usize, distance: Millis) {
    let healthy = resource.turns(&vec![vec![1; nodes]; 3]);

    for first in 0..size(1, nodes) {
        let mut distances = vec![1; nodes];
        distances[..count].fill(distance);
        distances.rotate_right(first);

        let turns = resource.turns(&vec![distances; 3]);
        assert!(10 * turns.total() >= 9 * healthy.total(), "{turns:?}");
        assert!(turns.least_share() >= 80, "{turns:?}");
    }
}

#[test]
fn slow_minority_costs_a_lock_at_most_a_tenth() {
    let cases = [
        (3, 1, 150),
        (3, 1, 10),
        (5, 2, 40),
        (5, 1, 150),
        (3, 1, 400),
    ];
    for (nodes, count, distance) in cases.into_iter().take(size(3, cases.len())) {
        assert_slow_nodes_cost_little(Resource::Lock, nodes, count, distance);
    }
}

/// The release of the first client reaches two nodes after an attempt that the line's node wakes.
#[test]
fn attempt_that_could_overtake_a_release_waits_for_no_slow_node() {
    let turns = |last_node| {
        let [far, near] = [5, 1].map(|distance| vec![1, 1, distance, distance, last_node]);
        Resource::Lock.turns(&[far, near.clone(), near])
    };

    let (healthy, slow) = (turns(5), turns(150));
    assert!(10 * slow.total() >= 9 * healthy.total(), "{slow:?}");
}

#[test]
fn slow_node_costs_new_managers_at_most_a_tenth() {
    assert_slow_nodes_cost_little(Resource::LockOfNewManagers, 3, 1, 150);
    assert_slow_nodes_cost_little(Resource::LockOfNewManagers, 3, 1, 40);
}

#[test]
fn slow_node_costs_a_semaphore_at_most_a_tenth() {
    assert_slow_nodes_cost_little(Resource::Semaphore(10), 3, 1, 150);
}

/// It has no line for all its resources, so some attempts race, and a split vote waits for the slow
/// node. That is rare and costs much, so only many leases show the rate.
#[test]
#[ignore = "part of the long jobs"]
fn long_only_slow_node_costs_a_small_semaphore_at_most_a_tenth_on_average() {
    let total = |distances: [Millis; 3]| {
        let turns = Resource::Semaphore(3).turns(&vec![distances.to_vec(); 3]);
        assert!(turns.least_share() >= 80, "{turns:?}");
        turns.total()
    };

    let slow: u64 = [[150, 1, 1], [1, 150, 1], [1, 1, 150]]
        .map(total)
        .iter()
        .sum();
    assert!(10 * slow >= 9 * 3 * total([1; 3]), "{slow}");
}

#[test]
fn stalling_node_costs_a_lock_at_most_a_tenth() {
    let healthy = Resource::Lock.turns(&vec![vec![1; 3]; 3]);

    for node in 0..size(1, 3) {
        let turns = simulate(3, 3, 1, async |world, managers| {
            let stall = async {
                for _ in 0..(WARM_UP + SPAN) / 1_400 + 1 {
                    pause(200).await;
                    world.state().has_faults = true;
                    world.state().begin_fault(NodeFault::Freeze, node, 1_200);
                    world.state().has_faults = false;
                    pause(1_200).await;
                }
            };
            join(Resource::Lock.work(world, managers), stall).await.0
        });

        println!("node {node} stalls: {turns:?}");
        assert!(10 * turns.total() >= 9 * healthy.total(), "{turns:?}");
        assert!(turns.least_share() >= 80, "{turns:?}");
    }
}

/// Returns the distances of clients to nodes, which are given by their regions. If `first_node` is 1,
/// the last of `nodes` has the line.
fn in_regions(clients: &[usize], nodes: &[usize], first_node: usize) -> Vec<Vec<Millis>> {
    let of_client = |client: &usize| {
        let distance = |node: &usize| if node == client { 1 } else { 25 };
        let mut distances: Vec<_> = nodes.iter().map(distance).collect();
        distances.rotate_right(first_node);
        distances
    };
    clients.iter().map(of_client).collect()
}

#[test]
fn clients_in_three_regions_with_a_node_each_get_even_turns() {
    for first_node in 0..size(1, 3) {
        let turns = Resource::Lock.turns(&in_regions(&[0, 1, 2], &[0, 1, 2], first_node));
        assert!(turns.least_share() >= 90, "{turns:?}");
    }
}

/// For the clients near the majority, the nodes of the other regions are slow.
#[test]
fn clients_far_from_the_majority_get_their_turns() {
    let layouts: [(&[usize], &[usize]); 2] = [
        (&[0, 0, 1, 1], &[0, 0, 1]),
        (&[0, 0, 1, 2], &[0, 0, 0, 1, 2]),
    ];

    for (clients, nodes) in layouts {
        for first_node in 1..=size(1, nodes.len()) {
            let turns = Resource::Lock.turns(&in_regions(clients, nodes, first_node));

            // A distant client takes longer to get back into the line, wherever that is.
            assert!(turns.least_share() >= 70, "{turns:?}");
        }
    }
}

/// The distant client is back in the line only after the next lease of the other has ended.
#[test]
fn only_rival_gets_its_turns_from_another_region() {
    for first_node in 1..=size(1, 3) {
        let turns = Resource::Lock.turns(&in_regions(&[0, 1], &[0, 0, 1], first_node));
        assert!(turns.least_share() >= 55, "{turns:?}");
    }
}

#[test]
fn client_far_from_the_majority_gets_its_share_of_a_semaphore() {
    for first_node in 1..=size(1, 3) {
        let distances = in_regions(&[0, 0, 1], &[0, 0, 1], first_node);
        let turns = Resource::Semaphore(10).turns(&distances);
        assert!(turns.share(2) >= 70, "{turns:?}");
    }
}

/// Returns whether a waiter that is near all nodes overtakes one for which the line's node is slow.
pub(crate) fn is_overtaken_in_a_split_line() -> bool {
    let place = |scenario: &mut Scenario| scenario.clients[1].distances = vec![40, 3, 3];

    simulate_with(place, 3, 3, 1, async |world, managers| {
        // The managers learn the reply times.
        while world.now() < WARM_UP {
            for manager in managers {
                let lease = manager.lock("b").acquire_within(HOUR).await;
                lease.unwrap().release().await.unwrap();
            }
        }

        let held = managers[0].lock("a").acquire().await.unwrap();
        let release = async {
            pause(1_500).await;
            held.release().await.unwrap();
        };
        let wait = async |client: usize| {
            pause(500 * client as Millis).await;
            let _lease = managers[client]
                .lock("a")
                .acquire_within(HOUR)
                .await
                .unwrap();
            world.now()
        };

        let ((), (first, second)) = join(release, join(wait(1), wait(2))).await;
        second < first
    })
}
