//! Contains the state machine of one lease, from the first attempt to the release.

mod acquire;
mod attempt_report;
mod cleanup;
mod disagreement;
mod early_end;
mod fencing;
mod hand_over;
mod held;
mod hint;
mod hold_at_least;
mod machine;
mod nodes;
mod outbox;
mod output;
mod overrides;
mod phase;
mod proposer;
mod release;
mod skip;
mod stale;
mod timers;

pub use machine::{LeaseMachine, LeaseState};
pub use output::{Event, MachineStats, Output, TimerKind};
pub use phase::Patience;
