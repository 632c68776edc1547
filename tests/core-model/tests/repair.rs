//! Servers lose the key, and the holder repairs them. Its lease is lost only if a majority has lacked
//! the key.

use redlock_core_model::restart::Situation::{Kept, Refused};
use redlock_core_model::restart::{
    Action, LOSS_HAS_CAUSE, Sabotage, Setup, counterexample, verify,
};

#[test]
fn lease_is_lost_only_if_a_majority_has_lacked_its_key() {
    verify(&two_losses(), 4_605);
}

#[test]
fn lease_on_two_of_three_nodes_gains_the_third() {
    let setup = Setup {
        misses_last_node: true,
        behind: 2,
        ..two_losses()
    };
    verify(&setup, 4_020);
}

#[test]
fn late_replies_and_a_release_count_a_repaired_node() {
    let setup = Setup {
        misses_last_node: true,
        key_losses: 1,
        horizon: 2,
        has_late_replies: true,
        may_end: true,
        ..two_losses()
    };
    verify(&setup, 44_913);
}

/// Has no late commands: the model would take a late renewal as the grant of the round after it.
#[test]
fn probe_that_misses_the_key_at_a_minority_costs_no_lease() {
    let setup = Setup {
        probes_read_key: true,
        renewal: Some(2),
        behind: 0,
        ..two_losses()
    };
    verify(&setup, 2_170);
}

#[test]
fn repair_that_does_not_count_loses_a_lease_that_a_majority_has() {
    let setup = Setup {
        sabotage: Sabotage::RepairNotCounted,
        coverage: Vec::new(),
        ..two_losses()
    };
    let steps = counterexample(&setup, LOSS_HAS_CAUSE);

    let losses = steps.iter().filter(|it| matches!(it, Action::LoseKey(_)));
    assert_eq!(losses.count(), 2, "{steps:?}");
}

fn two_losses() -> Setup {
    Setup {
        restarts: 0,
        key_losses: 2,
        renewal: Some(1),
        last_fault: 4,
        horizon: 4,
        behind: 1,
        coverage: vec![Kept, Refused],
        ..Setup::new(3)
    }
}
