//! Decides which caller asks the nodes next when several want one resource.
//!
//! - [`in_process`]: callers of one manager take turns ([`PermitGate`]). Only the first of them
//!   asks the nodes.
//! - [`between_processes`]: managers wait in a line at one node ([`Lines`]). The first of them is
//!   woken when the key is released ([`Waiter`]). A manager that asks again right after its own
//!   lease lets the others go first ([`RecentLeases`]).
//! - [`pool`]: callers of one manager that want any one of many resources search for it together
//!   ([`Pools`]). Their managers wait in one line for all of these resources.
//!
//! `between_processes/attempt_rules.rs` says why a caller does not ask now, and `times.rs` for how
//! long.
//!
//! None of this decides who holds a lease. If it fails, that costs time and nothing else.

mod between_processes;
mod call_clock;
mod in_process;
mod pool;
mod times;

pub use self::between_processes::IdleWaiter;
pub(crate) use self::between_processes::fairness_rules::{
    Contention, PoolLoad, Precedence, RecentLeases, SeriesId, Start,
};
pub(crate) use self::between_processes::line::{Lines, wake_line};
pub(crate) use self::between_processes::{Advice, Trigger, Votes, Waiter};
pub(crate) use self::call_clock::{CallClock, PauseLog};
pub(crate) use self::in_process::{AcquireMode, LastAttempt, Permit, PermitGate, Turn};
pub(crate) use self::pool::key::{MAX_LINES, PoolKey};
pub(crate) use self::pool::{PoolAttempt, PoolMember, Pools};
pub(crate) use self::times::{MOMENT, random_pause};
