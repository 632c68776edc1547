//! Checks of leases on nodes in memory.
//!
//! The *demand* of a check is the rule that its violation quotes.

mod bench;
mod cancel;
mod close;
mod contention;
mod cycle;
mod loss;
mod restart;
mod silence;

use redlock_driver::Runtime;

use super::Check;

/// The demand of checks that use all methods of the runtime. If the checks of each method pass and
/// one of these fails, the cause is rarely a single method.
const TOGETHER: &str = "now(), sleep_until() and spawn() must work together: a task that waits for several \
                        sleeps and replies must be woken by each of them";

const CLEAN: &str = "when a future is dropped, the tasks that it has spawned must go on, because they delete its \
                     keys";

const DEADLINE: &str = "a sleep must end at its deadline, even if nothing else wakes the task";

/// Returns the checks of leases on in-memory nodes, each with its name and its demand.
pub(super) fn checks<R: Runtime>() -> Vec<Check<R>> {
    vec![
        Check::new(
            "lease::is_acquired_extended_and_released",
            TOGETHER,
            cycle::is_acquired_extended_and_released,
        ),
        Check::new(
            "lease::is_used_from_any_task",
            TOGETHER,
            cycle::is_used_from_any_task,
        ),
        Check::new(
            "lease::outlives_its_ttl_by_renewal",
            TOGETHER,
            cycle::outlives_its_ttl_by_renewal,
        ),
        Check::new(
            "lease::goes_to_the_one_who_waits",
            TOGETHER,
            contention::goes_to_the_one_who_waits,
        ),
        Check::new(
            "lease::is_never_shared",
            TOGETHER,
            contention::is_never_shared,
        ),
        Check::new(
            "lease::silent_quorum_times_out",
            DEADLINE,
            silence::silent_quorum_times_out,
        ),
        Check::new(
            "lease::silent_minority_costs_nothing",
            TOGETHER,
            silence::silent_minority_costs_nothing,
        ),
        Check::new(
            "lease::dead_minority_costs_nothing",
            TOGETHER,
            silence::dead_minority_costs_nothing,
        ),
        Check::new(
            "lease::acquire_may_be_dropped",
            CLEAN,
            cancel::acquire_may_be_dropped,
        ),
        Check::new(
            "lease::extend_may_be_dropped",
            CLEAN,
            cancel::extend_may_be_dropped,
        ),
        Check::new(
            "lease::release_may_be_dropped",
            CLEAN,
            cancel::release_may_be_dropped,
        ),
        Check::new(
            "lease::handle_may_be_dropped",
            CLEAN,
            cancel::handle_may_be_dropped,
        ),
        Check::new(
            "lease::refusing_node_comes_back",
            TOGETHER,
            restart::refusing_node_comes_back,
        ),
        Check::new(
            "lease::restarted_node_has_forgotten",
            TOGETHER,
            restart::restarted_node_has_forgotten,
        ),
        Check::new(
            "lease::restart_breaks_an_attempt",
            TOGETHER,
            restart::restart_breaks_an_attempt,
        ),
        Check::new(
            "lease::ends_at_its_deadline",
            DEADLINE,
            loss::ends_at_its_deadline,
        ),
        Check::new(
            "lease::ends_although_it_is_renewed",
            DEADLINE,
            loss::ends_although_it_is_renewed,
        ),
        Check::new(
            "lease::loss_is_heard_by_all",
            TOGETHER,
            loss::loss_is_heard_by_all,
        ),
        Check::new(
            "lease::work_ends_with_it",
            DEADLINE,
            loss::work_ends_with_it,
        ),
        Check::new("lease::manager_closes", TOGETHER, close::manager_closes),
        Check::new(
            "lease::manager_closes_in_time",
            DEADLINE,
            close::manager_closes_in_time,
        ),
    ]
}
