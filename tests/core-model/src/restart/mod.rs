//! Checks a lease whose servers restart without their data, or lose its key.
//!
//! The *holder* has a real `LeaseMachine`, and a real `RestartGuard` for each server, which it uses
//! as the driver does. The *rival* asks for the lease at any moment. It reaches each new run at
//! once, so its guard ends as early as possible.
//!
//! The guard lasts 2 s, so a tick of this model is a second.

mod action;
mod check;
mod connection;
mod loss;
mod property;
mod rival;
mod server;
mod setup;
mod world;

pub use action::Action;
pub use check::{counterexample, verify};
pub use property::{LEASE_IS_KEPT, LOSS_HAS_CAUSE, NO_FALSE_HOLD, Situation};
pub use setup::{Reach, Sabotage, Setup};
pub use world::World;
