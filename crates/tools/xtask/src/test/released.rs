//! Extracts examples and tests of the released states from git, and runs them with the current
//! crates. This is a part of `cargo xtask check`, which `cargo xtask released` runs alone.

use std::path::Path;
use std::{fs, io};

use super::builds::{TestProgram, some_test_programs};
use super::environment::TestEnvironment;
use super::ordinary::last_lines;
use super::quiet;
use super::side_by_side::{self, Job};
use crate::api::released;
use crate::cargo::workspace_root;
use crate::servers::{self, Cache};

/// The line in the summary of `check` if git lacks a released state.
pub(super) const NOT_RUN: &str =
    "the released programs (they need git's history: use a clone, or `git fetch --unshallow`)";

/// The folder of the extracted states. The tests name it, so it cannot follow `CARGO_TARGET_DIR`.
const SOURCES: &str = "target/released-sources";

/// The test programs that need the extracted states.
const TESTS: [&str; 6] = [
    "tests/mixed/tests/released/main.rs",
    "crates/redlock-cli/tests/released_cli.rs",
    "tests/released/tests/libraries.rs",
    "tests/released/tests/examples.rs",
    "tests/released/tests/paused.rs",
    "tests/released/tests/released_threads.rs",
];

/// The program with the released examples, which one of [`TESTS`] starts.
const EXAMPLES: &str = "tests/released/tests/example_programs.rs";

/// The released files that cannot be modules, and are used with `include!`.
const INCLUDED: [&str; 6] = [
    "82bc3c5/crates/redlock-core/examples/blocking.rs",
    "82bc3c5/crates/redlock-tokio/examples/cron.rs",
    "82bc3c5/crates/redlock-tokio/examples/guarded_write.rs",
    "82bc3c5/crates/redlock-driver/examples/own_runtime.rs",
    "82bc3c5/crates/redlock-tokio/examples/quickstart.rs",
    "2bf268d/crates/redlock-blocking/tests/threads.rs",
];

/// The released pages whose programs are tested.
const PAGES: [&str; 3] = [
    "127be6e/docs/guide/leader.md",
    "127be6e/docs/guide/queue-worker.md",
    "127be6e/docs/guide/testing.md",
];

/// A released test with a race of its own. `tests/released/README.md` names the test that takes its place.
const REPLACED: &str = "released_guide::queue_worker::work_that_hangs_in_a_thread_is_tried_again_and_does_not_prevent_a_stop";

/// Builds and runs the released programs. Fails without the history.
pub(crate) fn run() -> Result<(), String> {
    require_history()?;
    servers::provide_etcd()?;
    let environment = TestEnvironment::new(servers::provide()?.program, false)?;

    let mut jobs = jobs(&environment)?;
    quiet::set_apart(&mut jobs)?;
    let count = side_by_side::run(jobs, &environment)?;

    print!("{}", last_lines(&environment.finish()?));
    println!("{count}");
    Ok(())
}

/// Checks that git has all released states. An archive or a shallow clone lacks them.
pub(super) fn require_history() -> Result<(), String> {
    for commit in released::commits()? {
        released::require_history(&commit)?;
    }
    Ok(())
}

/// Extracts and builds the released programs, and returns the jobs that run them.
pub(super) fn jobs(environment: &TestEnvironment) -> Result<Vec<Job>, String> {
    extract()?;
    let programs = some_test_programs(&[&TESTS[..], &[EXAMPLES]].concat())?;
    let examples = TestProgram::find(&programs, EXAMPLES)?.job(environment);
    let examples = examples.command.get_program();

    let mut jobs = Vec::new();
    for source in TESTS {
        let mut job = TestProgram::find(&programs, source)?.job(environment);
        job.command.env("REDLOCK_RELEASED_EXAMPLES", examples);
        job.command.args(["--skip", REPLACED]);
        jobs.push(job);
    }
    Ok(jobs)
}

/// Extracts each state that is missing, and writes the files for `include!`.
fn extract() -> Result<(), String> {
    let sources = workspace_root().join(SOURCES);
    let cache = Cache::at(sources.clone());
    for commit in released::commits()? {
        let name = format!("{commit:.7}");
        cache.folder(&name, |folder| released::extract(&commit, folder))?;
    }

    for file in INCLUDED {
        write_items(&sources.join(file)).map_err(|error| format!("{file}: {error}"))?;
    }
    for page in PAGES {
        write_code_blocks(&sources.join(page)).map_err(|error| format!("{page}: {error}"))?;
    }
    Ok(())
}

/// Writes `NAME.rs` to `NAME.items`, without the `//!` and `#![allow]` that `include!` refuses.
/// Each line keeps its number.
fn write_items(file: &Path) -> io::Result<()> {
    let mut items = String::new();
    for line in fs::read_to_string(file)?.lines() {
        let is_inner_attribute = line.starts_with("//!") || line.starts_with("#![allow(");
        if !is_inner_attribute {
            items.push_str(line);
        }
        items.push('\n');
    }
    write_if_changed(&file.with_extension("items"), &items)
}

/// Writes the blocks of Rust in `NAME.md` to `NAME/0.rs`, `NAME/1.rs` and so on.
fn write_code_blocks(page: &Path) -> io::Result<()> {
    let folder = page.with_extension("");
    fs::create_dir_all(&folder)?;

    let text = fs::read_to_string(page)?;
    let blocks = text.split("```").filter(|part| part.starts_with("rust"));
    for (number, block) in blocks.enumerate() {
        let (_language, code) = block.split_once('\n').unwrap_or_default();
        write_if_changed(&folder.join(format!("{number}.rs")), code)?;
    }
    Ok(())
}

/// Writes a file unless it has this text, because cargo would build its tests again.
fn write_if_changed(file: &Path, text: &str) -> io::Result<()> {
    if fs::read_to_string(file).is_ok_and(|old| old == text) {
        return Ok(());
    }
    fs::write(file, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_released_state_has_tests() {
        let read = |source| fs::read_to_string(workspace_root().join(source)).unwrap();
        let tests = TESTS.map(read).concat();
        for commit in released::commits().unwrap() {
            assert!(tests.contains(&format!("{commit:.7}/")), "{commit}");
        }
    }
}
