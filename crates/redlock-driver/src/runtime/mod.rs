//! The interface to an async runtime (a clock, a timer, a way to spawn tasks), and what leases build on it.

mod cancel;
mod clock;
pub(crate) mod fork;
mod interface;
mod random;
mod sync;
pub(crate) mod timeout;
mod timer;

pub(crate) use self::cancel::CancelSignal;
pub use self::clock::SuspendAwareClock;
pub(crate) use self::interface::{AnyRuntime, random_seed};
pub use self::interface::{NotRunning, Runtime, catch_panic};
pub(crate) use self::random::{LeaseSeed, RandomPool};
pub(crate) use self::sync::{Clock, OnDrop, WakeOnDrop, lock};
pub(crate) use self::timer::{TimerDriver, TimerKey, TimerTarget};
