//! Redis-backed distributed leases as a sans-IO state machine.
//!
//! A distributed lock is a lease: it is held for a bounded time, and its holder must stop when that
//! time is over. This crate decides when a lease is held. It has no clock, no socket, no thread, no
//! async and no Redis client; `redlock-tokio` and its siblings bring those. Use this crate directly
//! to drive a lease from something else, or to test against it.
//!
//! # Two algorithms
//!
//! - **Single**: one logical Redis. `SET NX PX`, or one script that also takes a fencing token.
//! - **Redlock**: an odd number of independent primaries, three or more. A lease is held by a
//!   majority, for `ttl - elapsed - (ceil(ttl * drift) + 2 ms)`. Its fencing token is the number
//!   that a majority gave.
//!
//! # What is guaranteed
//!
//! From [`Event::Acquired`] until [`LeaseMachine::valid_until`], no other client of the same nodes
//! holds the lease, **provided that** every node keeps its keys for their ttl and that clocks run
//! equally fast to within the configured drift. The end is decided on the local clock and needs no
//! reply from a node.
//!
//! # What is not guaranteed
//!
//! A process does not notice that it was paused. Between a check of the lease and the work that
//! follows, any amount of time may pass. Only a [`FencingToken`] that the protected resource checks
//! prevents damage then.
//!
//! A node that restarts without its data within a ttl has forgotten what it granted, and so has a
//! replica that is promoted before it received a lock. [`Quarantine`] protects against the first. The
//! default restart guard, in which holders set their keys again, needs the connections of our adapters.
//!
//! # What a driver adds for some leases
//!
//! A plain lease needs only the four [intents](Intent). These need more from the driver, and
//! [`script`] has the keys, the arguments and the reply of each script:
//!
//! | lease | what the driver must do |
//! | --- | --- |
//! | with fencing, unless it has one node and `fencing_by_clock(false)` | call [`set_wall_clock`](LeaseMachine::set_wall_clock) before each acquire, and send the [proposal](CommandExtras::proposal) |
//! | on [several resources](LeaseSpec::for_resources) | send all [keys](CommandExtras::resources), with the scripts for several keys, and pass arrays on as [`Reply::Array`] |
//! | with [`hold_at_least`](ConfigBuilder::hold_at_least) | if a command is a [`delayed_release`](LeaseMachine::delayed_release), send [`script::DELAYED_RELEASE`] in place of its intent |
//! | with a long [`restart_guard`](ConfigBuilder::restart_guard) | read the server's uptime on each new connection, and ask a [`Quarantine`] before each command |
//! | with [`replicas`](ConfigBuilder::replicas) | send `WAIT` behind each write, and pass a [`Fault`] if too few replicas confirm it |
//! | with [`wake_on_release`](ConfigBuilder::wake_on_release) | watch the key, and call [`handle_hint`](LeaseMachine::handle_hint) when it may be gone |
//!
//! The last three settings have no effect unless the driver does that. Without hints, the machine
//! tries again after each `retry_delay`.
//!
//! # Where to go next
//!
//! [`LeaseMachine`] is the state machine and explains how to drive it. [`Config`] has its settings,
//! [`script`] has the Lua scripts that a driver sends, [`interpret`] reads replies, and
//! [`MemoryNode`] is a model of a server for tests.
//!
//! This crate has two whole drivers: `examples/socket.rs` for one server, and
//! `examples/blocking.rs` for several. `docs/reference/driving-the-core.md` in the source tree
//! explains the first step by step.
//!
//! ```text
//!  acquire  extend  release        handle_reply  handle_timeout  handle_hint
//!        \    |    /                      |           |              |
//!         requests                      inputs      inputs         inputs
//!              \_________  LeaseMachine  _/___________/______________/
//!                               |
//!                          poll_output
//!                 Send(Command) | Event | Wait(until)
//! ```

#![no_std]
#![forbid(unsafe_code)]
#![warn(clippy::exhaustive_enums, clippy::exhaustive_structs)]

extern crate alloc;
#[cfg(test)]
extern crate std;

mod cause;
mod command;
mod config;
mod error;
mod holder;
mod id;
mod ignored_by_eq;
mod lease;
mod memory;
mod quarantine;
mod quorum;
mod random;
mod restart_guard;
mod run_identity;
mod settlement;
mod spec;
mod text;
mod ticket;
mod time;
mod token;

#[doc(hidden)]
pub use cause::Problem;
pub use cause::{Cause, CauseKind, ConnectStep, Party};
#[doc(hidden)]
pub use command::ErrorClass;
#[doc(hidden)]
pub use command::Override;
pub use command::{
    Command, CommandExtras, DelayedRelease, Fault, Intent, Reply, ServerError, Vote, interpret,
    script,
};
#[doc(hidden)]
pub use config::Store;
pub use config::{Config, ConfigBuilder, ConfigError, DriftFactor, Renewal, Ttl};
pub use error::{
    AlreadyHeld, Error, ExtendError, FencingUnsupported, HolderUnknown, LockLost, LossReason,
    NodeReport, NotAcquired, NotAcquiredReason, NotHeld, Obstacle, Operation, Outcome, QuorumError,
    ReleaseOutcome,
};
#[doc(hidden)]
pub use holder::{HolderInfo, KeyReading, StoredValue, Verdict};
pub use id::{CommandId, NodeId};
#[doc(hidden)]
pub use lease::NodePause;
pub use lease::{Event, LeaseMachine, LeaseState, MachineStats, Output, Patience, TimerKind};
pub use memory::{MemoryNode, Pttl};
#[doc(hidden)]
pub use memory::{MemoryScript, ModelCall};
pub use quarantine::Quarantine;
pub use quorum::quorum;
#[doc(hidden)]
pub use restart_guard::{OtherHolders, RestartGuard};
#[doc(hidden)]
pub use run_identity::{RunChange, RunIdentity, RunInfo, RunReport};
pub use settlement::{Settlement, SettlementStep};
#[doc(hidden)]
pub use spec::CounterSharing;
pub use spec::LeaseSpec;
pub use text::printable;
#[doc(hidden)]
pub use text::{server_at, with_address};
pub use ticket::{ParseTicketError, Ticket};
pub use time::Instant;
pub use token::{FencingToken, Token, TokenHex};
