//! `cargo xtask api`: checks that programs written against the released API still compile.

mod items;
pub(crate) mod listing;
pub(crate) mod released;
mod semver_checks;
mod text;

use std::process::Command;

use crate::cargo::{Workspace, execute, workspace_root};

/// Compares the public API of each library with its listing, and with the last released state.
pub(crate) fn run() -> Result<(), String> {
    listing::check()?;
    compare(&[NO_FEATURES, ALL_FEATURES])
}

/// The option that finds an item which was public without a feature, and needs one.
pub(crate) const NO_FEATURES: &str = "--only-explicit-features";
/// The option that compares the items behind features too.
pub(crate) const ALL_FEATURES: &str = "--all-features";

/// Compares each library with the last released state, once for each of these options.
pub(crate) fn compare(options: &[&str]) -> Result<(), String> {
    let released = released::checkout(released::commits()?.last().ok_or("no commit is released")?)?;
    let program = semver_checks::provide()?;
    let workspace = Workspace::at(&released)?;
    let builds = Workspace::read()?
        .target_directory()
        .join("semver-checks/build");
    let mut breaks = Vec::new();
    // The program takes an item that is exported from another crate for missing, and this library has no others.
    for library in workspace
        .published_libraries()
        .into_iter()
        .filter(|name| *name != "redlock-conformance")
    {
        for features in options {
            let mut command = Command::new(&program);
            command
                .args(["semver-checks", "--package", library, features])
                .current_dir(workspace_root());
            // Checked as a minor release, because the version number may be unchanged, or allow breaking changes.
            command
                .args(["--release-type", "minor", "--baseline-root"])
                .arg(&released);
            // Each library gets a target folder of its own. From cargo 1.91 on, this lets them share their dependencies.
            command.env("CARGO_BUILD_BUILD_DIR", &builds);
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
