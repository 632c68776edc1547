//! Leaves out the tests of the suite that only repeat what has run through another adapter. The long job `adapters` runs them.
//!
//! An adapter supplies a clock, timers, tasks and sockets. All other code of a lease is the same for each adapter.

use super::side_by_side::Job;

/// The modules about which commands the driver sends, and what it makes of the replies. They run on tokio.
const COMMANDS: &[&str] = &[
    "access::",
    "compare::",
    "error_codes::",
    "fencing::",
    "hold_at_least::",
    "refused::",
    "restart_guard::",
    "settings::",
    "topology::",
    "trial_lease::",
];

/// The modules about connections that fail.
const CONNECTIONS: &[&str] = &[
    "addresses::",
    "broken_network::",
    "broken_node::",
    "long_lived::",
    "reconnect::",
    "sentinel::",
];

/// Test programs, and the modules that they leave out.
const REPETITIONS: [(&str, &[&[&str]]); 4] = [
    (
        "crates/redlock-tokio/tests/real_servers_on_one_thread.rs",
        &[COMMANDS],
    ),
    ("crates/redlock-blocking/tests/real_servers.rs", &[COMMANDS]),
    ("crates/redlock-smol/tests/real_servers.rs", &[COMMANDS]),
    // It has the timers and sockets of smol, and differs only in how it spawns a task.
    (
        "crates/redlock-async-std/tests/real_servers.rs",
        &[COMMANDS, CONNECTIONS],
    ),
];

/// Returns the modules that the test program of this file leaves out.
pub(super) fn repetitions(source: &str) -> Vec<&'static str> {
    REPETITIONS
        .iter()
        .filter(|(file, _)| *file == source)
        .flat_map(|(_, modules)| modules.concat())
        .collect()
}

pub(super) fn skip_repetitions(jobs: &mut [Job]) {
    for job in jobs {
        job.command.args(
            repetitions(&job.name)
                .into_iter()
                .flat_map(|module| ["--skip", module]),
        );
    }
}
