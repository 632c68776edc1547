//! Checks of `now`.
//!
//! `must` fails a check at once. After a failed `should` it is tried again, because a busy machine
//! may be the cause.

use std::thread;
use std::time::Duration;

use redlock_driver::{Runtime, SuspendAwareClock};

use super::super::outcome::{During as _, Failure, Outcome, must, should};
use super::super::time::{EARLY, ms, pause};

/// Checks that no reading of the clock is less than the one before, across sleeps too.
pub(super) async fn never_goes_back<R: Runtime>(runtime: R) -> Outcome {
    let mut last = runtime.now();
    for _ in 0..5 {
        for _ in 0..1_000 {
            let now = runtime.now();
            let by = last.saturating_since(now);
            must(
                by.is_zero(),
                format_args!("one reading was {by:?} less than the one before"),
            )?;
            last = now;
        }
        pause(&runtime, ms(2)).await;
    }
    Ok(())
}

/// Checks that the clock advances by the length of a sleep, and keeps up with real time.
pub(super) async fn moves_on<R: Runtime>(runtime: R) -> Outcome {
    let real = SuspendAwareClock::new();
    let start = runtime.now();
    let span = ms(40);
    pause(&runtime, span).await;
    let went = runtime.now().saturating_since(start);
    let passed = real.now().since_epoch();

    must(
        went > Duration::ZERO,
        format_args!("the clock stood still during a sleep of {span:?}"),
    )?;
    must(
        went + EARLY >= span,
        format_args!("the clock went {went:?} during a sleep of {span:?}"),
    )?;

    // In a test, the clock may be faster than real time. If it is slower, a lease outlives its
    // keys.
    let least = passed.mul_f64(0.8).saturating_sub(ms(5));
    should(
        went >= least,
        format_args!("the clock went {went:?} while {passed:?} passed"),
    )
}

/// Checks that clones read the same clock, whenever they were made.
pub(super) async fn is_shared_by_clones<R: Runtime>(runtime: R) -> Outcome {
    let early = runtime.clone();
    pause(&runtime, ms(10)).await;
    let late = runtime.clone();
    for (clone, which) in [(&early, "a clone"), (&late, "a clone made 10 ms later")] {
        let readings = [runtime.now(), clone.now(), runtime.now(), clone.now()];
        let ordered = readings.is_sorted();
        must(
            ordered,
            format_args!("a runtime and {which}, read in turn, said {readings:?}"),
        )?;
    }
    Ok(())
}

/// Checks that a reading on another thread lies between those before and after it on this one.
pub(super) async fn works_on_other_threads<R: Runtime>(runtime: R) -> Outcome {
    // Makes a clock that starts anew on each thread fall behind.
    pause(&runtime, ms(10)).await;

    let elsewhere = runtime.clone();
    let before = runtime.now();
    let thread = thread::Builder::new().spawn(move || {
        thread::sleep(MARGIN);
        let now = elsewhere.now();
        thread::sleep(MARGIN);
        now
    });
    let read = thread.during("starting a thread")?.join();
    let after = runtime.now();
    let now =
        read.map_err(|_| Failure::certain("now() panicked on a thread outside of the runtime"))?;

    if after.saturating_since(before) < MARGIN {
        // The clock does not advance with real time, so a test controls it. Other threads may then
        // see another clock, as with tokio's paused one.
        return Ok(());
    }
    must(
        before <= now && now <= after,
        format_args!("between {before:?} and {after:?} another thread read {now:?}"),
    )
}

/// How long the other thread sleeps before and after it reads the clock.
const MARGIN: Duration = ms(5);
