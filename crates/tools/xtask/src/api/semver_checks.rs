//! Provides `cargo-semver-checks`, which compares two versions of a library.

use std::path::PathBuf;

use crate::cargo::{cargo, execute};
use crate::servers::Cache;

/// It reads the output of rustdoc, whose format changes. A newer toolchain may need a newer version.
const VERSION: &str = "0.51.0";

/// Returns the path of the program. Builds it if it is missing.
pub(super) fn provide() -> Result<PathBuf, String> {
    let folder =
        Cache::of_the_environment()?.folder(&format!("cargo-semver-checks-{VERSION}"), |folder| {
            println!(
                "cargo-semver-checks {VERSION} is built, which takes many minutes, but is done only once"
            );
            let install = ["install", "--locked", "cargo-semver-checks", "--version", VERSION, "--root"];
            // Optimization would cost more time in the build than it saves in the comparisons.
            execute(cargo(&install).arg(folder).arg("--debug").env("CARGO_PROFILE_DEV_DEBUG", "false"))
        })?;
    Ok(folder.join("bin/cargo-semver-checks"))
}
