//! `cargo xtask upgrade`: lets clients of the released state and current ones share leases, tickets
//! and a queue.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::released;
use crate::cargo::{cargo, execute, workspace_root};

/// The option of cargo that selects the package of these tests.
pub(super) const PACKAGE: &str = "--package=redlock-released-tests";

/// The programs in `tests/released`, with the variables that give the tests their released builds.
const CLIENTS: [(&str, &str); 3] = [
    ("contender", "REDLOCK_RELEASED_CONTENDER"),
    ("tickets", "REDLOCK_RELEASED_TICKETS"),
    ("worker", "REDLOCK_RELEASED_WORKER"),
];

const MANIFEST: &str = r#"[package]
name = "clients"
edition.workspace = true

# Without this table, cargo warns that the lints of the workspace are not inherited.
[lints]

[dependencies]
redlock-claims.workspace = true
redlock-tokio.workspace = true
tokio = { workspace = true, features = ["macros", "rt-multi-thread", "time"] }
"#;

/// Builds the released clients, and returns the command that tests them beside the current ones.
pub(super) fn tests() -> Result<Command, String> {
    let programs = build_clients(&released::checkout()?)?;

    let mut tests = cargo(&["test", "--locked", PACKAGE]);
    tests.args(["--test=upgrade", "--", "--ignored"]);
    for (name, variable) in CLIENTS {
        tests.env(variable, programs.join(name));
    }
    Ok(tests)
}

/// Builds the clients as another package of the released workspace, and returns their folder.
fn build_clients(checkout: &Path) -> Result<PathBuf, String> {
    // The list of members has a pattern that matches this folder.
    let package = checkout.join("crates/redlock-clients");
    let failed = |error| format!("{}: {error}", package.display());

    fs::create_dir_all(package.join("src/bin")).map_err(failed)?;
    fs::write(package.join("Cargo.toml"), MANIFEST).map_err(failed)?;
    for (name, _) in CLIENTS {
        let source = workspace_root().join(format!("tests/released/{name}.rs"));
        fs::copy(source, package.join(format!("src/bin/{name}.rs"))).map_err(failed)?;
    }

    let mut build = cargo(&["build", "--package=clients", "--target-dir=target"]);
    execute(build.current_dir(checkout))?;
    Ok(checkout.join("target/debug"))
}
