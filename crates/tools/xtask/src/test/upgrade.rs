//! `cargo xtask upgrade`: lets programs of each released state and current ones share leases, tickets and a queue.

use std::fs;
use std::path::{Path, PathBuf};

use super::builds::{TestProgram, some_test_programs};
use super::environment::TestEnvironment;
use super::side_by_side;
use crate::api::released;
use crate::cargo::{cargo, execute, workspace_root};
use crate::servers;

/// Runs the tests with each released state whose commit begins with `prefix`, on servers that are started with
/// `server`. Without one, finds or fetches a program.
pub(crate) fn run(prefix: &str, server: Option<&Path>, long: bool) -> Result<(), String> {
    let mut commits = released::commits()?;
    commits.retain(|commit| commit.starts_with(prefix));
    if commits.is_empty() {
        return Err(format!(
            "no commit in tests/released/commits begins with {prefix}"
        ));
    }
    let server = match server {
        Some(server) => Some(server.to_owned()),
        None => servers::provide()?.program,
    };
    let tests = some_test_programs(&[TEST])?;
    let test = TestProgram::find(&tests, TEST)?;
    let environment = TestEnvironment::new(server, long)?;
    let mut jobs = Vec::new();
    for commit in commits {
        let checkout = released::checkout(&commit)?;
        let mut job = test.job(&environment);
        job.name = format!("{TEST} with {commit}");
        job.command.arg("--ignored").env(
            "REDLOCK_RELEASED_CONTENDER",
            build(&checkout, "contender", "")?,
        );
        if checkout.join("crates/redlock-claims").exists() {
            let worker = build(&checkout, "worker", "redlock-claims.workspace = true")?;
            job.command.env("REDLOCK_RELEASED_WORKER", worker);
        } else {
            job.name += ", without queues";
            job.command.args(["--skip", "queue"]);
        }
        // From 127be6e9 on, a worker stores a reason of its own when it sets an item aside.
        if checkout
            .join("crates/redlock-claims/src/status.rs")
            .exists()
        {
            job.command.env("REDLOCK_RELEASED_REASONS", "1");
        }
        // The first state with tickets is also the first with waiting lines, updates of items, and URLs of sentinels.
        if checkout.join("crates/redlock-core/src/ticket.rs").exists() {
            job.command
                .env("REDLOCK_RELEASED_TICKETS", build(&checkout, "tickets", "")?);
        } else {
            job.name += ", without tickets, waiting lines, updates and sentinels";
            job.command.args([
                "--skip",
                "tickets",
                "--skip",
                "waiting_line",
                "--skip",
                "updates",
                "--skip",
                "sentinel",
            ]);
        }
        // The first state with format 5 is also the first that finds the sentinels which its URL does not name.
        if has_format_5(&checkout)? {
            job.command.args(["--skip", "only_old_is_a_second_holder"]);
        } else {
            job.name += ", without format 5";
            job.command.args(["--skip", "format_5"]);
        }
        jobs.push(job);
    }
    side_by_side::run(jobs, &environment)?;
    environment.finish().map(drop)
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

const TEST: &str = "tests/released/tests/upgrade.rs";
