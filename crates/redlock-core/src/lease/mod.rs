//! Contains the state machine of one lease, from the first attempt to the release.

// First, because rustdoc lists the methods of `LeaseMachine` in the order of the modules.
mod machine;

mod acquire;
mod fencing;
mod held;
mod lag;
mod last_pause;
mod nodes;
mod outbox;
mod output;
mod overrides;
mod phase;
mod release;
mod restore;
mod timers;
mod unacknowledged;

pub use last_pause::NodePause;
pub use machine::{LeaseMachine, LeaseState};
pub use output::{Event, MachineStats, Output, TimerKind};
pub use phase::Patience;
