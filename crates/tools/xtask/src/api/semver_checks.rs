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
            // Its own release profile makes the program little faster, and the build much longer.
            let quick = [("LTO", "off"), ("CODEGEN_UNITS", "16"), ("OPT_LEVEL", "1")];
            let quick = quick.map(|(name, value)| (format!("CARGO_PROFILE_RELEASE_{name}"), value));
            execute(cargo(&install).arg(folder).envs(quick))
        })?;
    Ok(folder.join("bin/cargo-semver-checks"))
}
