//! Checks which dependencies the crates have.

use std::process::Command;

use crate::cargo::{cargo, execute, output, workspace_root};
use crate::servers::conda_install;

/// The packages that the core may use. With so few, it runs anywhere: `thiserror` for errors (with the crates of its
/// macro, which run at build time only), and the traits of `rand`, through which it gets a generator.
const CORE_MAY_USE: [&str; 9] = [
    "redlock-core",
    "rand",
    "rand_core",
    "thiserror",
    "thiserror-impl",
    "proc-macro2",
    "quote",
    "syn",
    "unicode-ident",
];

/// Checks the rules. The error has the lines of `cargo tree` that break one.
pub(crate) fn check() -> Result<(), String> {
    let tree = tree("redlock-core", &["--edges=normal"])?;
    fail_on(
        "redlock-core must not depend on",
        not_allowed(&tree, &CORE_MAY_USE),
    )?;

    // The `redis` crate compiles `aio` only with a feature that chooses a runtime, and the driver must not choose one.
    // Features that only tests turn on do not reach dependent crates.
    let tree = self::tree("redlock-driver", &[NO_DEV])?;
    let aio = with_feature(&tree, "redis", "aio");
    fail_on(
        "redlock-driver must leave the choice of a runtime to the adapters",
        aio,
    )?;

    // The `redis` crate uses tokio's channels on every runtime, but tokio's runtime must not be compiled.
    for adapter in ["redlock-async-std", "redlock-smol"] {
        let tree = self::tree(adapter, &[NO_DEV])?;
        fail_on(
            &format!("{adapter} must not bring a tokio runtime"),
            with_feature(&tree, "tokio", "rt"),
        )?;
    }
    Ok(())
}

/// `cargo xtask deny`: checks advisories, bans, licences and sources. Fetches cargo-deny if it is not installed.
pub(crate) fn deny(options: &[String]) -> Result<(), String> {
    let mut command = if output(&mut cargo(&["deny", "--version"])).is_ok() {
        cargo(&["deny"])
    } else {
        let advice =
            |reason| format!("{reason}\nOr install it with: cargo install --locked cargo-deny");
        Command::new(conda_install("cargo-deny", "0.19.0").map_err(advice)?)
    };

    // cargo-deny accepts `--offline` only before its subcommand.
    let (global_options, check_options): (Vec<_>, Vec<_>) =
        options.iter().partition(|option| *option == "--offline");
    command.current_dir(workspace_root());
    command
        .args(["--workspace", "--locked"])
        .args(global_options);
    command.arg("check").args(check_options);
    execute(&mut command)
}

const NO_DEV: &str = "--edges=no-dev";

/// Returns a line for each dependency: `name version (source) [features]`.
fn tree(package: &str, options: &[&str]) -> Result<String, String> {
    let format = ["--prefix", "none", "--format", "{p} [{f}]"];
    output(
        cargo(&["tree", "--locked", "-p", package])
            .args(options)
            .args(format),
    )
}

fn fail_on(rule: &str, lines: Vec<&str>) -> Result<(), String> {
    if lines.is_empty() {
        Ok(())
    } else {
        Err(format!("{rule}:\n  {}", lines.join("\n  ")))
    }
}

/// Returns the lines of the packages that are not `allowed`.
fn not_allowed<'a>(tree: &'a str, allowed: &[&str]) -> Vec<&'a str> {
    let name = |line: &'a str| line.split(' ').next().unwrap_or_default();
    tree.lines()
        .filter(|line| !line.is_empty() && !allowed.contains(&name(line)))
        .collect()
}

/// Returns the lines of a package that has the feature.
fn with_feature<'a>(tree: &'a str, package: &str, feature: &str) -> Vec<&'a str> {
    let has_feature = |line: &&str| {
        let features = line
            .rsplit_once('[')
            .and_then(|(_, rest)| rest.split_once(']'));
        features.is_some_and(|(features, _)| features.split(',').any(|name| name == feature))
    };
    tree.lines()
        .filter(|line| line.starts_with(&format!("{package} v")))
        .filter(has_feature)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packages_that_are_not_allowed_are_found() {
        let tree = "redlock-core v0.1.0 (/a) []\nrand v0.10.4 []\nrand_core v0.10.1 []\nlibc v0.2.1 [std]\n";
        assert_eq!(not_allowed(tree, &CORE_MAY_USE), ["libc v0.2.1 [std]"]);
        assert_eq!(
            not_allowed("redlock-core v0.1.0 (/a) []\n\n", &CORE_MAY_USE),
            [""; 0]
        );
    }

    #[test]
    fn feature_must_match_its_whole_name() {
        let line = "redis v1.8.1 [aio,bytes,script]";
        let with_aio = |tree| with_feature(tree, "redis", "aio").len();
        let tree = format!("redlock-driver v0.1.0 (/a) [aio]\n{line}\n");
        assert_eq!(with_feature(&tree, "redis", "aio"), [line]);
        assert_eq!(
            with_aio("redis v1.8.1 [cache-aio,script]\nredis v1.8.1 [] (*)"),
            0
        );
        assert_eq!(with_aio("redis v1.8.1 [script,aio] (*)"), 1);
    }

    #[test]
    fn error_has_the_lines() {
        assert_eq!(fail_on("rule", vec![]), Ok(()));
        assert_eq!(
            fail_on("rule", vec!["a", "b"]),
            Err("rule:\n  a\n  b".to_owned())
        );
    }
}
