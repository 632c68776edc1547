//! Leases in tokio's paused time, on nodes in memory. Hours of renewals take milliseconds.

mod close;
mod hand_over;
mod health;
mod lease;
mod listener;
mod locks;
mod pool;
mod readers_writers;
mod spellings;
mod split_vote;
mod times;
mod verdict;
mod wake_on_release;

/// The tests of the released states.
#[rustfmt::skip]
#[allow(clippy::all, deprecated, unused, reason = "released files are not edited")]
#[path = "../../../../tests/released"]
mod released {
    #[path = "82bc3c5/redlock-tokio/tests/turns.rs"]
    mod turns;
    #[path = "2bf268d/redlock-tokio/tests/in_memory/lock_all.rs"]
    mod lock_all;
    #[path = "2bf268d/redlock-tokio/tests/in_memory/locks.rs"]
    mod locks;
    #[path = "3fb1bc4/redlock-tokio/tests/in_memory/hand_over.rs"]
    mod hand_over;
    #[path = "3fb1bc4/redlock-tokio/tests/in_memory/holder.rs"]
    mod holder;
    #[path = "3fb1bc4/redlock-tokio/tests/in_memory/run_within.rs"]
    mod run_within;
    #[path = "3fb1bc4/redlock-tokio/tests/in_memory/shared_fencing.rs"]
    mod shared_fencing;
    #[path = "127be6e/redlock-tokio/tests/in_memory/health.rs"]
    mod health;
    #[path = "f61c7b3/redlock-tokio/tests/in_memory/health.rs"]
    mod listener;
    #[path = "f61c7b3/redlock-tokio/tests/in_memory/spellings.rs"]
    mod spellings;
}
