//! Checks the manual's steps for changing the nodes while clients work.
//!
//! One client has the *old list* of nodes, and one the *new list*. Each has a real `LeaseMachine`
//! with a fencing token, and makes one acquire at any moment at which a client
//! with its list can exist. An *operator* takes the steps of `docs/operations/maintenance.md`.
//!
//! No clock helps the tokens to grow: only the client that asks first has one, and that is ahead.
//!
//! A *round* is what a client has sent at once. It reaches any of the running servers in one step,
//! and its other commands are lost. Time, the other client and the operator can come before each.

mod client;
mod server;
mod setup;
mod world;

pub use setup::{Change, Lease, Setup, Step};
pub use world::{Action, TOKENS_GROW, World, counterexample, verify};
