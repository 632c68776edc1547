//! Servers restart without their data, and holders restore their keys. `broken.rs` takes the guard and the proof out.

use redlock_core_sim::{Batch, Coverage, Mode};

const SEEDS: u64 = 1_000;

#[test]
fn holders_that_reach_the_server_within_the_guard_keep_their_leases() {
    assert_sound(
        Mode::Restore,
        &[
            Coverage::Restored,
            Coverage::KeyMissed,
            Coverage::KeptBack,
            Coverage::Renewed,
            Coverage::Released,
            Coverage::LostClosed,
            Coverage::FencedByClock,
        ],
    );
}

#[test]
fn holders_that_are_cut_off_learn_of_their_loss() {
    assert_sound(
        Mode::CutOff,
        &[Coverage::Restored, Coverage::LostRefused, Coverage::Renewed],
    );
}

/// Runs the seeds, and expects no violation and each of the situations at least 100 times.
#[track_caller]
fn assert_sound(mode: Mode, situations: &[Coverage]) {
    let findings = Batch {
        from: 0,
        seeds: SEEDS,
        mode,
    }
    .run();
    assert_eq!(findings.violation, None);

    for situation in situations {
        let times = findings.summary.times(*situation);
        assert!(times >= 100, "{situation:?}:\n{}", findings.summary);
    }
}
