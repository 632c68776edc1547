//! Servers restart from a snapshot. A restore replaces the key of an earlier holder, and not that
//! of a later one.

use redlock_core_model::restart::Situation::{
    EarlierKeyReplaced, EndedDuringGuard, Kept, LaterKeyNoticed, OverlapNoticed, OwnKeyKept,
    RivalFollowed,
};
use redlock_core_model::restart::{
    Action, LATER_KEY_STAYS, LEASE_IS_KEPT, LaterHolder, NO_FALSE_HOLD, NO_KEY_IS_LEFT, Reach,
    Sabotage, Setup, TTL, counterexample, verify,
};

const SAME_TTL: LaterHolder = LaterHolder {
    ttl: TTL,
    ticks_before_restart: 0,
    may_be_forgotten: false,
    may_release_unseen: false,
};

const SHORTER_TTL: LaterHolder = LaterHolder {
    ttl: TTL / 2,
    ..SAME_TTL
};

#[test]
fn fenced_lease_is_kept_through_two_restarts_with_an_earlier_key_or_its_own() {
    let setup = Setup {
        restarts: 2,
        snapshots: 1,
        fenced: true,
        coverage: vec![EarlierKeyReplaced, OwnKeyKept],
        ..after_earlier_holder(1)
    };
    verify(&setup, 5_898);
}

#[test]
fn lease_with_a_shared_counter_is_kept_after_another_restore_has_raised_that() {
    let setup = Setup {
        fenced: true,
        shares_counter: true,
        coverage: vec![EarlierKeyReplaced],
        ..after_earlier_holder(1)
    };
    verify(&setup, 290);
}

#[test]
fn lease_without_renewal_is_kept_with_an_earlier_key_or_its_own() {
    let setup = Setup {
        snapshots: 1,
        renewal: None,
        coverage: vec![EarlierKeyReplaced, OwnKeyKept],
        ..after_earlier_holder(1)
    };
    verify(&setup, 223);
}

#[test]
fn lease_on_two_of_three_nodes_is_kept_with_an_earlier_key_or_its_own() {
    let setup = Setup {
        snapshots: 1,
        behind: 1,
        fenced: true,
        coverage: vec![EarlierKeyReplaced, OwnKeyKept],
        ..two_of_three_after_earlier_holder()
    };
    verify(&setup, 2_225);
}

#[test]
fn lease_that_ends_while_it_replaces_a_key_leaves_none() {
    let setup = Setup {
        last_fault: 1,
        horizon: 3,
        begins_with_acquire: true,
        may_end: true,
        coverage: vec![EarlierKeyReplaced, EndedDuringGuard, RivalFollowed],
        ..after_earlier_holder(1)
    };
    verify(&setup, 2_357);
}

#[test]
fn key_of_a_later_holder_stays_and_ends_the_lease() {
    let setup = Setup {
        earlier_holder: Some(2),
        reach: Reach::Late,
        coverage: vec![LaterKeyNoticed, EarlierKeyReplaced, OwnKeyKept],
        ..before_later_holder(SAME_TTL)
    };
    verify(&setup, 11_153);
}

#[test]
fn fencing_protects_a_later_holder_with_a_shorter_ttl() {
    let setup = Setup {
        fenced: true,
        coverage: vec![LaterKeyNoticed, Kept],
        ..before_later_holder(SHORTER_TTL)
    };
    verify(&setup, 7_491);
}

#[test]
fn probe_protects_a_later_holder_with_a_shorter_ttl_from_the_next_tick_on() {
    let setup = Setup {
        coverage: vec![LaterKeyNoticed, Kept],
        ..shorter_ttl_before_restart(1)
    };
    verify(&setup, 3_261);
}

#[test]
fn holder_that_is_cut_off_for_three_ticks_replaces_no_key() {
    let setup = Setup {
        coverage: vec![LaterKeyNoticed, Kept],
        ..cut_off_for(3)
    };
    verify(&setup, 4_619);
}

#[test]
fn probe_ends_a_lease_whose_key_is_deleted() {
    let setup = Setup {
        coverage: vec![OverlapNoticed],
        ..deleted_without_restart()
    };
    verify(&setup, 267);
}

#[test]
fn restore_that_replaces_no_key_loses_the_lease() {
    for setup in [after_earlier_holder(1), two_of_three_after_earlier_holder()] {
        let sabotage = Sabotage::NoReplacement;
        let steps = counterexample(&Setup { sabotage, ..setup }, LEASE_IS_KEPT);
        let has_restart = steps.iter().any(|it| matches!(it, Action::Restart(_)));
        assert!(has_restart, "{steps:?}");
    }
}

#[test]
fn restore_that_ignores_the_expiry_replaces_the_key_of_a_later_holder() {
    assert_later_key_is_replaced(&Setup {
        sabotage: Sabotage::ReplacesAnyKey,
        ..before_later_holder(SAME_TTL)
    });
}

#[test]
fn restore_that_ignores_a_silence_replaces_the_key_of_a_later_holder() {
    assert_later_key_is_replaced(&Setup {
        sabotage: Sabotage::ReplacesAfterSilence,
        ..cut_off_for(3)
    });
}

#[test]
fn probe_that_is_ignored_keeps_a_lease_that_another_client_has() {
    let setup = Setup {
        sabotage: Sabotage::ProbeIgnored,
        ..deleted_without_restart()
    };
    let steps = counterexample(&setup, NO_FALSE_HOLD);
    assert!(steps.contains(&Action::Tick), "{steps:?}");
}

/// This is a limit: the key expires before the first one of the holder, as an earlier one does.
#[test]
fn later_key_with_a_shorter_ttl_is_replaced_within_two_ticks_of_the_last_reply() {
    assert_later_key_is_replaced(&before_later_holder(SHORTER_TTL));
    assert_later_key_is_replaced(&cut_off_for(2));
}

/// This is a limit: a shared counter that is above our token may have been raised by a restore.
#[test]
fn shared_counter_does_not_protect_a_later_key_with_a_shorter_ttl() {
    assert_later_key_is_replaced(&Setup {
        fenced: true,
        shares_counter: true,
        ..before_later_holder(SHORTER_TTL)
    });
}

/// This is a limit: a reply about another key ends a silence too.
#[test]
fn later_key_with_a_shorter_ttl_is_replaced_until_the_holder_reads_its_own_key() {
    assert_later_key_is_replaced(&Setup {
        probes_read_key: false,
        ..shorter_ttl_before_restart(3)
    });
}

/// This is a limit: the server returns with no sign of the later holder.
#[test]
fn snapshot_from_before_a_later_holder_keeps_a_lease_that_it_has_had() {
    let forgotten = LaterHolder {
        may_be_forgotten: true,
        ..SAME_TTL
    };
    for earlier_holder in [None, Some(2)] {
        let setup = Setup {
            earlier_holder,
            snapshots: 0,
            ..before_later_holder(forgotten)
        };
        let steps = counterexample(&setup, NO_FALSE_HOLD);
        assert!(steps.contains(&Action::Restart(0)), "{steps:?}");
    }
}

/// This is a limit: a restore that finds no key succeeds, whatever the fencing counter shows.
#[test]
fn later_holder_that_releases_before_the_restore_is_not_noticed() {
    let releasing = LaterHolder {
        may_release_unseen: true,
        ..SAME_TTL
    };
    for fenced in [false, true] {
        let setup = Setup {
            fenced,
            ..before_later_holder(releasing)
        };
        let steps = counterexample(&setup, NO_FALSE_HOLD);
        assert!(steps.contains(&Action::RivalReleases), "{steps:?}");
    }
}

/// This is a limit: a lease that has ended is not told of a restart.
#[test]
fn snapshot_brings_back_the_key_of_a_lease_that_has_ended() {
    let setup = Setup {
        snapshots: 1,
        may_end: true,
        ..Setup::new(1)
    };
    let steps = counterexample(&setup, NO_KEY_IS_LEFT);
    assert!(steps.contains(&Action::Snapshot(0)), "{steps:?}");
}

/// This is a limit: the time that the reply takes counts towards the expiry of the key.
#[test]
fn earlier_key_that_is_older_by_only_the_delay_of_a_reply_costs_the_lease() {
    let setup = Setup {
        earlier_holder: Some(1),
        ..Setup::new(1)
    };
    let steps = counterexample(&setup, LEASE_IS_KEPT);
    assert!(steps.contains(&Action::Tick), "{steps:?}");
}

#[track_caller]
fn assert_later_key_is_replaced(setup: &Setup) {
    let steps = counterexample(setup, LATER_KEY_STAYS);
    assert!(steps.contains(&Action::Snapshot(0)), "{steps:?}");
}

fn after_earlier_holder(nodes: usize) -> Setup {
    Setup {
        earlier_holder: Some(2),
        probes_read_key: true,
        begins_with_acquire: false,
        ..Setup::new(nodes)
    }
}

fn two_of_three_after_earlier_holder() -> Setup {
    Setup {
        misses_last_node: true,
        last_fault: 1,
        horizon: 3,
        ..after_earlier_holder(3)
    }
}

fn before_later_holder(later: LaterHolder) -> Setup {
    Setup {
        key_losses: 1,
        snapshots: 1,
        later_holder: Some(later),
        probes_read_key: true,
        begins_with_acquire: false,
        ..Setup::new(1)
    }
}

/// Returns a model without renewal, whose server runs for `ticks` after a later holder has come.
fn shorter_ttl_before_restart(ticks: u8) -> Setup {
    let later = LaterHolder {
        ticks_before_restart: ticks,
        ..SHORTER_TTL
    };
    Setup {
        renewal: None,
        last_fault: ticks + 1,
        horizon: ticks + 3,
        ..before_later_holder(later)
    }
}

fn cut_off_for(ticks: u8) -> Setup {
    Setup {
        is_cut_off: true,
        ..shorter_ttl_before_restart(ticks)
    }
}

fn deleted_without_restart() -> Setup {
    Setup {
        restarts: 0,
        renewal: None,
        ..before_later_holder(SAME_TTL)
    }
}
