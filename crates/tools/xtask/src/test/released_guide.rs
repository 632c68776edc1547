//! Compiles the programs of the released guide with the current crates, and runs the tests that it
//! prints. `tests/released/tests/guide.rs` says which listings form a program.

use std::path::Path;
use std::{fs, io};

use super::not_run::NotRun;
use super::released;
use crate::cargo::{cargo, execute};

/// The line in the summary of `check` if git lacks the released state.
const NOT_RUN: &str =
    "the released guide (it needs git's history: use a clone, or `git fetch --unshallow`)";

/// The folders whose pages have programs.
const FOLDERS: [&str; 5] = [".", "docs", "docs/guide", "docs/recipes", "docs/reference"];

/// Builds and runs the test `guide`. `packages` are options of cargo that select its package.
pub(super) fn run(packages: &[&str]) -> Result<(), String> {
    let checkout = released::checkout()?;
    for folder in FOLDERS {
        write_listings(&checkout.join(folder)).map_err(|error| format!("{folder}: {error}"))?;
    }

    let mut test = cargo(&["test", "--locked", "--test=guide"]);
    execute(test.args(packages).env("REDLOCK_RELEASED_STATE", checkout))
}

/// Does the same, but lists the test as not run in an archive or a shallow clone.
pub(super) fn run_if_git_has_it(packages: &[&str]) -> Result<NotRun, String> {
    if released::require_history().is_err() {
        return Ok(NotRun::from_lines(NOT_RUN));
    }

    run(packages)?;
    Ok(NotRun::default())
}

/// Writes the blocks of Rust in each `NAME.md` of a folder to `NAME.0.rs`, `NAME.1.rs` and so on.
fn write_listings(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let page = entry?.path();
        if page.extension().is_none_or(|extension| extension != "md") {
            continue;
        }

        let text = fs::read_to_string(&page)?;
        for (number, code) in listings(&text).enumerate() {
            let file = page.with_extension(format!("{number}.rs"));
            // A file that is written again makes cargo build the test again.
            let is_current = fs::read_to_string(&file).is_ok_and(|old| old == code);
            if !is_current {
                fs::write(file, code)?;
            }
        }
    }
    Ok(())
}

/// Returns the blocks of Rust in a page.
fn listings(page: &str) -> impl Iterator<Item = &str> {
    let blocks = page.split("```").skip(1).step_by(2);
    blocks
        .filter_map(|block| block.split_once('\n'))
        .filter(|(language, _)| language.starts_with("rust"))
        .map(|(_, code)| code)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_blocks_of_rust_are_listings() {
        let page = "```rust\na\n```\nrust\n```toml\nb\n```\n```rust,no_run\nc\n```\n";
        assert_eq!(Vec::from_iter(listings(page)), ["a\n", "c\n"]);
    }
}
