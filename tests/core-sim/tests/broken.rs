//! Each unsafe mode must lead to a violation, mostly two holders, within a number of seeds.
//!
//! This shows that the checks can fail. The numbers are upper bounds: if one must grow, the simulator finds less than
//! before.

use redlock_core_sim::{Batch, Coverage, Mode, Scenario, run};

#[track_caller]
fn assert_two_holders_within(mode: Mode, seeds: u64) {
    assert_violation_within("exclusion", mode, seeds);
}

/// Runs up to `seeds` seeds and expects a violation of this invariant, with a command that reproduces it.
#[track_caller]
fn assert_violation_within(invariant: &str, mode: Mode, seeds: u64) {
    let findings = Batch {
        from: 0,
        seeds,
        mode,
    }
    .run();
    let found = findings
        .violation
        .as_ref()
        .map(|violation| violation.invariant);
    assert_eq!(
        found,
        Some(invariant),
        "mode {mode}, {seeds} seeds: {:?}",
        findings.violation
    );
    let reproduce = findings
        .violation
        .and_then(|violation| violation.reproduce())
        .unwrap_or_default();
    assert!(
        reproduce.ends_with(&format!(" --mode {mode} --trace")),
        "{reproduce}"
    );
}

#[test]
fn clock_jump_gives_two_holders() {
    assert_two_holders_within(Mode::ClockJump, 100);
}

#[test]
fn restart_without_data_gives_two_holders() {
    assert_two_holders_within(Mode::RestartEmpty, 100);
}

/// Runs restarts without data, as in mode `restart-empty`, which does lead to two holders with the same seeds.
#[test]
fn restart_guard_prevents_two_holders() {
    let findings = Batch {
        from: 0,
        seeds: 3_000,
        mode: Mode::GuardedRestart,
    }
    .run();
    assert_eq!(findings.violation, None);
    assert!(
        findings.summary.times(Coverage::KeptBack) > 1_000,
        "{}",
        findings.summary
    );
    assert!(
        findings.summary.times(Coverage::Acquired) > 3_000,
        "{}",
        findings.summary
    );
    let unguarded = |seed: &u64| run(Scenario::from_seed(*seed, Mode::RestartEmpty)).is_err();
    assert!((0..300).filter(unguarded).count() > 10);
}

#[test]
fn short_restart_guard_gives_two_holders() {
    assert_two_holders_within(Mode::ShortGuard, 200);
}

#[test]
fn restore_without_the_guard_gives_two_holders() {
    assert_two_holders_within(Mode::RestoreWithoutGuard, 200);
}

#[test]
fn restore_without_proof_keeps_a_lease_that_another_client_has_had() {
    assert_violation_within("continuity", Mode::CutOffWithoutProof, 1_000);
}

#[test]
fn same_server_for_some_clients_gives_two_holders() {
    assert_two_holders_within(Mode::SameServer, 3_000);
}

#[test]
fn replies_to_earlier_attempts_give_two_holders() {
    assert_two_holders_within(Mode::OldReplies, 1_000);
}

#[test]
fn excess_drift_gives_two_holders() {
    assert_two_holders_within(Mode::ExcessDrift, 100);
}

#[test]
fn validity_from_reply_time_gives_two_holders() {
    assert_two_holders_within(Mode::ReplyTime, 500);
}

#[test]
fn one_token_for_all_attempts_gives_two_holders() {
    assert_two_holders_within(Mode::OneToken, 500);
}

#[test]
fn repeated_requests_give_two_holders() {
    assert_two_holders_within(Mode::TwiceSent, 3_000);
}

#[test]
fn stopped_client_clock_gives_two_holders() {
    assert_two_holders_within(Mode::StoppedClock, 100);
}

#[test]
fn lost_counter_gives_a_smaller_fencing_token() {
    assert_violation_within("fencing", Mode::LostCounter, 300);
}

#[test]
fn late_extension_that_moves_the_end_back_gives_two_holders() {
    assert_two_holders_within(Mode::LateExtension, 3_000);
}

/// Runs the same extensions as mode `late-extension`. Each names the revision of the key that it replaces.
#[test]
fn extension_that_names_the_revision_is_safe() {
    let findings = Batch {
        from: 0,
        seeds: 10_000,
        mode: Mode::NamedRevision,
    }
    .run();
    assert_eq!(findings.violation, None);
    assert!(
        findings.summary.times(Coverage::Lengthened) > 1_000,
        "{}",
        findings.summary
    );
}

#[test]
fn every_unsafe_mode_has_a_test_here() {
    let tested = 14;
    assert_eq!(
        Mode::ALL
            .into_iter()
            .filter(|mode| mode.is_unsafe())
            .count(),
        tested
    );
}

/// A server behind two nodes costs availability, but not safety: any two majorities of nodes share a node, and the
/// server behind it gives a key to one client only.
#[test]
fn same_server_for_all_clients_is_safe() {
    let findings = Batch {
        from: 0,
        seeds: 1_500,
        mode: Mode::SharedServer,
    }
    .run();
    assert_eq!(findings.violation, None);
    assert!(findings.summary.times(Coverage::Renewed) > 100);
}

/// Sound scenarios hardly ever lose a lease in this way.
#[test]
fn holder_is_refused_after_restarts_without_data() {
    let ran = (0..500).filter_map(|seed| run(Scenario::from_seed(seed, Mode::RestartEmpty)).ok());
    let refused: u64 = ran
        .map(|summary| summary.times(Coverage::LostRefused))
        .sum();
    assert!(refused > 0);
}
