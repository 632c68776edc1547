//! Servers restart without their data, and the holder restores its keys.

use redlock_core_model::ONE_HOLDER;
use redlock_core_model::restart::Situation::{
    EndedDuringGuard, Kept, OverlapNoticed, Refused, RivalFollowed,
};
use redlock_core_model::restart::{
    Action, NO_FALSE_HOLD, Reach, Sabotage, Setup, counterexample, verify,
};

#[test]
fn fenced_lease_is_kept_through_two_restarts_of_its_server() {
    let setup = Setup {
        restarts: 2,
        fenced: true,
        coverage: vec![Kept, Refused],
        ..Setup::new(1)
    };
    verify(&setup, 4_413);
}

#[test]
fn lease_without_renewal_is_kept_through_two_restarts() {
    let setup = Setup {
        restarts: 2,
        renewal: None,
        coverage: vec![Kept],
        ..Setup::new(1)
    };
    verify(&setup, 2_688);
}

#[test]
fn lease_that_ends_during_an_outage_or_a_guard_leaves_no_key() {
    let setup = Setup {
        restarts: 2,
        last_fault: 1,
        horizon: 3,
        fenced: true,
        may_end: true,
        coverage: vec![Kept, EndedDuringGuard, RivalFollowed],
        ..Setup::new(1)
    };
    verify(&setup, 13_792);
}

#[test]
fn fenced_lease_on_three_nodes_is_kept_through_two_restarts() {
    let setup = Setup {
        restarts: 2,
        last_fault: 1,
        horizon: 3,
        behind: 1,
        fenced: true,
        coverage: vec![Kept],
        ..Setup::new(3)
    };
    verify(&setup, 21_326);
}

#[test]
fn lease_on_two_of_three_nodes_is_kept() {
    let setup = Setup {
        behind: 2,
        has_late_replies: true,
        coverage: vec![Kept],
        ..two_of_three()
    };
    verify(&setup, 21_108);
}

#[test]
fn lease_on_two_of_three_nodes_is_kept_through_two_restarts() {
    let setup = Setup {
        restarts: 2,
        behind: 1,
        coverage: vec![Kept],
        ..two_of_three()
    };
    verify(&setup, 49_815);
}

#[test]
fn lease_on_two_of_three_nodes_without_renewal_leaves_no_key() {
    let setup = Setup {
        renewal: None,
        last_fault: 0,
        horizon: 2,
        fenced: true,
        may_end: true,
        coverage: vec![Kept, EndedDuringGuard, RivalFollowed],
        ..two_of_three()
    };
    verify(&setup, 10_097);
}

#[test]
fn node_that_restarts_after_its_vote_in_the_acquire_gets_the_key_again() {
    let setup = Setup {
        begins_with_acquire: true,
        has_late_replies: true,
        renewal: None,
        last_fault: 0,
        horizon: 2,
        coverage: vec![Kept],
        ..two_of_three()
    };
    verify(&setup, 817);
}

#[test]
fn holder_that_is_cut_off_learns_of_its_loss() {
    let setup = Setup {
        fenced: true,
        coverage: vec![Kept, OverlapNoticed],
        ..cut_off_twice(Reach::Late)
    };
    verify(&setup, 10_777);
}

#[test]
fn holder_without_renewal_that_is_cut_off_learns_of_its_loss() {
    let setup = Setup {
        renewal: None,
        coverage: vec![Kept, OverlapNoticed],
        ..cut_off_twice(Reach::Late)
    };
    verify(&setup, 6_809);
}

#[test]
fn holder_of_two_nodes_that_is_cut_off_from_one_learns_of_its_loss() {
    let setup = Setup {
        coverage: vec![Kept, OverlapNoticed],
        ..cut_off_from_one_of_two()
    };
    verify(&setup, 3_332);
}

#[test]
fn holder_of_two_nodes_that_is_cut_off_through_two_restarts_learns_of_its_loss() {
    let setup = Setup {
        restarts: 2,
        last_fault: 2,
        behind: 0,
        coverage: vec![Kept, OverlapNoticed],
        ..cut_off_from_one_of_two()
    };
    verify(&setup, 45_050);
}

#[test]
fn holder_of_three_nodes_that_is_cut_off_from_two_learns_of_its_loss() {
    let setup = Setup {
        restarts: 2,
        last_fault: 0,
        horizon: 4,
        behind: 1,
        reach: Reach::Late,
        coverage: vec![Kept, OverlapNoticed],
        ..Setup::new(3)
    };
    verify(&setup, 59_113);
}

#[test]
fn restart_without_the_guard_or_without_a_restore_gives_two_holders() {
    for sabotage in [Sabotage::NoGuard, Sabotage::NoRestore] {
        for setup in [Setup::new(1), two_of_three()] {
            let steps = counterexample(&Setup { sabotage, ..setup }, ONE_HOLDER);
            assert!(steps.contains(&Action::RivalAcquires), "{steps:?}");
        }
    }
}

#[test]
fn restore_without_proof_keeps_a_lease_that_another_client_has_had() {
    let one_node = Setup {
        reach: Reach::Late,
        ..Setup::new(1)
    };
    for setup in [one_node, cut_off_from_one_of_two()] {
        let sabotage = Sabotage::NoProof;
        assert_false_hold(&Setup { sabotage, ..setup });
    }
}

/// This is a limit: to the holder, the run that it has missed looks like a longer outage.
#[test]
fn holder_that_misses_a_whole_run_keeps_a_lease_that_another_client_has_had() {
    assert_false_hold(&cut_off_twice(Reach::MissesRuns));
}

#[track_caller]
fn assert_false_hold(setup: &Setup) {
    let steps = counterexample(setup, NO_FALSE_HOLD);
    assert!(steps.contains(&Action::RivalReleases), "{steps:?}");
}

fn two_of_three() -> Setup {
    Setup {
        misses_last_node: true,
        ..Setup::new(3)
    }
}

fn cut_off_from_one_of_two() -> Setup {
    Setup {
        last_fault: 1,
        horizon: 4,
        behind: 1,
        reach: Reach::Late,
        ..two_of_three()
    }
}

fn cut_off_twice(reach: Reach) -> Setup {
    Setup {
        restarts: 2,
        reach,
        ..Setup::new(1)
    }
}
