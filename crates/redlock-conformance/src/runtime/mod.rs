//! Checks of the single methods of a runtime.
//!
//! The *demand* of a check is the rule that its violation quotes.

mod clock;
mod sleep;
mod task;

use redlock_driver::Runtime;

use super::Check;

/// Returns the checks of the clock, sleeps and tasks, each with its name and its demand.
pub(super) fn checks<R: Runtime>() -> Vec<Check<R>> {
    vec![
        Check::new(
            "clock::never_goes_back",
            "now() must never be less than an earlier reading",
            clock::never_goes_back,
        ),
        Check::new(
            "clock::moves_on",
            "now() must advance with real time, or as the test that controls it says, and a sleep must end \
             when now() has reached its deadline",
            clock::moves_on,
        ),
        Check::new(
            "clock::is_shared_by_clones",
            "all clones of a runtime must count from one epoch",
            clock::is_shared_by_clones,
        ),
        Check::new(
            "clock::works_on_other_threads",
            "now() must work on every thread, and return the same time on all",
            clock::works_on_other_threads,
        ),
        Check::new(
            "sleep::is_never_early_and_not_late",
            "sleep_until(t) must end when now() has reached t, at most 2 ms earlier, and not much later",
            sleep::is_never_early_and_not_late,
        ),
        Check::new(
            "sleep::ends_at_once_when_its_time_is_over",
            "a sleep whose deadline has passed, before or after it was made, must end at once",
            sleep::ends_at_once_when_its_time_is_over,
        ),
        Check::new(
            "sleep::ends_in_order",
            "sleeps must end in the order of their deadlines, not in that of their creation",
            sleep::ends_in_order,
        ),
        Check::new(
            "sleep::many_at_once",
            "any number of sleeps may run at once, and none may end more than 2 ms early",
            sleep::many_at_once,
        ),
        Check::new(
            "sleep::wakes_whoever_polled_last",
            "a sleep must wake the task that polled it last, as any future must",
            sleep::wakes_last_poller,
        ),
        Check::new(
            "sleep::may_be_dropped",
            "dropping a sleep, polled or not, must not affect other sleeps",
            sleep::may_be_dropped,
        ),
        Check::new(
            "sleep::may_be_for_ever",
            "a sleep with a deadline as far away as Duration::MAX must neither panic nor end",
            sleep::may_be_for_ever,
        ),
        Check::new(
            "task::spawn_does_not_wait",
            "spawn() must return at once, and the runtime must run the task",
            task::spawn_does_not_wait,
        ),
        Check::new(
            "task::runs_to_its_end",
            "a spawned task must run to its end, even if no other task waits for it",
            task::runs_to_its_end,
        ),
        Check::new(
            "task::many_run_at_once",
            "other tasks must run while a spawned task waits",
            task::many_run_at_once,
        ),
        Check::new(
            "task::may_spawn",
            "spawn() must work within spawned tasks",
            task::may_spawn,
        ),
        Check::new(
            "task::is_woken_from_other_threads",
            "a task must run again when it is woken from a thread outside of the runtime",
            task::is_woken_from_other_threads,
        ),
        Check::new(
            "task::panic_stays_inside",
            "a panic in a spawned task must end only that task",
            task::panic_stays_inside,
        ),
        Check::new(
            "task::is_run_or_refused_elsewhere",
            "on a thread outside of the runtime, spawn() must either run the task, or drop it and return an error",
            task::is_run_or_refused_elsewhere,
        ),
        Check::new(
            "task::runs_where_here_says",
            "here() must return the same in a spawned task as where the task was spawned, or None in both places",
            task::runs_where_here_says,
        ),
    ]
}
