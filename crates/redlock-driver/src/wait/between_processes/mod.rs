//! Waiting between processes: when a caller asks for a key that another manager holds.

mod attempt_rules;
pub(super) mod fairness_rules;
mod idle_worker;
pub(super) mod line;
mod node_watch;
mod release_watch;
mod waiter;

pub(crate) use self::attempt_rules::Votes;
pub use self::idle_worker::IdleWaiter;
pub(crate) use self::node_watch::Trigger;
pub(crate) use self::waiter::{Advice, Waiter};
