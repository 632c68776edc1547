//! Checks that a runtime does what a lease needs.
//!
//! If you implement [`Runtime`], one line in a test checks it. The adapters of this workspace are checked in the same
//! way.
//!
//! ```no_run
//! # #[derive(Clone, Default)] struct MyRuntime;
//! # impl redlock_driver::Runtime for MyRuntime {
//! #     fn now(&self) -> redlock_driver::Instant { redlock_driver::Instant::EPOCH }
//! #     fn sleep_until(&self, _: redlock_driver::Instant) -> impl Future<Output = ()> + Send + 'static { async {} }
//! #     fn spawn(&self, _: impl Future<Output = ()> + Send + 'static) -> Result<(), redlock_driver::NotRunning> { Ok(()) }
//! # }
//! # fn my_block_on<T>(_: impl Future<Output = T>) -> T { unreachable!() }
//!
//! fn conforms() {
//!     my_block_on(redlock_conformance::check(MyRuntime::default())).unwrap();
//! }
//! ```
//!
//! [`check`] runs about forty checks, one after the other. That takes about two seconds, or almost no time with a clock
//! that advances by itself, such as tokio's paused one. The first check that fails ends the run with a [`Violation`].
//! It names the check, what happened, and what the runtime must do instead. [`checks`] returns the list, so that each
//! check can be run alone.
//!
//! - `clock::*`, `sleep::*` and `task::*` check the methods of [`Runtime`].
//! - `lease::*` check that the methods work together, with leases on nodes in memory
//!   ([`MemoryServer`]).
//! - `connect::*` check connections to a Redis server: see [`check_connect`].
//! - `transport::*` check a [`Transport`], which takes the place of both: see [`check_transport`].
//!
//! # Requirements
//!
//! The runtime that is checked must poll the future, for example with its `block_on`. The checks do not panic. If the
//! runtime panics during a check, that is a violation. So is a check that makes no progress for ten seconds of real
//! time. Only a runtime that blocks the thread forever cannot be reported.
//!
//! # Timing
//!
//! No sleep may end more than [`EARLY`] before its deadline, and nothing may be later than [`LATE`]. A busy machine can
//! be late through no fault of the runtime. So a check that fails only because of that is repeated, and fails after ten
//! tries in a row. [`Report::repeated`] names the repeated checks.
//!
//! [`MemoryServer`]: redlock_driver::MemoryServer
//! [`Runtime`]: redlock_driver::Runtime
//! [`Transport`]: redlock_driver::Transport

#![forbid(unsafe_code)]
#![warn(clippy::exhaustive_enums, clippy::exhaustive_structs)]

#[doc(inline)]
pub use redlock_driver::conformance::{
    Check, EARLY, LATE, Report, Violation, check, check_connect, check_transport, checks,
    connect_checks, transport_checks,
};
