//! `cargo xtask test --quick`: runs the checks that take seconds.

use crate::cargo::{cargo, execute};
use crate::steps::Steps;
use crate::test::builds::CENTRAL;
use crate::test::environment::TestEnvironment;
use crate::test::side_by_side;
use crate::{api, dependencies, imports, links};

/// The tests that need no server and take seconds, as arguments for cargo.
const TESTS: [&str; 7] = [
    "--lib",
    "--test",
    "contracts",
    "--test",
    "transcripts",
    "--test",
    "in_memory",
];

/// Runs the steps until one fails, and prints what was left out.
pub(in crate::test) fn run() -> Result<(), String> {
    let mut steps = Steps::new();
    steps.run("format", || {
        execute(&mut cargo(&["fmt", "--all", "--check"]))
    })?;
    steps.run("dependency rules", || {
        dependencies::check().and_then(|()| imports::check())
    })?;
    steps.run("links", links::check)?;
    steps.run("listing of the API", api::listing::check)?;
    let programs = steps.run("build", || CENTRAL.test_programs(&TESTS))?;
    let count = steps.run("tests", || {
        let environment = TestEnvironment::new(None, false)?;
        let jobs = programs
            .iter()
            .map(|program| program.job(&environment))
            .collect();
        side_by_side::run(jobs, &environment)
    })?;

    println!("\n==== summary");
    print!("{}", steps.summary());
    println!(
        "left out: lints, documentation, examples, fuzzing, other packages, and all tests that take a server or minutes"
    );
    println!("{count}");
    Ok(())
}
