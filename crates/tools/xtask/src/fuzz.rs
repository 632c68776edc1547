//! `cargo xtask fuzz`: builds the fuzz targets with libFuzzer and runs them.
//!
//! This needs only a stable toolchain and a C++ compiler for libFuzzer. The compiler gets the flags for coverage that
//! cargo-fuzz would pass.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::{env, fs, io};

use crate::cargo::{Workspace, cargo, execute, output, show, workspace_root};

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
    if !has_compiler() {
        return Err(
            "no C++ compiler to build libFuzzer with; install g++ or clang, or name one in CXX"
                .to_owned(),
        );
    }
    execute(&mut build(&targets)?)?;
    targets
        .iter()
        .try_for_each(|target| fuzz(target, options.seconds))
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

fn build(targets: &[String]) -> Result<Command, String> {
    let mut command = cargo(&["build", "--locked", "--package", "redlock-fuzz"]);
    command.args(PROFILE.iter().flat_map(|setting| ["--config", setting]));
    // With a target triple, cargo does not pass the flags to build scripts and macros.
    command
        .args(["--features", "libfuzzer", "--target", &host()?])
        .env("RUSTFLAGS", COVERAGE);
    command.args(targets.iter().flat_map(|target| ["--bin", target]));
    Ok(command)
}

/// Runs a target that is built. It starts with the committed corpus and the inputs that earlier runs found.
fn fuzz(target: &str, seconds: u32) -> Result<(), String> {
    let target_directory = Workspace::read()?.target_directory();
    let [found, artifacts] =
        ["corpus", "artifacts"].map(|kind| target_directory.join("fuzz").join(kind).join(target));
    for folder in [&found, &artifacts] {
        fs::create_dir_all(folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    }
    let mut command = Command::new(target_directory.join(host()?).join("debug").join(target));
    command.current_dir(workspace_root());
    // An input that takes 10 s counts as a failure.
    command.args([
        "-verbosity=0",
        "-print_funcs=0",
        "-print_final_stats=1",
        "-timeout=10",
        "-max_len=512",
    ]);
    command.arg(format!("-max_total_time={seconds}"));
    command.arg(format!("-artifact_prefix={}/", artifacts.display()));
    command.arg(&found).arg(format!("fuzz/corpus/{target}"));
    run_target(&mut command).map_err(|error| {
        format!(
            "{error}\nThe input is in {}. Once its cause is removed, it belongs into fuzz/corpus/{target}, where \
             every test run replays it.",
            artifacts.display()
        )
    })
}

/// Runs a target and prints its output, without the dictionary that libFuzzer recommends.
fn run_target(command: &mut Command) -> Result<(), String> {
    let shown = show(command);
    println!("$ {shown}");
    let failed = |error: io::Error| format!("`{shown}` cannot be run: {error}");
    let mut child = command.stderr(Stdio::piped()).spawn().map_err(failed)?;
    let output = child.stderr.take().map(BufReader::new);
    let lines = output
        .into_iter()
        .flat_map(|output| output.split(b'\n'))
        .map_while(Result::ok);
    let lines = lines.map(|line| String::from_utf8_lossy(&line).into_owned());
    without_dictionary(lines, |line| println!("{line}"));
    match child.wait().map_err(failed)? {
        status if status.success() => Ok(()),
        status => Err(format!("`{shown}`: {status}")),
    }
}

fn without_dictionary(lines: impl Iterator<Item = String>, mut pass_on: impl FnMut(&str)) {
    let mut in_dictionary = false;
    for line in lines {
        in_dictionary |= line.starts_with("###### Recommended dictionary");
        if !in_dictionary {
            pass_on(&line);
        }
        in_dictionary &= !line.starts_with("###### End of recommended dictionary");
    }
}

/// Returns the target triple of this machine.
fn host() -> Result<String, String> {
    let version = output(&mut cargo(&["-vV"]))?;
    let host = version.lines().find_map(|line| line.strip_prefix("host: "));
    host.map(str::to_owned)
        .ok_or_else(|| format!("no host in the output of `cargo -vV`:\n{version}"))
}

fn has_compiler() -> bool {
    let compiler = env::var_os("CXX").unwrap_or_else(|| "c++".into());
    let mut version = Command::new(compiler);
    version
        .arg("--version")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    version.status().is_ok_and(|status| status.success())
}

/// Changes to the `dev` profile. Targets run at 70 to 90 % of their speed in the release profile, and take half of the
/// time to build.
const PROFILE: [&str; 2] = ["profile.dev.opt-level=1", "profile.dev.incremental=false"];

/// Flags that count the edges taken, and report the operands of comparisons to the fuzzer.
const COVERAGE: &str = "-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
     -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
     -Cllvm-args=-sanitizer-coverage-trace-compares --cfg fuzzing";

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
    fn recommended_dictionary_is_not_printed() {
        let output = "seed\n###### Recommended dictionary. ######\n\"1\" # Uses: 2\n\
                    ###### End of recommended dictionary. ######\nstat";
        let mut shown = Vec::new();
        without_dictionary(output.lines().map(str::to_owned), |line| {
            shown.push(line.to_owned());
        });
        assert_eq!(shown, ["seed", "stat"]);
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
