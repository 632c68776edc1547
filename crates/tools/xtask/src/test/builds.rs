//! The sets of packages that are built together.
//!
//! Cargo builds a dependency once for each set of features that packages ask for, and with it all that depends on it.
//! So packages are linted and tested in as few sets as possible.

use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;

use super::environment::TestEnvironment;
use super::side_by_side::{Job, Kind};
use crate::cargo::{cargo, output_alone, show, workspace_root};

/// Packages that are built together, as arguments for cargo.
#[derive(Clone, Copy, Debug)]
pub(super) struct Build(&'static [&'static str]);

/// All packages except those in [`APART`]. New packages belong to it.
pub(super) const COMMON: Build = Build(&[
    "--workspace",
    "--exclude",
    "redlock-bench",
    "--exclude",
    "redlock-mixed-tests",
    "--exclude",
    "redlock-tls-tests",
    "--exclude",
    "redlock-cli",
]);

/// Packages that turn on features which the others are tested without: TLS, which the `redis` crate has for all
/// runtimes or for none, and the tokio runtime of async-std.
const APART: Build = Build(&[
    "-p",
    "redlock-bench",
    "-p",
    "redlock-mixed-tests",
    "-p",
    "redlock-tls-tests",
    "-p",
    "redlock-cli",
    "--features",
    "redlock-cli/etcd,redlock-cli/tls",
]);

/// The packages that change most often. They have few dependencies, so this is the fastest build.
pub(super) const CENTRAL: Build =
    Build(&["-p", "redlock-core", "-p", "redlock-driver", "-p", "redlock-tokio"]);

/// All packages.
pub(super) const BUILDS: [Build; 2] = [COMMON, APART];

/// Builds and lints all targets, checks their documentation, and returns the tests.
pub(super) fn all_test_programs() -> Result<Vec<TestProgram>, String> {
    let build = |build: Build| test_programs(with_lints(&mut cargo(&BUILD_ALL)).args(build.0));
    Ok(BUILDS.into_iter().map(build).collect::<Result<Vec<_>, _>>()?.concat())
}

/// Replaces the simulation of the library by an optimized build, which pays for the seeds of a long run.
pub(super) fn optimize_simulation(programs: &mut Vec<TestProgram>) -> Result<(), String> {
    let optimized = Build(&["-p", "redlock-simulation"]).test_programs(&["--profile=optimized-test"])?;
    programs.retain(|program| optimized.iter().all(|other| other.source != program.source));
    programs.extend(optimized);
    Ok(())
}

/// Unlike `cargo test --no-run`, this also builds the libraries and programs that no test uses.
const BUILD_ALL: [&str; 7] =
    ["build", "--locked", "--profile=test", "--lib", "--bins", "--tests", "--examples"];

/// Makes cargo compile the crates of the workspace with `lint.sh`.
fn with_lints(command: &mut Command) -> &mut Command {
    command.env("RUSTC_WORKSPACE_WRAPPER", workspace_root().join("crates/tools/xtask/lint.sh"))
}

/// Runs a build, and returns the tests that it has built.
fn test_programs(command: &mut Command) -> Result<Vec<TestProgram>, String> {
    println!("$ {}", show(command));
    // With this format, errors of the compiler are still printed as text.
    let messages = output_alone(command.arg("--message-format=json-render-diagnostics"))?;
    messages.lines().filter_map(|line| TestProgram::parse(line).transpose()).collect()
}

impl Build {
    /// Builds and returns these tests, without lints.
    pub(super) fn test_programs(self, targets: &[&str]) -> Result<Vec<TestProgram>, String> {
        test_programs(cargo(&["test", "--locked", "--no-run"]).args(self.0).args(targets))
    }

    /// Runs the examples in the documentation.
    pub(super) fn doc_tests(self, environment: &TestEnvironment) -> Job {
        let mut command = cargo(&["test", "--locked", "--doc"]);
        // Without the lints, cargo would build the libraries again.
        with_lints(&mut command).args(self.0);
        environment.set_variables(&mut command);
        // Examples run in real time, so they must not have the low priority of a build.
        Job { name: show(&command), command, kind: Kind::Tests }
    }
}

/// A program with the tests of one file and its modules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TestProgram {
    /// The path of the file, from the root of the workspace on.
    pub(super) source: String,
    program: PathBuf,
    /// The directory of its package, in which cargo runs it.
    package: PathBuf,
}

impl TestProgram {
    /// Parses a message of cargo. Returns `None` if it is not about a test program.
    fn parse(message: &str) -> Result<Option<Self>, String> {
        let message: Value = serde_json::from_str(message).map_err(|error| format!("{error}: {message}"))?;
        if message["profile"]["test"] != true {
            return Ok(None);
        }
        let path = |value: &Value| value.as_str().map(PathBuf::from);
        let test = || {
            let source = path(&message["target"]["src_path"])?;
            let source = source.strip_prefix(workspace_root()).unwrap_or(&source).display().to_string();
            let package = path(&message["manifest_path"])?.parent()?.to_owned();
            Some(Self { source, program: path(&message["executable"])?, package })
        };
        Ok(test())
    }

    /// Returns the command that runs the program as cargo does.
    pub(super) fn job(&self, environment: &TestEnvironment) -> Job {
        let mut command = Command::new(&self.program);
        command.current_dir(&self.package).env("CARGO_MANIFEST_DIR", &self.package);
        environment.set_variables(&mut command);
        // The ignored tests of the model are its slow ones. Those of other packages are helpers that tests start.
        if environment.is_long() && self.source.starts_with("tests/model/") {
            command.arg("--include-ignored");
        }
        Job { name: self.source.clone(), command, kind: Kind::Tests }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::cargo::output;
    use crate::cleanup::temporary_folder;

    #[test]
    fn build_fails_on_warnings_of_rustc_clippy_and_rustdoc() {
        let build = |source: &str| {
            let folder = temporary_folder().unwrap();
            let manifest = "[package]\nname = 'a'\nedition = '2024'\n[lib]\npath = 'a.rs'\n[workspace]";
            fs::write(folder.join("Cargo.toml"), manifest).unwrap();
            fs::write(folder.join("a.rs"), source).unwrap();
            let mut command = cargo(&["build", "--lib", "--tests", "--target-dir=target"]);
            output(with_lints(&mut command).current_dir(folder))
        };
        build("pub fn a() {}").unwrap();
        for (source, lint) in [
            ("fn a() {}", "dead_code"),
            ("#[test] fn a() { return; }", "needless_return"),
            ("pub fn a() { b() }\n/// [`c`]\nfn b() {}", "broken_intra_doc_links"),
        ] {
            let error = build(source).unwrap_err();
            assert!(error.contains(lint), "{error}");
        }
    }

    #[test]
    fn only_a_long_run_includes_ignored_tests_and_only_those_of_the_model() {
        let includes_ignored = |source: &str, long| {
            let program = TestProgram { source: source.to_owned(), program: "a".into(), package: "b".into() };
            let job = program.job(&TestEnvironment::new(None, long).unwrap());
            job.command.get_args().eq(["--include-ignored"])
        };
        let model = "tests/model/tests/quorum.rs";
        assert!(workspace_root().join(model).exists());
        assert!(includes_ignored(model, true));
        assert!(!includes_ignored(model, false));
        assert!(!includes_ignored("crates/redlock-tokio/tests/transfers.rs", true));
    }

    #[test]
    fn only_messages_about_tests_are_parsed() {
        let root = workspace_root();
        let message = |test: bool, executable: &str| {
            format!(
                r#"{{"reason":"compiler-artifact","manifest_path":"{0}/tests/Cargo.toml","target":{{"src_path":
                "{0}/tests/tests/differential.rs"}},"profile":{{"test":{test}}},"executable":{executable}}}"#,
                root.display()
            )
        };
        let differential = TestProgram {
            source: "tests/tests/differential.rs".to_owned(),
            program: "/target/differential-1".into(),
            package: root.join("tests"),
        };
        assert_eq!(TestProgram::parse(&message(true, "\"/target/differential-1\"")), Ok(Some(differential)));
        assert_eq!(TestProgram::parse(&message(false, "\"/target/example\"")), Ok(None));
        assert_eq!(TestProgram::parse(&message(true, "null")), Ok(None));
        assert_eq!(TestProgram::parse(r#"{"reason":"build-finished","success":true}"#), Ok(None));
        assert!(TestProgram::parse("no message").is_err());
    }
}
