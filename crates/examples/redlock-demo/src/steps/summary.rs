//! Prints the statistics of the managers.

use std::time::Duration;

use redlock_tokio::Stats;

use crate::demo::Demo;
use crate::output::{Step, check};
use crate::settings::Failure;

pub(crate) fn show(demo: &Demo, elapsed: Duration) -> Result<(), Failure> {
    let seconds = format!(
        "The demo took {:.1} s. These are the numbers of manager.stats():",
        elapsed.as_secs_f64()
    );
    Step::begin("7. Summary", &[&seconds]);
    let stats = demo.manager.stats();
    let Stats {
        acquired,
        released,
        lost,
        ..
    } = stats;
    for (count, meaning) in [
        (acquired, "leases acquired, of which"),
        (released, "were released in time, and"),
        (lost, "were lost (expired, or refused by the nodes)"),
        (stats.not_acquired, "requests were refused, as expected"),
        (
            stats.attempts_failed,
            "attempts found the resource locked or too few nodes, and were repeated",
        ),
        (stats.renewed, "renewals, and"),
        (stats.renewals_failed, "that failed"),
        (
            stats.stale_replies,
            "replies that came too late and changed nothing",
        ),
    ] {
        println!("{count:>8}  {meaning}");
    }
    check(
        acquired == released + lost && stats.running == 0,
        "each lease was either released or lost; none is still running",
    )
}
