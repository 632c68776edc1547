//! `cargo xtask upgrade`: lets programs of each released state and current ones share leases, tickets and a queue.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::environment::TestEnvironment;
use super::not_run::NotRun;
use crate::api::released;
use crate::cargo::{cargo, execute, workspace_root};

/// Returns the released commits that begin with `prefix`. Fails if there is none.
pub(super) fn commits_with(prefix: &str) -> Result<Vec<String>, String> {
    let mut commits = released::commits()?;
    commits.retain(|commit| commit.starts_with(prefix));
    if commits.is_empty() {
        return Err(format!(
            "no commit in tests/released/commits begins with {prefix}"
        ));
    }
    Ok(commits)
}

/// Runs the tests with each of these released states, also after a failure.
pub(super) fn run(commits: &[String], environment: &TestEnvironment) -> Result<NotRun, String> {
    let mut not_run = NotRun::default();
    let mut failed = Vec::new();
    for commit in commits {
        println!("\n==== {commit}");
        let mut tests = tests_with(&released::checkout(commit)?)?;
        match environment.run(&mut tests) {
            Ok(entries) => not_run.add(entries),
            Err(reason) => failed.push(format!("with {commit}: {reason}")),
        }
    }

    if failed.is_empty() {
        Ok(not_run)
    } else {
        Err(failed.join("\n"))
    }
}

/// Builds the programs of a released state, and returns the command that tests them. It skips the
/// tests whose names have a feature that the state lacks.
fn tests_with(checkout: &Path) -> Result<Command, String> {
    let has = |path| checkout.join(path).exists();
    let mut tests = cargo(&["test", "--locked", "--package=redlock-released-tests"]);
    tests.args(["--test=upgrade", "--", "--ignored"]);

    let contender = build(checkout, "contender", "")?;
    tests.env("REDLOCK_RELEASED_CONTENDER", contender);

    if has("crates/redlock-claims") {
        let worker = build(checkout, "worker", "redlock-claims.workspace = true")?;
        tests.env("REDLOCK_RELEASED_WORKER", worker);
    } else {
        tests.arg("--skip=queue");
    }

    // From 127be6e9 on, a worker stores a reason of its own when it sets an item aside.
    if has("crates/redlock-claims/src/status.rs") {
        tests.env("REDLOCK_RELEASED_REASONS", "1");
    }

    // The first state with tickets is also the first with waiting lines, updates of items, and URLs of sentinels.
    if has("crates/redlock-core/src/ticket.rs") {
        tests.env("REDLOCK_RELEASED_TICKETS", build(checkout, "tickets", "")?);
    } else {
        tests.args([
            "--skip=tickets",
            "--skip=waiting_line",
            "--skip=updates",
            "--skip=sentinel",
        ]);
    }

    // The first state with format 5 is also the first that finds the sentinels which its URL does not name.
    if has_format_5(checkout)? {
        tests.arg("--skip=only_old_is_a_second_holder");
    } else {
        tests.arg("--skip=format_5");
    }
    Ok(tests)
}

/// Returns whether a released state writes format 5. Only those with the version 0.1.0 do not.
fn has_format_5(checkout: &Path) -> Result<bool, String> {
    let file = checkout.join("Cargo.toml");
    let manifest =
        fs::read_to_string(&file).map_err(|error| format!("{}: {error}", file.display()))?;
    Ok(!manifest.lines().any(|line| line == r#"version = "0.1.0""#))
}

/// Builds a program of `tests/released` with the released crates, as another package of their workspace.
fn build(checkout: &Path, name: &str, dependency: &str) -> Result<PathBuf, String> {
    // The list of members has a pattern that matches this folder.
    let package = checkout.join(format!("crates/redlock-{name}"));
    let source = workspace_root().join(format!("tests/released/{name}.rs"));
    fs::create_dir_all(package.join("src"))
        .and_then(|()| fs::write(package.join("Cargo.toml"), manifest(name, dependency)))
        .and_then(|()| fs::copy(source, package.join("src/main.rs")))
        .map_err(|error| format!("{}: {error}", package.display()))?;
    execute(cargo(&["build", "--package", name, "--target-dir", "target"]).current_dir(checkout))?;
    Ok(checkout.join("target/debug").join(name))
}

fn manifest(name: &str, dependency: &str) -> String {
    format!(
        r#"[package]
name = "{name}"
edition.workspace = true

[dependencies]
{dependency}
redlock-tokio.workspace = true
tokio = {{ workspace = true, features = ["macros", "rt-multi-thread", "time"] }}
"#
    )
}
