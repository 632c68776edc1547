//! Runs the model checker.

use std::collections::{BTreeSet, VecDeque};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

use stateright::{Checker, HasDiscoveries, Model, Path, Property};

use crate::action::Action;
use crate::setup::Setup;
use crate::timeline::timeline;
use crate::world::World;

impl Model for Setup {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        vec![World::new(self)]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        world.actions(self, actions);
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        Some(world.after(self, action))
    }

    fn properties(&self) -> Vec<Property<Self>> {
        crate::property::properties(self)
    }
}

/// Visits every world within the bounds and checks that all properties hold and all [`Coverage`](crate::Coverage)
/// occurs.
///
/// # Panics
/// If a property does not hold, with the timeline of a counterexample. Also if the number of worlds is not `pinned`: a
/// change that leaves the behaviour of the machine as it is does not change the number.
pub fn verify(setup: &Setup, pinned: usize) {
    let (broken, worlds) = visit(setup);
    if let Some(property) = broken.first() {
        panic!("{property}?\n{}", counterexample(setup, property));
    }
    assert_eq!(worlds, pinned, "worlds");
}

/// Visits every world like [`verify`], and returns the properties that do not hold.
///
/// # Panics
/// If a coverage does not occur, or if the number of worlds is not `pinned`.
#[must_use]
pub fn explore(setup: &Setup, pinned: usize) -> BTreeSet<&'static str> {
    let (broken, worlds) = visit(setup);
    assert_eq!(worlds, pinned, "worlds, {broken:?} broken");
    broken
}

/// Visits every world. Returns the properties that do not hold, and the number of worlds.
pub(crate) fn visit<M>(setup: &M) -> (BTreeSet<&'static str>, usize)
where
    M: Model + Clone + Send + Sync + 'static,
    M::State: Hash + Clone + PartialEq + Send + Sync,
    M::Action: Clone + PartialEq,
{
    let checker = setup.clone().checker().threads(2).spawn_dfs().join();
    let mut found: BTreeSet<_> = checker.discoveries().into_keys().collect();
    for property in setup.properties() {
        if !property.expectation.discovery_is_failure() {
            assert!(
                found.remove(property.name),
                "never happens: {}",
                property.name
            );
        }
    }
    println!(
        "{} worlds, {} steps",
        checker.unique_state_count(),
        checker.state_count()
    );
    (found, checker.unique_state_count())
}

/// Returns the timeline of a shortest path to a world in which the property does not hold.
///
/// # Panics
/// If the property holds everywhere.
#[must_use]
pub fn counterexample(setup: &Setup, property: &'static str) -> String {
    timeline(setup, shortest_path(setup, property))
}

/// Returns a shortest path to a world in which the property does not hold.
pub(crate) fn shortest_path<M>(setup: &M, property: &'static str) -> Path<M::State, M::Action>
where
    M: Model + Clone + Send + Sync + 'static,
    M::State: Hash + Clone + PartialEq + Send + Sync,
    M::Action: Clone + PartialEq,
{
    // Breadth-first search with one thread always finds the same shortest path.
    let finish = HasDiscoveries::AllOf([property].into());
    let checker = setup
        .clone()
        .checker()
        .finish_when(finish)
        .spawn_bfs()
        .join();
    checker
        .discovery(property)
        .unwrap_or_else(|| panic!("always holds: {property}"))
}

/// Returns the hashes of all worlds that follow a tick. Does not use the model checker, so that it can be compared with
/// it.
#[must_use]
pub fn worlds_after_ticks(setup: &Setup) -> BTreeSet<u64> {
    let hash = |world: &World| BuildHasherDefault::<DefaultHasher>::default().hash_one(world);
    let (mut seen, mut fresh) = (BTreeSet::new(), BTreeSet::new());
    let mut queue = VecDeque::from(setup.init_states());
    while let Some(world) = queue.pop_front() {
        for (action, next) in setup.next_steps(&world) {
            if action == Action::Tick {
                fresh.insert(hash(&next));
            }
            if seen.insert(hash(&next)) {
                queue.push_back(next);
            }
        }
    }
    fresh
}
