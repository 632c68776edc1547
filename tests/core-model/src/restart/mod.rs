//! Checks a lease whose servers restart without their data or from a snapshot, or lose its key.
//!
//! The *holder* has a real `LeaseMachine`, and a real `RestartGuard` for each server, which it uses
//! as the driver does. The *rival* asks for the lease at any moment. It reaches each new run at
//! once, so its guard ends as early as possible.
//!
//! A snapshot may have the key of the holder, or that of an *earlier holder*, which has released
//! the lease before the path begins. It may also have that of a *later holder*: the rival, if it
//! has got the lease after a server has lost the key.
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
pub use property::{
    LATER_KEY_STAYS, LEASE_IS_KEPT, LOSS_HAS_CAUSE, NO_FALSE_HOLD, NO_KEY_IS_LEFT, Situation,
};
pub use setup::{LaterHolder, Reach, Sabotage, Setup, TTL};
pub use world::World;
