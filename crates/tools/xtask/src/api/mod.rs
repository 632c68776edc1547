//! `cargo xtask api`: checks that programs written against the released API still compile.

pub(crate) mod released;
mod semver_checks;

use std::process::Command;

use crate::cargo::{Workspace, execute, workspace_root};

/// Compares the public API of each released library with the current one.
pub(crate) fn run() -> Result<(), String> {
    let released = released::checkout()?;
    let program = semver_checks::provide()?;
    let workspace = Workspace::at(&released)?;
    let mut breaks = Vec::new();
    for library in workspace.published_libraries() {
        // An item that was public without a feature must not need one.
        for features in ["--only-explicit-features", "--all-features"] {
            let mut command = Command::new(&program);
            command.args(["semver-checks", "--package", library, features]).current_dir(workspace_root());
            // Checked as a minor release, because the version number may be unchanged, or allow breaking changes.
            command.args(["--release-type", "minor", "--baseline-root"]).arg(&released);
            if let Err(reason) = execute(&mut command) {
                breaks.push(reason);
            }
        }
    }
    if breaks.is_empty() {
        return Ok(());
    }
    Err(format!(
        "programs that were written against the released API may not compile, see above:\n  {}\n\
         Keep what they use, as a deprecated alias if it has another name now.",
        breaks.join("\n  ")
    ))
}
