//! Clients with the old and the new list of nodes, while the operator follows the manual.

use redlock_core_model::ONE_HOLDER;
use redlock_core_model::node_change::{
    Action, Change, Lease, Setup, Step, TOKENS_GROW, counterexample, verify,
};

const CHANGES: [Change; 3] = [Change::Replace, Change::Grow, Change::Shrink];

#[test]
fn replacing_a_node_keeps_one_holder_and_growing_tokens() {
    for (lease, worlds) in [
        (Lease::Plain, 3_095),
        (Lease::Extended, 14_907),
        (Lease::AtLeast, 6_069),
        (Lease::Ticket, 7_011),
    ] {
        verify(&Setup::new(Change::Replace, lease), worlds);
    }
}

#[test]
fn removing_two_nodes_keeps_one_holder_and_growing_tokens() {
    for (lease, worlds) in [
        (Lease::Plain, 7_522),
        (Lease::Extended, 125_144),
        (Lease::AtLeast, 40_527),
        (Lease::Ticket, 66_332),
    ] {
        verify(&Setup::new(Change::Shrink, lease), worlds);
    }
}

#[test]
fn adding_two_nodes_keeps_one_holder_and_growing_tokens() {
    verify(&Setup::new(Change::Grow, Lease::Plain), 142_901);
}

#[test]
#[ignore = "part of the long job `model`"]
fn long_only_adding_two_nodes_keeps_longer_leases_too() {
    for (lease, worlds) in [
        (Lease::Extended, 816_364),
        (Lease::AtLeast, 357_752),
        (Lease::Ticket, 468_277),
    ] {
        verify(&Setup::new(Change::Grow, lease), worlds);
    }
}

/// Asserts that a property breaks, and that it takes both clients to break it.
#[track_caller]
fn assert_breaks(setup: &Setup, property: &'static str) {
    let path = counterexample(setup, property);
    for client in [0, 1] {
        assert!(path.contains(&Action::Acquire(client)), "{path:?}");
    }
}

#[test]
fn old_node_that_still_runs_gives_two_holders() {
    for change in [Change::Replace, Change::Shrink] {
        let setup = Setup::new(change, Lease::Plain).without(&[Step::StopOldNodes]);
        assert_breaks(&setup, ONE_HOLDER);
    }
}

#[test]
fn new_nodes_beside_a_client_with_the_old_list_give_two_holders() {
    let setup = Setup::new(Change::Grow, Lease::Plain).without(&[Step::EndRollout]);
    assert_breaks(&setup, ONE_HOLDER);
}

#[test]
fn change_without_the_wait_for_a_ttl_gives_two_holders() {
    for change in CHANGES {
        let setup = Setup::new(change, Lease::Plain).without(&[Step::AwaitTtl]);
        assert_breaks(&setup, ONE_HOLDER);
    }
}

#[test]
fn change_without_the_wait_for_tickets_and_kept_keys_gives_two_holders() {
    assert_spans_must_be_awaited(Change::Replace);
    assert_spans_must_be_awaited(Change::Shrink);
}

#[test]
#[ignore = "part of the long job `model`"]
fn long_only_adding_nodes_without_that_wait_gives_two_holders() {
    assert_spans_must_be_awaited(Change::Grow);
}

fn assert_spans_must_be_awaited(change: Change) {
    for lease in [Lease::AtLeast, Lease::Ticket] {
        let setup = Setup::new(change, lease).without(&[Step::AwaitSpans]);
        assert_breaks(&setup, ONE_HOLDER);
    }
}

#[test]
fn change_without_raised_counters_gives_a_token_twice() {
    for change in CHANGES {
        let raises = [Step::RaiseAtOldList, Step::RaiseAtNewList];
        let setup = Setup::new(change, Lease::Plain).without(&raises);
        assert_breaks(&setup, TOKENS_GROW);
    }
}

#[test]
fn counters_that_are_raised_too_early_give_a_token_twice() {
    for change in CHANGES {
        let raises = [Step::RaiseAtOldList, Step::RaiseAtNewList];
        let mut setup = Setup::new(change, Lease::Plain).without(&raises);
        setup.steps.insert(0, Step::RaiseAtOldList);
        assert_breaks(&setup, TOKENS_GROW);
    }
}
