//! Compiles for macOS and for Windows. Links and runs nothing.

use std::process::Command;

use crate::cargo::{Workspace, cargo, execute};

const MACOS: &str = "aarch64-apple-darwin";
const WINDOWS: &str = "x86_64-pc-windows-msvc";

/// Lints all targets for macOS, and for Windows what the README tells its users to run.
pub(super) fn check() -> Result<(), String> {
    execute(Command::new("rustup").args(["target", "add", MACOS, WINDOWS]))?;

    let workspace = Workspace::read()?;
    let libraries: Vec<_> = workspace
        .published_libraries()
        .into_iter()
        .flat_map(|name| ["-p", name])
        .collect();

    clippy(MACOS, &["--workspace", "--all-targets", "--all-features"])?;
    clippy(WINDOWS, &[&libraries[..], &["-p", "redlock-demo"]].concat())?;
    clippy(WINDOWS, &["-p", "redlock-core", "--all-targets"])
}

fn clippy(target: &str, packages: &[&str]) -> Result<(), String> {
    let mut command = cargo(&["clippy", "--locked", "--keep-going", "--target", target]);
    command.args(packages).args(["--", "-D", "warnings"]);

    // There is no C compiler for the target. Clippy needs none of the code that AWS-LC, SQLite and
    // libFuzzer would build with it.
    command.envs(["CC", "CXX", "AR"].map(|tool| (format!("{tool}_{target}"), "true")));
    execute(&mut command)
}
