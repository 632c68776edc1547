//! Lists the long jobs. Each must end within 20 minutes on two cores, and only `ordinary` runs the short forms of tests.

use super::selection::{NotRun, Selection, tests};
use super::{lower_bounds, platforms};
use crate::cargo::{Workspace, cargo, execute};
use crate::test::builds::{self, Build, SIMULATION, UNDER_LOAD};
use crate::test::valkey::Valkey;
use crate::test::{ordinary, upgrade};
use crate::{api, fuzz, packages};

/// A part of the checks of a release that needs no other part.
pub(in crate::test) struct LongJob {
    pub(in crate::test) name: &'static str,
    pub(super) work: Work,
}

/// What a job does.
pub(super) enum Work {
    Task(fn() -> Result<NotRun, String>),
    /// Tests, and their packages if these are built with optimization.
    Tests(&'static [Selection], Option<Build>),
}

/// Finds the job with this name. The error lists all names.
pub(in crate::test) fn find(name: &str) -> Result<&'static LongJob, String> {
    JOBS.iter().find(|job| job.name == name).ok_or_else(|| {
        let names: Vec<_> = JOBS.iter().map(|job| job.name).collect();
        format!("no such job: {name}; there are {}", names.join(", "))
    })
}

pub(super) const JOBS: &[LongJob] = &[
    task("ordinary", ordinary::run),
    job("adapters", ADAPTERS),
    optimized("contention", UNDER_LOAD, CONTENTION),
    job(
        "frozen-node",
        &[tests(
            "crates/redlock-tokio/tests/frozen_node_under_load.rs",
            &["frozen_node_under_load"],
        )],
    ),
    job("queues", &[KILLED_WORKERS, QUEUE, QUEUE.on_valkey()]),
    job("program", &[PROGRAM.with_services(), GUARDIAN]),
    job("etcd", &[ETCD]),
    job(
        "late-replies",
        &[tests(
            "tests/mixed/tests/runtimes/main.rs",
            &["busy_thread_of", "server_that_takes"],
        )],
    ),
    optimized("drills", UNDER_LOAD, OPERATIONS),
    optimized(
        "planned-failovers",
        UNDER_LOAD,
        &[tests(DRILLS, &["planned::", "--test-threads=3"])],
    ),
    optimized(
        "late-sentinels",
        UNDER_LOAD,
        &[tests(DRILLS, &["evidence::", "--test-threads=4"])],
    ),
    optimized(
        "outages",
        UNDER_LOAD,
        &[tests(DRILLS, &["repeated::", "paused::"])],
    ),
    optimized("simulation", SIMULATION, &[SEEDS]),
    optimized("fleets", SIMULATION, &[FLEETS]),
    job(
        "random",
        &[DIFFERENTIAL, DIFFERENTIAL.on_valkey(), NODE_MACHINE],
    ),
    job("model", MODELS),
    task("fuzz", || fuzz::run(&fuzz::Options::default()).map(all_ran)),
    task("no-logs", program_without_logs),
    task("lints", lint_each_crate),
    task("platforms", || platforms::check().map(all_ran)),
    task("lower-bounds", || lower_bounds::test().map(all_ran)),
    task("bench", || builds::test_bench().map(all_ran)),
    task("packages", || packages::run().map(all_ran)),
    task("api", || api::compare(&[api::NO_FEATURES]).map(all_ran)),
    task("api-features", || {
        api::compare(&[api::ALL_FEATURES]).map(all_ran)
    }),
    task("upgrade", upgrade_on_both_servers),
];

/// Each adapter also runs the [modules](crate::test::suite) that it leaves out in the ordinary run.
const ADAPTERS: &[Selection] = &[
    tests("crates/redlock-async-std/tests/real_servers.rs", SUITE),
    tests("crates/redlock-blocking/tests/real_servers.rs", SUITE),
    tests("crates/redlock-smol/tests/real_servers.rs", SUITE),
    tests(
        "crates/redlock-tokio/tests/real_servers_on_one_thread.rs",
        SUITE,
    ),
    tests("crates/redlock-tokio/tests/real_servers.rs", SUITE),
    tests("crates/redlock-tokio/tests/real_servers.rs", SUITE).on_valkey(),
    tests(
        "tests/tls/tests/real_servers/main.rs",
        &["slow_look_up_is_outlasted"],
    ),
];

const SUITE: &[&str] = &[
    "connections_broken_under_load",
    "while_nodes_fail",
    "while_servers_forget",
    "killed_minority_does_not_delay",
    "delete_does_not_overtake",
    "released_resource_can_be_acquired",
    "frozen_node_does_not_slow",
];

const CONTENTION: &[Selection] = &[
    tests(
        "crates/redlock-tokio/tests/contended/main.rs",
        &[
            "while_a_minority_fails",
            "all_waiters_on_many_resources",
            "failover_gives_two_holders",
            "fencing_tokens_are_unique",
        ],
    ),
    tests(
        "crates/redlock-tokio/tests/transfers.rs",
        &["no_money_is_lost"],
    ),
];

const KILLED_WORKERS: Selection = tests(
    "crates/redlock-claims/tests/killed_workers/main.rs",
    &["completed_exactly_once", "only_the_poison_item"],
);

const QUEUE: Selection = tests(
    "crates/redlock-claims/tests/queue/main.rs",
    &[
        "one_of_many_managers",
        "burst_of_adds",
        "have_the_same_replies",
        "narrow_link",
        "dead_letters_that",
    ],
);

const PROGRAM: Selection = tests(
    "crates/redlock-cli/tests/black_box/main.rs",
    &[
        "job_runs_once_although",
        "many_keys_and_large_values",
        "little_memory_and_small_steps",
        "a_cron_job_at_three_sites",
        "wait_for_a_held_resource_at_a_distance",
        "wrappers",
        "real_programs::",
        "beside_10000_processes",
        "--include-ignored",
    ],
);

const GUARDIAN: Selection = tests(
    "crates/redlock-cli/src/main.rs",
    &["work_never_outlives_the_lease"],
);

const ETCD: Selection = tests(
    "crates/redlock-etcd/tests/servers/main.rs",
    &[
        "log_in_once_each",
        "lead_to_no_second_holder",
        "overlapping_sets_have_one_holder",
        "each_reply_takes_over_2_s",
        "yields_every_2_s",
        "fleet_recovers_from_a_stall",
    ],
);

/// Drills have the default timeouts, which expire on a busy machine. Optimized drills mostly wait, so several run at a time.
/// Without optimization, the clients of one Sentinel drill take up to 60 % of a core.
const DRILLS: &str = "tests/drills/main.rs";

const OPERATIONS: &[Selection] = &[
    tests(
        DRILLS,
        &[
            "--skip=evidence::",
            "--skip=planned::",
            "--skip=repeated::",
            "--skip=paused::",
            "--test-threads=4",
        ],
    ),
    tests(
        DRILLS,
        &[
            "cluster::planned_failover",
            "sentinel::planned_failover",
            "cluster::resharding",
        ],
    )
    .on_valkey(),
];

const SEEDS: Selection = tests(
    "tests/simulation/src/lib.rs",
    &[
        "all_checks",
        "steady_users",
        "slow_incidents",
        "failovers_cost_no_exclusion",
        "leases_follow_failovers",
        "keep_their_rate",
        "no_manager_is_passed_over",
        "ten_waiters_for_each",
        "service_recovers",
        "capacity_is_served",
        "no_key_stays_after_an_outage_that_follows_a_failover",
        "--skip=fleet::",
    ],
);

const FLEETS: Selection = tests("tests/simulation/src/lib.rs", &["fleet::"]);

const DIFFERENTIAL: Selection = tests(
    "tests/tests/differential/main.rs",
    &["--exact", "random_sequences"],
);

const NODE_MACHINE: Selection = tests(
    "crates/redlock-driver/src/lib.rs",
    &["random_inputs_keep_the_rules"],
);

/// Each model has two threads of its own.
const MODELS: &[Selection] = &[
    tests(
        "tests/model/tests/quorum.rs",
        &["--ignored", "--test-threads=1"],
    ),
    tests(
        "tests/model/tests/single.rs",
        &["--ignored", "--test-threads=1"],
    ),
    tests(
        "tests/model/tests/fencing.rs",
        &["--ignored", "--test-threads=1"],
    ),
];

const fn job(name: &'static str, selections: &'static [Selection]) -> LongJob {
    LongJob {
        name,
        work: Work::Tests(selections, None),
    }
}

const fn optimized(name: &'static str, build: Build, selections: &'static [Selection]) -> LongJob {
    LongJob {
        name,
        work: Work::Tests(selections, Some(build)),
    }
}

const fn task(name: &'static str, run: fn() -> Result<NotRun, String>) -> LongJob {
    LongJob {
        name,
        work: Work::Task(run),
    }
}

const fn all_ran((): ()) -> NotRun {
    Vec::new()
}

/// Tests the program in a build that has no log events, because nothing may depend on them.
fn program_without_logs() -> Result<NotRun, String> {
    crate::servers::provide()?;
    let mut test = cargo(&[
        "test",
        "--locked",
        "-p",
        "redlock-cli",
        "--features=tls,tracing/max_level_off",
    ]);
    test.args([
        "--test=black_box",
        "--",
        "failures::frozen::",
        "failures::lost_lease::",
        "changed_password::",
    ]);
    execute(test.args([
        "server_stalls",
        "only_slow_nodes",
        "output::",
        "nodes::tls::",
        "verbose_prints",
    ]))
    .map(all_ran)
}

fn lint_each_crate() -> Result<NotRun, String> {
    Workspace::read()?
        .published()
        .into_iter()
        .try_for_each(|name| execute(&mut builds::lint_alone(&["-p", name])))
        .map(all_ran)
}

fn upgrade_on_both_servers() -> Result<NotRun, String> {
    let valkey = Valkey::provide()?;
    upgrade::run("", None, true)?;
    if let Some(program) = valkey.program() {
        upgrade::run("", Some(&program.path), false)?;
    }
    Ok(valkey.not_run().into_iter().collect())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::Command;

    use super::*;
    use crate::cargo::{output, workspace_root};

    fn read(file: &str) -> String {
        fs::read_to_string(workspace_root().join(file)).unwrap()
    }

    fn selections() -> impl Iterator<Item = &'static Selection> {
        JOBS.iter().flat_map(|job| {
            if let Work::Tests(selections, _) = job.work {
                selections
            } else {
                &[]
            }
        })
    }

    /// Returns the sources that contain this text, except those of xtask.
    fn files_with(text: &str) -> Vec<String> {
        let mut grep = Command::new("grep");
        grep.args([
            "-rlF",
            "--include=*.rs",
            "--exclude-dir=xtask",
            text,
            "crates",
            "tests",
        ]);
        output(grep.current_dir(workspace_root()))
            .unwrap()
            .lines()
            .map(str::to_owned)
            .collect()
    }

    #[test]
    fn each_long_form_has_a_job() {
        let is_selected = |text: &str| {
            selections()
                .flat_map(Selection::names)
                .any(|name| text.contains(name))
        };
        // The drills, the fleets and the tests of an upgrade are not selected by name, and the helpers have no long form.
        let exempt = [
            "/drills/",
            "simulation/src/fleet/",
            "tests/released/tests/",
            "suite/support.rs",
            "util/watchdog.rs",
        ];
        let is_checked = |file: &&String| !exempt.iter().any(|part| file.contains(part));
        for mark in ["\"REDLOCK_LONG\"", "run_seeds(", "seeds::size", "..rounds("] {
            for file in files_with(mark).iter().filter(is_checked) {
                let source = read(file);
                for item in source.split("\n}\n").filter(|item| item.contains(mark)) {
                    // If a helper has the long form, any test of its file counts.
                    let is_test = ["#[test]", "#[tokio::test", "pub async fn"]
                        .iter()
                        .any(|it| item.contains(it));
                    assert!(
                        is_selected(if is_test { item } else { &source }),
                        "{file}: {item}"
                    );
                }
            }
        }
        for file in files_with("#[ignore = \"slow") {
            assert!(
                MODELS.iter().any(|selection| selection.source == file),
                "{file}"
            );
        }
    }

    #[test]
    fn each_selected_name_is_in_the_sources() {
        for selection in selections() {
            assert!(
                workspace_root().join(selection.source).exists(),
                "{selection:?}"
            );
            for name in selection.names().filter(|name| !name.contains("::")) {
                assert!(!files_with(name).is_empty(), "{name}");
            }
        }
    }

    #[test]
    fn workflow_has_each_job() {
        let workflow = read(".github/workflows/ci.yml");
        let matrix = workflow.split_once(" job:\n").unwrap().1.lines();
        let listed: Vec<_> = matrix
            .map_while(|line| line.trim().strip_prefix("- "))
            .collect();
        assert_eq!(listed, JOBS.iter().map(|job| job.name).collect::<Vec<_>>());
    }
}
