//! The trace in docs/internals/simulator.md is what the simulator prints.

use redlock_sim::{Mode, Scenario, run_traced};

#[test]
fn documented_trace_matches_the_simulator() {
    let document = include_str!("../../../../docs/internals/simulator.md");
    let (outcome, trace) = run_traced(Scenario::from_seed(11_107, Mode::RestartEmpty));
    let violation = outcome.unwrap_err();
    for text in [
        &trace.to_string(),
        &violation.to_string(),
        &violation.reproduce().unwrap(),
    ] {
        assert!(
            document.contains(text.as_str()),
            "docs/internals/simulator.md does not show this:\n{text}"
        );
    }
}
