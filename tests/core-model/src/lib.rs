//! An exhaustive check of the real `LeaseMachine` on real `MemoryNode`s.
//!
//! No part of the algorithm is written a second time. A [`World`] holds the machines of a few clients, some nodes, and
//! the commands in flight. Each [`Action`] is a single step. `stateright` tries every order of actions within the
//! bounds of a [`Setup`]. `docs/internals/model-checking.md` says what this shows and what it cannot show.

#![forbid(unsafe_code)]
#![deny(missing_docs)]
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a model check fails by panicking"
)]

mod action;
mod check;
mod coverage;
pub mod fencing;
#[cfg(test)]
mod inputs;
mod next_actions;
pub mod node_change;
mod property;
pub mod restart;
mod setup;
mod timeline;
mod world;

pub use action::{Action, Request};
pub use check::{counterexample, explore, verify, worlds_after_ticks};
pub use coverage::Coverage;
pub use property::{NO_FLAW, ONE_HOLDER, QUORUM_HOLDS_TOKEN, SPAN_IS_KEPT};
pub use setup::{Clocks, Faults, Grain, Order, Plan, Sabotage, Setup, TICK, Timers};
pub use world::World;
