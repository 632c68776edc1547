//! Checks the promises of the machine under arbitrary orders of events.
//!
//! `PROPTEST_CASES` makes longer runs. For each kind of fault that the machine must withstand, a test here fails if the
//! code that handles it is removed.

#![allow(clippy::unwrap_used, clippy::panic, reason = "a panic is how a test fails")]

#[path = "support/inputs.rs"]
mod inputs;
#[path = "support/node.rs"]
mod node;
#[path = "support/probe.rs"]
mod probe;
#[path = "support/shared_counter.rs"]
mod shared_counter;
#[path = "support/steps.rs"]
mod steps;
#[path = "support/tally.rs"]
mod tally;
#[path = "support/world.rs"]
mod world;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;

use probe::Probe;
use steps::{Focus, Scenario, scenario};
use tally::Tally;
use world::World;

fn lossy_scenario() -> impl Strategy<Value = Scenario> {
    prop_oneof![scenario(Focus::Contention, true), scenario(Focus::Extension, true)]
}

/// Runs more cases than usual, because each case is cheap and failures are rare.
fn more_cases() -> ProptestConfig {
    let usual = ProptestConfig::default();
    ProptestConfig { cases: usual.cases.saturating_mul(3), ..usual }
}

proptest! {
    #![proptest_config(more_cases())]

    /// Commands and replies may be late, reordered or lost. All clocks stay within the drift.
    #[test]
    fn never_two_holders(scenario in lossy_scenario()) {
        scenario.play(World::check_exclusion)?;
    }

    /// This is why there are never two holders.
    #[test]
    fn majority_holds_the_token_until_the_lease_ends(scenario in lossy_scenario()) {
        scenario.play(|world| world.check_majority())?;
    }
}

proptest! {
    /// After "released", a majority of nodes must be free of our token for good. A fencing token must be greater than
    /// all earlier ones.
    #[test]
    fn released_and_fencing_events_are_true(scenario in lossy_scenario()) {
        scenario.play(|world| world.check_claims())?;
    }

    /// Holds if all commands and replies arrive in the end, in any order.
    #[test]
    fn no_key_is_left_behind(
        scenario in scenario(Focus::Contention, false),
        numbers in vec(any::<usize>(), 64),
    ) {
        let mut numbers = numbers.iter().copied().cycle();
        scenario.play(|_| Ok(()))?.check_leftovers(|| numbers.next().unwrap_or_default())?;
    }

    /// Whatever the inputs and times are, the machine never panics, ends each request once, keeps its limits, and
    /// settles when no more inputs come.
    #[test]
    fn machine_keeps_its_contract(
        spec in inputs::spec(),
        seed: u64,
        steps in vec(inputs::step(), 0..160),
        abandon: bool,
    ) {
        let mut probe = Probe::new(&spec, seed);
        for step in &steps {
            probe.step(step)?;
        }
        probe.settle(abandon)?;
    }
}

/// The tests above prove little unless leases are held, contended for, extended out of order, lost and released in
/// them.
#[test]
fn scenarios_cover_all_kinds_of_events() {
    for (focus, at_least) in [(Focus::Contention, 50), (Focus::Extension, 10)] {
        let mut runner = TestRunner::deterministic();
        let mut sum = Tally::default();
        for _ in 0..200 {
            let scenario = scenario(focus, true).new_tree(&mut runner).unwrap().current();
            sum.add(&scenario.play(World::check_exclusion).unwrap().tally);
        }
        println!("{focus:?}: {sum:?}");
        assert!(sum.smallest() >= at_least, "{focus:?}: {sum:?}");
        assert!(sum.numbers_differed >= 5, "{focus:?}: {sum:?}");
    }
}
