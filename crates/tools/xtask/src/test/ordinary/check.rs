//! `cargo xtask check`: runs the lints, and all tests that `cargo xtask test` leaves out.

use std::panic::resume_unwind;
use std::thread;

use super::parts::PARTS;
use super::{last_lines, schedule};
use crate::cargo::{cargo, execute, output};
use crate::servers::{self, Servers};
use crate::steps::Steps;
use crate::test::builds::{self, BUILDS};
use crate::test::environment::TestEnvironment;
use crate::test::output::Count;
use crate::test::side_by_side::{self, Job, Kind};
use crate::test::valkey::Valkey;
use crate::test::{matrix, quiet, released, suite};
use crate::{api, dependencies, imports, links, packages};

/// Runs all steps until one fails, and prints a summary. Returns the tests and servers that could not run.
pub(in crate::test) fn run() -> Result<Vec<String>, String> {
    let mut steps = Steps::new();

    // Fetching mostly waits for the network, and the first steps leave processors idle.
    let fetch = thread::spawn(find_servers);
    check_sources(&mut steps)?;
    let (servers, valkey) = steps.run("servers", || {
        fetch.join().unwrap_or_else(|panic| resume_unwind(panic))
    })?;
    let Tested { count, mut not_run } = run_tests(&mut steps, &servers, &valkey)?;

    println!("\n==== summary");
    print!("{}", steps.summary());
    println!("servers: {}", servers.description);
    if let Some(program) = valkey.program() {
        println!(
            "the tests that depend on the server also ran on {}",
            program.version
        );
    }
    not_run.extend(valkey.not_run());
    print!("{}", last_lines(&not_run));
    println!("{count}");
    Ok(not_run)
}

/// Runs the steps that need no server.
fn check_sources(steps: &mut Steps) -> Result<(), String> {
    steps.run("tools", tools)?;
    steps.run("format", || {
        execute(&mut cargo(&["fmt", "--all", "--check"]))
    })?;
    steps.run("dependency rules", || {
        dependencies::check().and_then(|()| imports::check())
    })?;
    steps.run("links", links::check)?;
    steps.run("listing of the API", api::listing::check)?;
    steps.run("packages made", packages::make)
}

fn find_servers() -> Result<(Servers, Valkey), String> {
    let servers = servers::provide()?;
    println!("{}", servers.description);
    let valkey = Valkey::provide()?;
    if let Valkey::Found(program) = &valkey {
        println!(
            "beside them: {}, {}",
            program.version,
            program.path.display()
        );
    }
    println!("for redlock-etcd: {}", servers::provide_etcd()?.version);
    let (postgres, promtool) = (servers::provide_postgres()?, servers::provide_promtool()?);
    println!(
        "for example-service: {}, {}",
        postgres.version, promtool.version
    );
    Ok((servers, valkey))
}

/// Checks that the toolchain has rustfmt and clippy.
fn tools() -> Result<(), String> {
    for (subcommand, component) in [("fmt", "rustfmt"), ("clippy", "clippy")] {
        let version = output(&mut cargo(&[subcommand, "--version"]))
            .map_err(|reason| format!("{reason}\nAdd it with: rustup component add {component}"))?;
        println!("{}", version.trim());
    }
    Ok(())
}

/// The test programs that take longest. They start first, so that none of them runs alone at the end.
const LONGEST: [&str; 12] = [
    "simulation",
    "drills",
    "black_box",
    "etcd/tests",
    "runtimes",
    "mixed/tests/released/",
    "tests/cluster/",
    "real_servers",
    "tests/queue/",
    "killed_workers",
    "contended",
    "tests/requests/",
];

/// The result of the tests.
struct Tested {
    count: Count,
    /// The names of the tests that could not run.
    not_run: Vec<String>,
}

/// Builds all tests and examples, and runs the tests. Those that depend on the server also run on Valkey. Most tests
/// wait for servers and timers, so the remaining lints run beside them.
fn run_tests(steps: &mut Steps, servers: &Servers, valkey: &Valkey) -> Result<Tested, String> {
    let programs = steps.run("build, lints, documentation", builds::all_test_programs)?;
    let environment = TestEnvironment::new(servers.program.clone(), false)?;
    let second = TestEnvironment::new(valkey.program().map(|program| program.path.clone()), false)?;

    let has_history = released::require_history().is_ok();
    let mut not_run = Vec::new();
    let released_jobs = if has_history {
        steps.run("build of the released programs", || {
            released::jobs(&environment)
        })?
    } else {
        not_run.push(released::NOT_RUN.to_owned());
        Vec::new()
    };

    steps.run("tests, lints without the features of tests", || {
        let mut all: Vec<Job> = programs
            .iter()
            .map(|program| program.job(&environment))
            .collect();
        all.extend(released_jobs);
        // Other systems lack some of these tests.
        if cfg!(target_os = "linux") {
            quiet::check_names(&all, has_history)?;
        }
        suite::skip_repetitions(&mut all);
        let mut jobs = Vec::new();
        for job in &all {
            let has_run = |test: &str| {
                PARTS
                    .iter()
                    .any(|part| part.source == job.name && part.has(test))
            };
            jobs.extend(job.only(|test| !has_run(test))?);
        }
        if let Some(program) = valkey.program() {
            jobs.extend(matrix::jobs(&programs, program, &second)?);
        }
        let rank = |job: &Job| LONGEST.iter().position(|name| job.name.contains(name));
        jobs.sort_by_key(|job| rank(job).unwrap_or(LONGEST.len()));
        schedule(&mut jobs)?;
        // Some of these tests have short timeouts. `cargo xtask test` has none, and lowers no
        // priority, because such a job hardly advances on a busy machine.
        jobs.iter_mut()
            .filter(|job| job.kind == Kind::Computation)
            .for_each(Job::lower_priority);
        // This also lints the core, the driver, queues, the adapter for tokio, and etcd without TLS.
        jobs.push(Job::build(&builds::lint_alone(&[
            "-p",
            "redlock-cli",
            "--features=etcd",
        ])));
        jobs.extend(
            BUILDS
                .into_iter()
                .map(|build| build.doc_tests(&environment)),
        );
        let count = side_by_side::run(jobs, &environment)?;
        second.finish()?;
        not_run.extend(environment.finish()?);
        Ok(Tested { count, not_run })
    })
}
