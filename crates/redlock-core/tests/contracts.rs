//! Checks the promises of the machine under arbitrary orders of events. `lease_events` has the world and the checks.
//!
//! `PROPTEST_CASES` makes longer runs.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a panic is how a test fails"
)]

mod lease_events;
#[path = "support/scenario.rs"]
mod scenario;
#[path = "support/shared_counter.rs"]
mod shared_counter;
#[path = "support/tally.rs"]
mod tally;

use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;

use scenario::{Nodes, scenario};
use tally::Tally;

/// Runs more cases than usual, because each case is cheap and failures are rare.
fn more_cases() -> ProptestConfig {
    let usual = ProptestConfig::default();
    ProptestConfig {
        cases: usual.cases.saturating_mul(2),
        ..usual
    }
}

proptest! {
    #![proptest_config(more_cases())]

    /// Commands and replies may be late, reordered or lost. All clocks stay within the drift.
    #[test]
    fn promises_hold_on_a_lossy_network(scenario in scenario(Nodes::BehindLosses)) {
        scenario.play(|_, _| {});
    }

    /// All commands and replies arrive in the end, in any order. So no key may be left behind.
    #[test]
    fn promises_hold_when_all_messages_arrive(scenario in scenario(Nodes::BehindDelays)) {
        scenario.play(|_, _| {});
    }

    #[test]
    fn promises_hold_for_any_replies_and_times(scenario in scenario(Nodes::Arbitrary)) {
        scenario.play(|_, _| {});
    }
}

/// The tests above prove little unless leases are held, contended for, extended out of order, lost and released in
/// them.
#[test]
fn scenarios_cover_all_kinds_of_events() {
    for nodes in [Nodes::BehindLosses, Nodes::Arbitrary] {
        let (mut runner, mut tally) = (TestRunner::deterministic(), Tally::default());
        for _ in 0..300 {
            tally.play(&scenario(nodes).new_tree(&mut runner).unwrap().current());
        }
        println!("{nodes:?}: {tally:?}");
        tally.assert_all_occurred(nodes);
    }
}
