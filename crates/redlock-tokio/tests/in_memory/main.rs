//! Leases in tokio's paused time, on nodes in memory. Hours of renewals take milliseconds.

mod close;
mod hand_over;
mod health;
mod holder;
mod late_replies;
mod lease;
mod listener;
mod lock_all;
mod locks;
mod long_names;
mod pool;
mod pool_turns;
mod preemption;
mod readers_writers;
mod restart;
mod run_within;
mod shared_fencing;
mod spellings;
mod split_vote;
mod times;
mod turns;
mod verdict;
mod wake_on_release;
