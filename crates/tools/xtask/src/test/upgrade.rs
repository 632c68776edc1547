//! `cargo xtask upgrade`: lets a program of the released state and a current one contend for the same leases.

use std::fs;
use std::path::{Path, PathBuf};

use super::builds::COMMON;
use super::environment::TestEnvironment;
use crate::api::released;
use crate::cargo::{cargo, execute, workspace_root};

/// Runs the test on servers that are started with `server`. Without one, the test finds a program itself.
pub(crate) fn run(server: Option<&Path>) -> Result<(), String> {
    let contender = build()?;
    let tests = COMMON.test_programs(&["--test", "upgrade"])?;
    let test = tests.iter().find(|test| test.source == TEST).ok_or_else(|| format!("no tests in {TEST}"))?;
    let environment = TestEnvironment::new(server.map(Path::to_owned), true)?;
    let mut command = test.job(&environment).command;
    execute(command.arg("--ignored").env("REDLOCK_RELEASED_CONTENDER", contender))?;
    environment.finish().map(drop)
}

/// Builds `contender.rs` with the released crates, as another package of their workspace.
fn build() -> Result<PathBuf, String> {
    let checkout = released::checkout()?;
    let package = checkout.join("crates/contender");
    let source = workspace_root().join("tests/released/contender.rs");
    fs::create_dir_all(package.join("src"))
        .and_then(|()| fs::write(package.join("Cargo.toml"), MANIFEST))
        .and_then(|()| fs::copy(source, package.join("src/main.rs")))
        .map_err(|error| format!("{}: {error}", package.display()))?;
    execute(cargo(&["build", "--package", "contender", "--target-dir", "target"]).current_dir(&checkout))?;
    Ok(checkout.join("target/debug/contender"))
}

const TEST: &str = "tests/released/tests/upgrade.rs";

const MANIFEST: &str = r#"
[package]
name = "contender"
edition.workspace = true

[dependencies]
redlock-tokio.workspace = true
tokio = { workspace = true, features = ["macros", "rt-multi-thread", "time"] }
"#;
