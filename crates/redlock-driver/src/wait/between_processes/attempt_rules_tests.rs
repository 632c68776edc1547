use std::hash::BuildHasher as _;

use foldhash::quality::FixedState;

use super::*;

const NOW: Instant = Instant::EPOCH;
const QUIET: Duration = Duration::from_secs(5);
const NODE: NodeId = NodeId::new(1);
const TAKEN: Votes = Votes {
    is_refused: true,
    granted: 0,
};
const TROUBLE: Votes = Votes {
    is_refused: false,
    granted: 0,
};

fn refused(may_join: bool) -> WaitMachine {
    let mut machine = WaitMachine::new(may_join, &Config::default(), 1);
    machine.on_attempt_failed(NOW, TAKEN, 0);
    machine
}

fn first() -> WaitMachine {
    let mut machine = refused(true);
    machine.on_position(
        NOW,
        Some(Position {
            node: NODE,
            is_first: true,
        }),
    );
    machine
}

#[test]
fn caller_leaves_out_attempts_until_it_is_the_first() {
    let mut machine = refused(true);
    for (is_first, quiet) in [(false, MAX_BACKOFF), (true, BEHIND_POLL_INTERVAL)] {
        assert_eq!(machine.skip_until().saturating_since(NOW), quiet);
        machine.on_position(
            NOW,
            Some(Position {
                node: NODE,
                is_first,
            }),
        );
    }
    assert_eq!(machine.step(NOW), WaitStep::WatchLine(NODE));
    assert_eq!(
        machine.skip_until().saturating_since(NOW),
        machine.retry_delay / 2
    );
}

#[test]
fn caller_is_quiet_only_while_the_key_is_known_to_be_taken() {
    for mut machine in [first(), refused(false)] {
        machine.on_watches(Watches::Taken);
        assert_eq!(machine.skip_until().saturating_since(NOW), QUIET);
        machine.on_woken(true);
        assert_eq!(machine.skip_until(), NOW);
    }
}

#[test]
fn first_that_cannot_reach_a_majority_leaves_the_line() {
    let mut machine = first();
    let stages = [TROUBLE, TAKEN, TROUBLE, TROUBLE, TAKEN].map(|votes| {
        machine.on_attempt_failed(NOW, votes, 0);
        machine.stage
    });
    assert_eq!(
        stages,
        [
            WaitStage::First,
            WaitStage::First,
            WaitStage::First,
            WaitStage::Outside,
            WaitStage::Joining
        ]
    );
}

#[test]
fn first_that_cannot_be_woken_stays_out_of_the_line_until_it_can() {
    let mut machine = first();
    let stages = [Watches::Unavailable, Watches::Unavailable, Watches::Taken].map(|watches| {
        machine.on_watches(watches);
        machine.on_attempt_failed(NOW, TAKEN, 0);
        machine.stage
    });
    assert_eq!(
        stages,
        [WaitStage::Outside, WaitStage::Outside, WaitStage::Joining]
    );
}

#[test]
fn only_votes_that_change_cause_a_backoff() {
    let longest = |granted: fn(u64) -> u64| {
        let mut machine = refused(false);
        let backoff = |attempt| {
            let now = NOW.saturating_add(Duration::from_secs(10 * attempt));
            machine.on_attempt_failed(
                now,
                Votes {
                    granted: granted(attempt),
                    ..TAKEN
                },
                0,
            );
            machine.skip_until().saturating_since(now)
        };
        (0..100).map(backoff).max().unwrap()
    };
    assert_eq!(longest(|attempt| attempt % 2), Duration::ZERO);
    assert!((MAX_BACKOFF / 2..MAX_BACKOFF).contains(&longest(|attempt| 1 << (attempt % 3))));
}

/// Gives the machine random inputs that a `Waiter` could give it.
#[test]
fn each_silence_has_a_bound_and_an_event_that_ends_it() {
    for seed in 0..500 {
        let mut machine = WaitMachine::new(seed % 4 > 0, &Config::default(), seed);
        let mut now = NOW;
        let starts = [
            Start::InLine("a".into()),
            Start::AfterPause,
            Start::AfterMoment,
        ];
        if let Some(start) = starts.get(seed as usize % 5) {
            machine.start(now, start);
        }

        for number in 0..200 {
            let [time, input, a, b, c, ..] =
                FixedState::with_seed(seed).hash_one(number).to_le_bytes();
            now = now.saturating_add(Duration::from_millis(u64::from(time).pow(2) / 16));
            match (input % 4, machine.step(now)) {
                (0, _) if machine.stage != WaitStage::Outside => {
                    machine.on_position(
                        now,
                        (a > 40).then_some(Position {
                            node: NODE,
                            is_first: b < 128,
                        }),
                    );
                }
                (1, WaitStep::WatchRefusals) => {
                    machine.on_watches(
                        [Watches::Open, Watches::Taken, Watches::Unavailable][a as usize % 3],
                    );
                }
                (2, WaitStep::WatchRefusals | WaitStep::WatchLine(_) | WaitStep::Ask) => {
                    machine.on_woken(true);
                    assert!(
                        machine.skip_until() <= now,
                        "a woken caller asks: {machine:?}"
                    );
                }
                _ => {
                    let votes = Votes {
                        is_refused: a > 64,
                        granted: (c % 4).into(),
                    };
                    machine.on_attempt_failed(now, votes, 0);
                }
            }

            let longest = match machine.step(now) {
                WaitStep::Wait => MAX_BACKOFF,
                WaitStep::Remember(_) => BEHIND_POLL_INTERVAL,
                WaitStep::Sleep(_) => MAX_BACKOFF,
                WaitStep::WatchRefusals if machine.watches == Watches::Taken => QUIET,
                WaitStep::WatchLine(_) => machine.retry_delay / 2,
                WaitStep::WatchRefusals | WaitStep::Ask => Duration::ZERO,
            };
            assert!(
                machine.skip_until().saturating_since(now) <= longest,
                "seed {seed}: {machine:?}"
            );
            assert!(
                machine.may_join || machine.stage == WaitStage::Outside,
                "seed {seed}: {machine:?}"
            );
        }
    }
}
