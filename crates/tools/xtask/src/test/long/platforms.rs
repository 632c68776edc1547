//! Compiles for macOS, for Windows and with the oldest supported Rust, with toolchains from conda-forge. Links and runs nothing.

use std::env;
use std::process::Command;

use crate::cargo::{Workspace, execute, workspace_root};
use crate::servers::conda_environment;

const MACOS: &str = "aarch64-apple-darwin";
const WINDOWS: &str = "x86_64-pc-windows-msvc";

/// A version for which conda-forge has the standard libraries of both.
const CROSS: &str = "1.96.0";

/// Lints all targets for macOS, lints for Windows what the README tells its users to run, and checks the `rust-version`.
pub(super) fn check() -> Result<(), String> {
    let workspace = Workspace::read()?;
    let libraries: Vec<_> = workspace
        .published_libraries()
        .into_iter()
        .flat_map(|name| ["-p", name])
        .collect();
    let clippy = |target: &str, packages: &[&str]| {
        let mut command = toolchain(&workspace, CROSS, &[MACOS, WINDOWS])?;
        // There is no C compiler for the target. Clippy needs none of the code that `ring`, SQLite and libFuzzer would build with it.
        command.envs(["CC", "CXX", "AR"].map(|tool| (format!("{tool}_{target}"), "true")));
        command
            .args(["clippy", "--locked", "--keep-going", "--target", target])
            .args(packages);
        execute(command.args(["--", "-D", "warnings"]))
    };
    clippy(MACOS, &["--workspace", "--all-targets", "--all-features"])?;
    clippy(WINDOWS, &[&libraries[..], &["-p", "redlock-demo"]].concat())?;
    clippy(WINDOWS, &["-p", "redlock-core", "--all-targets"])?;

    let mut oldest = toolchain(
        &workspace,
        concat!(env!("CARGO_PKG_RUST_VERSION"), ".0"),
        &[],
    )?;
    execute(oldest.args([
        "check",
        "--locked",
        "--workspace",
        "--exclude=redlock-bench",
        "--all-targets",
        "--features=redlock-cli/etcd,redlock-cli/tls",
    ]))
}

/// Returns the cargo of a toolchain that has these targets. Fetches it if it is missing.
fn toolchain(workspace: &Workspace, version: &str, targets: &[&str]) -> Result<Command, String> {
    let libraries: Vec<_> = targets
        .iter()
        .map(|target| format!("rust-std-{target}"))
        .collect();
    let programs = conda_environment("rust", &libraries, version)?.join("bin");
    let mut path = programs.clone().into_os_string();
    path.push(":");
    path.push(env::var_os("PATH").unwrap_or_default());
    let mut command = Command::new(programs.join("cargo"));
    command.current_dir(workspace_root()).env("PATH", path);
    command.env(
        "CARGO_TARGET_DIR",
        workspace.target_directory().join("platforms").join(version),
    );
    // `cargo xtask` has set these to its own toolchain.
    command.env_remove("CARGO").env_remove("LD_LIBRARY_PATH");
    Ok(command)
}
