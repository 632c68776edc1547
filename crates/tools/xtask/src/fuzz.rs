//! `cargo xtask fuzz`: runs each fuzz target with cargo-fuzz. This needs only a stable toolchain,
//! and a C++ compiler for libFuzzer.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cargo::{Workspace, cargo, execute, workspace_root};
use crate::servers::Cache;

const CARGO_FUZZ_VERSION: &str = "0.13.2";

/// The options of the command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Options {
    /// One target instead of all.
    target: Option<String>,
    /// How long each target runs.
    seconds: u32,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            target: None,
            seconds: 60,
        }
    }
}

impl Options {
    pub(crate) fn parse(words: &[&str]) -> Result<Self, String> {
        let mut options = Self::default();
        let mut words = words.iter();
        while let Some(word) = words.next() {
            let mut value = || words.next().ok_or_else(|| format!("{word} needs a value"));
            match *word {
                "--target" => options.target = Some((*value()?).to_owned()),
                "--seconds" => {
                    let number = value()?;
                    options.seconds = number
                        .parse()
                        .map_err(|_| format!("not a number of seconds: {number}"))?;
                }
                _ => return Err(format!("fuzz has no option {word}")),
            }
        }
        Ok(options)
    }
}

/// Runs the targets one after the other, until one fails.
pub(crate) fn run(options: &Options) -> Result<(), String> {
    let mut targets = targets()?;
    if let Some(chosen) = &options.target {
        if !targets.contains(chosen) {
            return Err(format!(
                "no such target: {chosen}; there are {}",
                targets.join(", ")
            ));
        }
        targets.retain(|target| target == chosen);
    }

    let program = provide_cargo_fuzz()?;
    targets
        .iter()
        .try_for_each(|target| fuzz(&program, target, options.seconds))
}

/// Returns the names of the targets, sorted.
fn targets() -> Result<Vec<String>, String> {
    let folder = workspace_root().join("fuzz/fuzz_targets");
    let files = fs::read_dir(&folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    let names = files.filter_map(|file| {
        let path = file.ok()?.path();
        path.extension()
            .is_some_and(|extension| extension == "rs")
            .then_some(())?;
        Some(path.file_stem()?.to_str()?.to_owned())
    });
    let mut names: Vec<String> = names.collect();
    names.sort();
    Ok(names)
}

/// Builds and runs a target. It starts with the committed corpus and the inputs that earlier runs
/// found.
fn fuzz(cargo_fuzz: &Path, target: &str, seconds: u32) -> Result<(), String> {
    let found = Workspace::read()?
        .target_directory()
        .join("fuzz/corpus")
        .join(target);
    fs::create_dir_all(&found).map_err(|error| format!("{}: {error}", found.display()))?;

    let mut command = Command::new(cargo_fuzz);
    command.current_dir(workspace_root());
    // Sanitizers need a nightly toolchain, and the crates have no unsafe code.
    command.args(["run", "--sanitizer=none", "--features=libfuzzer"]);
    // Targets run at 70 to 90 % of their speed in the release profile, and take half of the time to build.
    command.arg("--dev").env("CARGO_PROFILE_DEV_OPT_LEVEL", "1");
    command.env("CARGO_INCREMENTAL", "0");
    // New inputs go to the first folder.
    command
        .arg(target)
        .arg(found)
        .arg(format!("fuzz/corpus/{target}"));

    command.args([
        "--",
        "-verbosity=0",
        "-print_funcs=0",
        "-print_final_stats=1",
    ]);
    // An input that takes 10 s counts as a failure.
    command.args(["-timeout=10", "-max_len=512"]);
    command.arg(format!("-max_total_time={seconds}"));
    execute(&mut command)
}

/// Returns the path of cargo-fuzz. Builds it into the cache if it is missing there.
fn provide_cargo_fuzz() -> Result<PathBuf, String> {
    let package = format!("cargo-fuzz@{CARGO_FUZZ_VERSION}");
    let folder = Cache::of_the_environment()?.folder(&package, |folder| {
        let mut install = cargo(&["install", "--locked", "--debug", &package, "--root"]);
        execute(install.arg(folder))
    })?;
    Ok(folder.join("bin/cargo-fuzz"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_parsed() {
        assert_eq!(
            Options::parse(&[]),
            Ok(Options {
                target: None,
                seconds: 60
            })
        );
        let options = Options::parse(&["--seconds", "5", "--target", "reply_bytes"]);
        assert_eq!(
            options,
            Ok(Options {
                target: Some("reply_bytes".to_owned()),
                seconds: 5
            })
        );
        assert_eq!(
            Options::parse(&["--target"]),
            Err("--target needs a value".to_owned())
        );
        assert_eq!(
            Options::parse(&["--seconds", "-1"]),
            Err("not a number of seconds: -1".to_owned())
        );
        assert_eq!(
            Options::parse(&["--jobs"]),
            Err("fuzz has no option --jobs".to_owned())
        );
    }

    #[test]
    fn every_target_has_a_corpus() {
        let targets = targets().unwrap();
        assert!(targets.contains(&"reply_bytes".to_owned()), "{targets:?}");
        for target in targets {
            assert!(
                workspace_root().join("fuzz/corpus").join(&target).is_dir(),
                "{target}"
            );
        }
    }

    #[test]
    fn unknown_target_is_refused_with_the_known_ones() {
        let message = run(&Options {
            target: Some("nothing".to_owned()),
            seconds: 0,
        })
        .unwrap_err();
        assert!(
            message.starts_with("no such target: nothing; there are lease_events, parsers"),
            "{message}"
        );
    }
}
