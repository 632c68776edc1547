//! Models with one node and fine moments.

use redlock_core_model::{Clocks, Coverage, Faults, Order, Plan, Setup, Timers, verify};

/// A client that may make every request.
fn busy() -> Plan {
    Plan {
        attempts: 2,
        extensions: 1,
        releases: true,
        abandons: true,
        ..Plan::once()
    }
}

/// A client with two attempts that may release.
fn rival() -> Plan {
    Plan {
        attempts: 2,
        releases: true,
        ..Plan::once()
    }
}

fn everything(horizon: u8) -> Setup {
    let coverage = vec![
        Coverage::AcquiredLater,
        Coverage::NotAcquired,
        Coverage::Cancelled,
        Coverage::Extended,
        Coverage::Shortened,
        Coverage::NotExtended,
        Coverage::LostExpired,
        Coverage::LostClosed,
        Coverage::Released,
        Coverage::AlreadyExpired,
        Coverage::NotReleased,
    ];
    Setup {
        coverage,
        ..Setup::new(1, horizon, [busy(), rival()])
    }
}

#[test]
fn everything_at_once() {
    verify(&everything(4), 509_947);
}

#[test]
#[ignore = "part of the long job `model`"]
fn long_only_everything_at_once_for_longer() {
    verify(&everything(5), 1_531_346);
}

/// Commands arrive in any order, and so do replies.
fn reordered(horizon: u8) -> Setup {
    let rival = Plan {
        attempts: 2,
        ..Plan::once()
    };
    let holder = Plan {
        abandons: true,
        ..rival.clone()
    };
    let coverage = vec![
        Coverage::AcquiredLater,
        Coverage::Cancelled,
        Coverage::LostClosed,
        Coverage::DeletedAgain,
    ];
    Setup {
        order: Order::Any,
        coverage,
        ..Setup::new(1, horizon, [holder, rival])
    }
}

#[test]
fn reordered_attempts() {
    verify(&reordered(3), 378_979);
}

#[test]
#[ignore = "part of the long job `model`"]
fn long_only_reordered_attempts_for_longer() {
    verify(&reordered(4), 2_388_890);
}

/// Extensions to a shorter and a longer ttl overtake each other, and a release overtakes both.
#[test]
fn reordered_extensions() {
    let holder = Plan {
        extensions: 2,
        releases: true,
        ..Plan::once()
    };
    let coverage = vec![
        Coverage::Extended,
        Coverage::Shortened,
        Coverage::NotExtended,
        Coverage::Released,
    ];
    verify(
        &Setup {
            order: Order::Any,
            coverage,
            ..Setup::new(1, 4, [holder, Plan::once()])
        },
        235_520,
    );
}

/// Clients handle timers late or never.
#[test]
fn late_timers() {
    let holder = Plan {
        attempts: 2,
        extensions: 1,
        releases: true,
        ..Plan::once()
    };
    let coverage = vec![
        Coverage::AcquiredLater,
        Coverage::ExpiredWhileAcquiring,
        Coverage::AlreadyExpired,
        Coverage::LostExpired,
    ];
    verify(
        &Setup {
            timers: Timers::Late,
            coverage,
            ..Setup::new(1, 4, [holder, Plan::once()])
        },
        451_774,
    );
}

/// Keys expire at any time that the drift allows.
#[test]
fn free_clocks() {
    let holder = Plan {
        attempts: 2,
        extensions: 1,
        releases: true,
        ..Plan::once()
    };
    let coverage = vec![
        Coverage::AcquiredLater,
        Coverage::Extended,
        Coverage::LostExpired,
        Coverage::AlreadyExpired,
    ];
    verify(
        &Setup {
            clocks: Clocks::Free,
            coverage,
            ..Setup::new(1, 4, [holder, Plan::once()])
        },
        111_515,
    );
}

/// The ttl leaves time for a second renewal if the first fails.
#[test]
fn renewal() {
    let holder = Plan {
        renewal: Some(1),
        releases: true,
        abandons: true,
        ..Plan::once()
    };
    let coverage = vec![
        Coverage::Renewed,
        Coverage::NotRenewed,
        Coverage::LostExpired,
        Coverage::LostClosed,
        Coverage::Released,
    ];
    verify(
        &Setup {
            ttl: 4,
            timeout: 1,
            coverage,
            ..Setup::new(1, 4, [holder, Plan::once()])
        },
        54_691,
    );
}

/// An extension has to wait for a renewal, and changes the ttl that the next renewal asks for.
#[test]
fn renewal_and_extension() {
    let holder = Plan {
        renewal: Some(1),
        extensions: 1,
        ..Plan::once()
    };
    let coverage = vec![
        Coverage::Renewed,
        Coverage::Extended,
        Coverage::Shortened,
        Coverage::NotExtended,
    ];
    verify(
        &Setup {
            coverage,
            ..Setup::new(1, 4, [holder, Plan::once()])
        },
        36_756,
    );
}

#[test]
fn fencing() {
    let holder = Plan {
        attempts: 2,
        releases: true,
        ..Plan::once()
    };
    let coverage = vec![
        Coverage::AcquiredLater,
        Coverage::LostExpired,
        Coverage::Released,
    ];
    verify(
        &Setup {
            fenced: true,
            coverage,
            ..Setup::new(1, 4, [holder, rival()])
        },
        88_808,
    );
}

/// One handle acquires two leases, one after the other.
#[test]
fn second_lease_of_one_handle() {
    let holder = Plan {
        acquires: 2,
        releases: true,
        abandons: true,
        ..Plan::once()
    };
    let coverage = vec![
        Coverage::Acquired,
        Coverage::Released,
        Coverage::AlreadyExpired,
        Coverage::LostClosed,
    ];
    verify(
        &Setup {
            fenced: true,
            coverage,
            ..Setup::new(1, 4, [holder, Plan::once()])
        },
        524_781,
    );
}

/// An acquire is limited in time, not in attempts.
#[test]
fn patience() {
    let patient = Plan {
        time_limit: Some(3),
        releases: true,
        abandons: true,
        ..Plan::once()
    };
    let coverage = vec![
        Coverage::AcquiredLater,
        Coverage::NotAcquired,
        Coverage::Cancelled,
    ];
    verify(
        &Setup {
            coverage,
            ..Setup::new(1, 4, [patient, rival()])
        },
        177_693,
    );
}

/// Any client may get a hint at any moment, also the holder, and also while the key exists. The pauses are long enough
/// for attempts in between.
fn hinted(horizon: u8, hints: u8, holder: Plan, coverage: &[Coverage]) -> Setup {
    let rival = Plan {
        attempts: 2,
        pause: 2,
        releases: true,
        ..Plan::once()
    };
    let coverage = [
        &[
            Coverage::Hinted,
            Coverage::AcquiredLater,
            Coverage::Released,
        ],
        coverage,
    ]
    .concat();
    Setup {
        hints,
        coverage,
        ..Setup::new(1, horizon, [holder, rival])
    }
}

#[test]
fn hints() {
    verify(
        &hinted(
            4,
            2,
            Plan {
                releases: true,
                ..Plan::once()
            },
            &[Coverage::LostExpired],
        ),
        219_218,
    );
}

#[test]
#[ignore = "part of the long job `model`"]
fn long_only_hints_and_everything_at_once() {
    let holder = Plan { pause: 2, ..busy() };
    verify(
        &hinted(
            4,
            2,
            holder,
            &[
                Coverage::Extended,
                Coverage::LostExpired,
                Coverage::Cancelled,
            ],
        ),
        4_332_143,
    );
}

/// The pauses are shorter than a tick, so that the next attempt ends a hinted one.
#[test]
fn hints_and_patience() {
    let patient = Plan {
        time_limit: Some(3),
        ..Plan::once()
    };
    let coverage = vec![
        Coverage::Hinted,
        Coverage::AcquiredLater,
        Coverage::NotAcquired,
    ];
    let setup = Setup::new(
        1,
        4,
        [
            patient,
            Plan {
                releases: true,
                ..Plan::once()
            },
        ],
    );
    verify(
        &Setup {
            hints: 4,
            coverage,
            ..setup
        },
        296_636,
    );
}

/// Commands and replies of hinted attempts overtake all others.
#[test]
#[ignore = "part of the long job `model`"]
fn long_only_reordered_hints() {
    let rival = Plan {
        attempts: 2,
        pause: 2,
        ..Plan::once()
    };
    let coverage = vec![
        Coverage::Hinted,
        Coverage::AcquiredLater,
        Coverage::DeletedAgain,
    ];
    let setup = Setup::new(1, 3, [rival.clone(), rival]);
    verify(
        &Setup {
            order: Order::Any,
            hints: 2,
            coverage,
            ..setup
        },
        1_825_780,
    );
}

/// A connection breaks, so that later commands overtake what was sent on it, and a node refuses a command.
#[test]
fn broken_connections() {
    let holder = Plan {
        attempts: 2,
        releases: true,
        ..Plan::once()
    };
    let coverage = vec![
        Coverage::AcquiredLater,
        Coverage::NotReleased,
        Coverage::DeletedAgain,
    ];
    let faults = Faults {
        breaks: 1,
        refusals: 1,
    };
    verify(
        &Setup {
            faults,
            coverage,
            ..Setup::new(1, 3, [holder, Plan::once()])
        },
        243_278,
    );
}

#[test]
#[ignore = "part of the long job `model`"]
fn long_only_broken_connections_and_extension() {
    let holder = Plan {
        attempts: 2,
        extensions: 1,
        releases: true,
        ..Plan::once()
    };
    let coverage = vec![
        Coverage::Extended,
        Coverage::NotExtended,
        Coverage::NotReleased,
    ];
    let faults = Faults {
        breaks: 1,
        refusals: 1,
    };
    verify(
        &Setup {
            faults,
            coverage,
            ..Setup::new(1, 3, [holder, Plan::once()])
        },
        675_025,
    );
}

/// A renewal may arrive after the release.
#[test]
fn hold_at_least() {
    let holder = Plan {
        hold_at_least: Some(6),
        renewal: Some(1),
        releases: true,
        ..Plan::once()
    };
    let coverage = vec![Coverage::Renewed, Coverage::Released, Coverage::NotReleased];
    verify(
        &Setup {
            order: Order::Any,
            coverage,
            ..Setup::new(1, 3, [holder, Plan::once()])
        },
        27_019,
    );
}

/// A renewal on a broken connection may be executed before the hand-over, after it, or after a take-over.
fn late_renewal_of_the_giver(third: Plan) -> Setup {
    let giver = Plan {
        renewal: Some(1),
        extensions: 1,
        ttls: vec![3, 5],
        hands_over: true,
        ..Plan::once()
    };
    let setup = Setup::new(
        1,
        2,
        [
            giver,
            Plan {
                takes_over: true,
                ..Plan::once()
            },
            third,
        ],
    );
    let coverage = vec![
        Coverage::TakenOver,
        Coverage::NotAcquired,
        Coverage::NotExtended,
    ];
    Setup {
        faults: Faults {
            breaks: 1,
            refusals: 0,
        },
        coverage,
        ..setup
    }
}

#[test]
fn ticket_with_two_receivers() {
    verify(
        &late_renewal_of_the_giver(Plan {
            takes_over: true,
            ..Plan::once()
        }),
        36_217,
    );
}

#[test]
fn ticket_beside_an_ordinary_client() {
    verify(&late_renewal_of_the_giver(Plan::once()), 90_355);
}

/// Replies to renewals come in any order, after later rounds have begun, and after the end of the lease.
#[test]
fn late_renewals() {
    let holder = Plan {
        renewal: Some(1),
        ..Plan::once()
    };
    let setup = Setup {
        ttl: 6,
        timeout: 1,
        order: Order::Any,
        coverage: vec![Coverage::RenewedLate, Coverage::LostExpired],
        ..Setup::new(1, 7, [holder])
    };
    verify(&setup, 3_028);
}

/// A busy client reads a reply before or after it handles the timeout, and extends the lease meanwhile.
#[test]
fn late_renewals_and_late_timers() {
    let holder = Plan {
        renewal: Some(1),
        extensions: 1,
        ttls: vec![3, 6],
        ..Plan::once()
    };
    let setup = Setup {
        ttl: 5,
        timeout: 1,
        timers: Timers::Late,
        coverage: vec![
            Coverage::NotRenewed,
            Coverage::Shortened,
            Coverage::LostExpired,
        ],
        ..Setup::new(1, 5, [holder])
    };
    verify(&setup, 14_401);
}

/// Returns a model in which an attempt may last three timeouts, which is a fifth of the ttl.
fn with_open_attempts(horizon: u8, holder: Plan, others: &[Plan]) -> Setup {
    let holder = Plan {
        attempts: 3,
        stays_open: true,
        ..holder
    };
    Setup {
        ttl: 15,
        timeout: 1,
        coverage: vec![
            Coverage::AcquiredOverdue,
            Coverage::AcquiredLater,
            Coverage::Renewed,
        ],
        ..Setup::new(1, horizon, [&[holder], others].concat())
    }
}

/// A yes arrives before the timeout of its attempt, while that stays open, or after its delete.
#[test]
fn open_attempts() {
    verify(
        &with_open_attempts(5, Plan::once(), &[Plan::once()]),
        26_563,
    );
}

/// A replica confirms an acquire or an extension in time, after its timeout, or never.
#[test]
fn replies_that_wait_for_replicas() {
    let holder = Plan {
        awaits_replicas: Some(3),
        extensions: 1,
        ttls: vec![5],
        ..Plan::once()
    };
    let setup = Setup {
        ttl: 5,
        timeout: 1,
        coverage: vec![Coverage::AcquiredOverdue, Coverage::Renewed],
        ..Setup::new(1, 6, [holder, Plan::once()])
    };
    verify(&setup, 64_576);
}

/// The command on a dead connection may be executed after the repetition of its attempt.
#[test]
fn open_attempts_and_a_dead_connection() {
    let mut setup = with_open_attempts(6, Plan::once(), &[]);
    setup.faults.breaks = 1;
    verify(&setup, 10_666);
}

#[test]
fn open_attempts_and_late_timers() {
    let holder = Plan {
        time_limit: Some(5),
        abandons: true,
        ..Plan::once()
    };
    let setup = Setup {
        timers: Timers::Late,
        ..with_open_attempts(6, holder, &[])
    };
    verify(&setup, 6_429);
}

/// Attempts are admitted at any time, or never.
#[test]
fn admission() {
    let holder = Plan {
        attempts: 2,
        waits_for_admission: true,
        abandons: true,
        ..Plan::once()
    };
    let setup = Setup {
        coverage: vec![
            Coverage::AcquiredLater,
            Coverage::NotAcquired,
            Coverage::Cancelled,
            Coverage::LostExpired,
        ],
        ..Setup::new(1, 4, [holder, Plan::once()])
    };
    verify(&setup, 98_945);
}

/// An attempt may be admitted after its wait should have ended.
#[test]
fn admission_and_late_timers() {
    let holder = Plan {
        time_limit: Some(4),
        waits_for_admission: true,
        ..Plan::once()
    };
    let setup = Setup {
        timers: Timers::Late,
        coverage: vec![
            Coverage::AcquiredLater,
            Coverage::NotAcquired,
            Coverage::LostExpired,
        ],
        ..Setup::new(1, 6, [holder])
    };
    verify(&setup, 6_998);
}

/// A client lets others go first, until a hint or its last attempt.
#[test]
fn admission_in_a_line() {
    let holder = Plan {
        time_limit: Some(5),
        pause: 1,
        waits_for_admission: true,
        waits_in_line: true,
        ..Plan::once()
    };
    let setup = Setup {
        hints: 1,
        timeout: 1,
        coverage: vec![Coverage::AcquiredLater, Coverage::NotAcquired],
        ..Setup::new(1, 7, [holder])
    };
    verify(&setup, 17_817);
}

/// The lease ends without its caller, while a renewal is in flight.
#[test]
fn stopped_runtime() {
    let holder = Plan {
        renewal: Some(1),
        hold_at_least: Some(6),
        stops: true,
        releases: true,
        ..Plan::once()
    };
    let setup = Setup {
        coverage: vec![Coverage::LostClosed, Coverage::AlreadyExpired],
        ..Setup::new(1, 3, [holder, Plan::once()])
    };
    verify(&setup, 35_424);
}
