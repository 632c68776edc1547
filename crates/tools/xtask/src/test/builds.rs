//! The sets of packages that are built together.
//!
//! Cargo builds a dependency once for each set of features that packages ask for, and with it all that depends on it.
//! So packages are linted and tested in as few sets as possible.

use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;

use super::environment::TestEnvironment;
use super::side_by_side::{Job, Kind};
use crate::cargo::{cargo, execute, output_alone, show, workspace_root};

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

/// Builds all tests and examples, and returns the tests.
pub(super) fn all_test_programs() -> Result<Vec<TestProgram>, String> {
    let programs: Result<Vec<_>, _> = BUILDS.into_iter().map(|build| build.test_programs(&[])).collect();
    Ok(programs?.concat())
}

impl Build {
    /// Runs clippy on all code, with tests and examples, and denies warnings.
    pub(super) fn lint(self) -> Result<(), String> {
        execute(cargo(&["clippy", "--locked", "--all-targets"]).args(self.0).args(["--", "-D", "warnings"]))
    }

    /// Builds the documentation, also of private items, and denies broken links.
    pub(super) fn document(self) -> Job {
        let mut command = cargo(&["doc", "--locked", "--no-deps", "--document-private-items"]);
        // With the examples, dependencies have the same features as for the lints, and are not built again.
        command.args(["--lib", "--bins", "--examples"]).args(self.0);
        command.env("RUSTDOCFLAGS", "-D warnings");
        Job::build(&command)
    }

    /// Builds and returns the tests. If `targets` is empty, builds the examples too.
    pub(super) fn test_programs(self, targets: &[&str]) -> Result<Vec<TestProgram>, String> {
        let mut command = cargo(&["test", "--locked", "--no-run"]);
        command.args(self.0).args(targets);
        println!("$ {}", show(&command));
        // With this format, errors of the compiler are still printed as text.
        let messages = output_alone(command.arg("--message-format=json-render-diagnostics"))?;
        messages.lines().filter_map(|line| TestProgram::parse(line).transpose()).collect()
    }

    /// Runs the examples in the documentation.
    pub(super) fn doc_tests(self, environment: &TestEnvironment) -> Job {
        let mut command = cargo(&["test", "--locked", "--doc"]);
        command.args(self.0);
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
    use super::*;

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
