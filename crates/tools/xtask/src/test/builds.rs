//! The sets of packages that are built together.
//!
//! Cargo builds a dependency once for each set of features that packages ask for, and with it all that depends on it.
//! So packages are linted and tested in as few sets as possible.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;

use super::environment::TestEnvironment;
use super::side_by_side::{Job, Kind};
use crate::cargo::{cargo, execute, output_alone, show, workspace_root};

/// Packages that are built together, as arguments for cargo.
#[derive(Clone, Copy, Debug)]
pub(super) struct Build(&'static [&'static str]);

/// The packages of `cargo xtask test`, without TLS and etcd.
const PRODUCT: Build = Build(&[
    "--package=redlock-async-std",
    "--package=redlock-blocking",
    "--package=redlock-claims",
    "--package=redlock-conformance",
    "--package=redlock-core",
    "--package=redlock-driver",
    "--package=redlock-released-tests",
    "--package=redlock-simulation",
    "--package=redlock-smol",
    "--package=redlock-tokio",
    "--package=redlock-cli",
]);

/// All other packages except the bench, and the program with its features. New packages belong to it. They turn on what
/// [`PRODUCT`] is tested without: TLS, and the tokio runtime of async-std.
const OTHERS: Build = Build(&[
    "--workspace",
    "--exclude=redlock-async-std",
    "--exclude=redlock-blocking",
    "--exclude=redlock-claims",
    "--exclude=redlock-conformance",
    "--exclude=redlock-core",
    "--exclude=redlock-driver",
    "--exclude=redlock-released-tests",
    "--exclude=redlock-simulation",
    "--exclude=redlock-smol",
    "--exclude=redlock-tokio",
    "--exclude=redlock-bench",
    "--features=redlock-cli/etcd,redlock-cli/tls",
]);

/// Returns whether a file belongs to a package of [`PRODUCT`] that is not in [`OTHERS`].
fn is_only_in_product(source: &str) -> bool {
    let is_in = |folders: &[&str]| folders.iter().any(|folder| source.starts_with(folder));
    is_in(&["crates/redlock-", "tests/released/", "tests/simulation/"])
        && !is_in(&[PROGRAM, "crates/redlock-etcd/"])
}

/// The folder of the only package that is in both sets.
const PROGRAM: &str = "crates/redlock-cli/";

/// The packages that change most often. They have few dependencies, so this is the fastest build.
pub(super) const CENTRAL: Build = Build(&[
    "-p",
    "redlock-core",
    "-p",
    "redlock-driver",
    "-p",
    "redlock-tokio",
]);

/// The simulation of the library.
pub(super) const SIMULATION: Build = Build(&["-p", "redlock-simulation"]);

/// The packages with the drills and the tests of contention.
pub(super) const UNDER_LOAD: Build = Build(&["-p", "redlock-drills", "-p", "redlock-tokio"]);

/// All packages except the bench, which needs the libraries that it compares redlock with.
pub(super) const BUILDS: [Build; 2] = [PRODUCT, OTHERS];

/// Builds the tests of these files of the product, without lints.
pub(super) fn product_test_programs(sources: &[&str]) -> Result<Vec<TestProgram>, String> {
    let targets: BTreeSet<_> = sources.iter().copied().map(target_option).collect();
    PRODUCT.test_programs(&targets.iter().map(String::as_str).collect::<Vec<_>>())
}

/// Builds and lints all targets, checks their documentation, and returns the tests. Those of the program have its features.
pub(super) fn all_test_programs() -> Result<Vec<TestProgram>, String> {
    let build = |build: Build| test_programs(with_lints(&mut cargo(&BUILD_ALL)).args(build.0));
    let mut programs = build(PRODUCT)?;
    programs.retain(|program| !program.source.starts_with(PROGRAM));
    programs.extend(build(OTHERS)?);
    Ok(programs)
}

/// Builds the tests of these files as [`all_test_programs`] does, so that either reuses the work of the other. The result
/// may have further programs, whose targets have the same names.
pub(super) fn some_test_programs(sources: &[&str]) -> Result<Vec<TestProgram>, String> {
    let (product, others): (Vec<&str>, Vec<&str>) = sources
        .iter()
        .partition(|source| is_only_in_product(source));
    let mut programs = Vec::new();
    for (build, sources) in [(PRODUCT, product), (OTHERS, others)] {
        let targets: BTreeSet<_> = sources.into_iter().map(target_option).collect();
        if !targets.is_empty() {
            let mut command = cargo(&["test", "--locked", "--no-run"]);
            programs.extend(test_programs(
                with_lints(&mut command).args(build.0).args(targets),
            )?);
        }
    }
    Ok(programs)
}

/// Builds and lints the bench, checks its documentation, and runs its tests.
pub(super) fn test_bench() -> Result<(), String> {
    execute(with_lints(&mut cargo(&[
        "build",
        "--locked",
        "--profile=test",
        "-p",
        "redlock-bench",
    ])))?;
    execute(with_lints(&mut cargo(&[
        "test",
        "--locked",
        "-p",
        "redlock-bench",
    ])))
}

/// Lints a published crate as its users build it: without the features that tests or other crates turn on.
pub(super) fn lint_alone(package: &[&str]) -> Command {
    cargo(
        &[
            &["clippy", "--locked", "--quiet"],
            package,
            &["--", "-D", "warnings"],
        ]
        .concat(),
    )
}

/// Returns the option of cargo that selects the tests of this file.
fn target_option(source: &str) -> String {
    match source
        .trim_end_matches(".rs")
        .trim_end_matches("/main")
        .rsplit('/')
        .next()
        .unwrap_or_default()
    {
        "lib" => "--lib".to_owned(),
        "src" => "--bin=redlock".to_owned(),
        name => format!("--test={name}"),
    }
}

/// Unlike `cargo test --no-run`, this also builds the libraries and programs that no test uses.
const BUILD_ALL: [&str; 7] = [
    "build",
    "--locked",
    "--profile=test",
    "--lib",
    "--bins",
    "--tests",
    "--examples",
];

/// Makes cargo compile the crates of the workspace with `lint.sh`.
fn with_lints(command: &mut Command) -> &mut Command {
    command.env(
        "RUSTC_WORKSPACE_WRAPPER",
        workspace_root().join("crates/tools/xtask/lint.sh"),
    )
}

/// Runs a build, and returns the tests that it has built.
fn test_programs(command: &mut Command) -> Result<Vec<TestProgram>, String> {
    println!("$ {}", show(command));
    // With this format, errors of the compiler are still printed as text.
    let messages = output_alone(command.arg("--message-format=json-render-diagnostics"))?;
    messages
        .lines()
        .filter_map(|line| TestProgram::parse(line).transpose())
        .collect()
}

impl Build {
    /// Builds and returns these tests, without lints.
    pub(super) fn test_programs(self, targets: &[&str]) -> Result<Vec<TestProgram>, String> {
        test_programs(
            cargo(&["test", "--locked", "--no-run"])
                .args(self.0)
                .args(targets),
        )
    }

    /// Builds the tests of these files with optimization, and without lints.
    pub(super) fn optimized_test_programs(
        self,
        sources: &[&str],
    ) -> Result<Vec<TestProgram>, String> {
        let targets: BTreeSet<_> = sources.iter().copied().map(target_option).collect();
        test_programs(
            cargo(&["test", "--locked", "--no-run", "--profile=optimized-test"])
                .args(self.0)
                .args(targets),
        )
    }

    /// Runs the examples in the documentation.
    pub(super) fn doc_tests(self, environment: &TestEnvironment) -> Job {
        let mut command = cargo(&["test", "--locked", "--doc"]);
        // Without the lints, cargo would build the libraries again.
        with_lints(&mut command).args(self.0);
        environment.set_variables(&mut command);
        // Examples run in real time, so they must not have the low priority of a build.
        Job {
            name: show(&command),
            command,
            kind: Kind::Tests,
        }
    }
}

/// A program with the tests of one file and its modules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TestProgram {
    /// The path of the file, from the root of the workspace on.
    source: String,
    program: PathBuf,
    /// The directory of its package, in which cargo runs it.
    package: PathBuf,
}

impl TestProgram {
    /// Finds the program with the tests of this file.
    pub(super) fn find<'a>(programs: &'a [Self], source: &str) -> Result<&'a Self, String> {
        programs
            .iter()
            .find(|test| test.source == source)
            .ok_or_else(|| format!("no tests in {source}"))
    }

    /// Parses a message of cargo. Returns `None` if it is not about a test program.
    fn parse(message: &str) -> Result<Option<Self>, String> {
        let message: Value =
            serde_json::from_str(message).map_err(|error| format!("{error}: {message}"))?;
        if message["profile"]["test"] != true {
            return Ok(None);
        }
        let path = |value: &Value| value.as_str().map(PathBuf::from);
        let test = || {
            let source = path(&message["target"]["src_path"])?;
            let source = source
                .strip_prefix(workspace_root())
                .unwrap_or(&source)
                .display()
                .to_string();
            let package = path(&message["manifest_path"])?.parent()?.to_owned();
            Some(Self {
                source,
                program: path(&message["executable"])?,
                package,
            })
        };
        Ok(test())
    }

    /// Returns the command that runs the program as cargo does.
    pub(super) fn job(&self, environment: &TestEnvironment) -> Job {
        let mut command = Command::new(&self.program);
        command
            .current_dir(&self.package)
            .env("CARGO_MANIFEST_DIR", &self.package);
        environment.set_variables(&mut command);
        Job {
            name: self.source.clone(),
            command,
            kind: Kind::Tests,
        }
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
            let manifest =
                "[package]\nname = 'a'\nedition = '2024'\n[lib]\npath = 'a.rs'\n[workspace]";
            fs::write(folder.join("Cargo.toml"), manifest).unwrap();
            fs::write(folder.join("a.rs"), source).unwrap();
            let mut command = cargo(&["build", "--lib", "--tests", "--target-dir=target"]);
            output(with_lints(&mut command).current_dir(folder))
        };
        build("pub fn a() {}").unwrap();
        for (source, lint) in [
            ("fn a() {}", "dead_code"),
            ("#[test] fn a() { return; }", "needless_return"),
            (
                "pub fn a() { b() }\n/// [`c`]\nfn b() {}",
                "broken_intra_doc_links",
            ),
        ] {
            let error = build(source).unwrap_err();
            assert!(error.contains(lint), "{error}");
        }
    }

    #[test]
    fn each_package_is_in_a_set() {
        let excluded = OTHERS
            .0
            .iter()
            .filter_map(|option| option.strip_prefix("--exclude="));
        let missing =
            excluded.filter(|name| !PRODUCT.0.contains(&format!("--package={name}").as_str()));
        assert!(missing.eq(["redlock-bench"]));
    }

    #[test]
    fn targets_are_named_after_their_files() {
        let sources = ["a/src/lib.rs", "a/tests/clock.rs", "a/tests/queue/main.rs"];
        assert_eq!(
            sources.map(target_option),
            ["--lib", "--test=clock", "--test=queue"]
        );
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
        assert_eq!(
            TestProgram::parse(&message(true, "\"/target/differential-1\"")),
            Ok(Some(differential))
        );
        assert_eq!(
            TestProgram::parse(&message(false, "\"/target/example\"")),
            Ok(None)
        );
        assert_eq!(TestProgram::parse(&message(true, "null")), Ok(None));
        assert_eq!(
            TestProgram::parse(r#"{"reason":"build-finished","success":true}"#),
            Ok(None)
        );
        assert!(TestProgram::parse("no message").is_err());
    }
}
