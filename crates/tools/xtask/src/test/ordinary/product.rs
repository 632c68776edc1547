//! `cargo xtask test` without options: tests the product on a real Redis.

use super::parts::PARTS;
use super::{last_lines, schedule};
use crate::servers;
use crate::steps::Steps;
use crate::test::builds::{self, TestProgram};
use crate::test::environment::TestEnvironment;
use crate::test::side_by_side;

/// Runs all steps until one fails, and prints a summary. Returns the tests that could not run.
pub(in crate::test) fn run() -> Result<Vec<String>, String> {
    let mut steps = Steps::new();
    let servers = steps.run("Redis", servers::provide)?;
    let sources: Vec<_> = PARTS.iter().map(|part| part.source).collect();
    let programs = steps.run("build", || builds::product_test_programs(&sources))?;
    let environment = TestEnvironment::new(servers.program, false)?;
    let count = steps.run("tests", || {
        let mut jobs = Vec::new();
        for part in PARTS {
            let mut job = TestProgram::find(&programs, part.source)?.job(&environment);
            // Other systems lack some modules.
            if cfg!(target_os = "linux") {
                part.check_names(&job.tests()?)?;
            }
            job.name = format!("{} {}", part.source, part.names)
                .trim_end()
                .to_owned();
            jobs.extend(job.only(|test| part.has(test))?);
        }
        schedule(&mut jobs)?;
        side_by_side::run(jobs, &environment)
    })?;
    let not_run = environment.finish()?;

    println!("\n==== summary");
    print!("{}", steps.summary());
    println!("servers: {}", servers.description);
    println!(
        "left to `cargo xtask check`: lints, TLS, etcd, Valkey, the manual, models, drills and slow tests"
    );
    print!("{}", last_lines(&not_run));
    println!("{count}");
    Ok(not_run)
}
