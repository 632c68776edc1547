//! Runs the model checker on a model with restarts.

use stateright::{Model, Property};

use super::action::Action;
use super::property::properties;
use super::setup::Setup;
use super::world::World;
use crate::check::{shortest_path, visit};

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
        world.after(self, action)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties(self)
    }
}

/// Visits every world within the bounds, and checks that all properties hold and all situations
/// occur.
///
/// # Panics
/// If a property does not hold, with the steps of a counterexample. Also if the number of worlds is
/// not `pinned`.
pub fn verify(setup: &Setup, pinned: usize) {
    let (broken, worlds) = visit(setup);
    if let Some(property) = broken.first() {
        panic!("{property}?\n{:?}", counterexample(setup, property));
    }
    assert_eq!(worlds, pinned, "worlds");
}

/// Returns the steps of a shortest path to a world in which the property does not hold.
///
/// # Panics
/// If the property holds everywhere.
#[must_use]
pub fn counterexample(setup: &Setup, property: &'static str) -> Vec<Action> {
    shortest_path(setup, property).into_actions()
}
