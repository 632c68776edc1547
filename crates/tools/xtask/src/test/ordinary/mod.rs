//! The runs that must pass before a change is merged: `cargo xtask test` for the product, and `cargo xtask check` for the rest.

pub(super) mod check;
mod parts;
pub(super) mod product;
pub(super) mod quick;

use super::quiet;
use super::side_by_side::{Job, Kind};

/// Runs both commands. Returns the tests and servers that could not run.
pub(super) fn run() -> Result<Vec<String>, String> {
    Ok([product::run()?, check::run()?].concat())
}

/// The folders whose tests only compute: they have no server and no real clock.
const COMPUTING: [&str; 5] = [
    "crates/redlock-core/",
    "crates/tools/redlock-sim/",
    "fuzz/",
    "tests/model/",
    "tests/simulation/",
];

/// Gives tests that need a quiet machine jobs of their own, and marks those that only compute.
fn schedule(jobs: &mut Vec<Job>) -> Result<(), String> {
    quiet::set_apart(jobs)?;
    let only_computes = |job: &&mut Job| {
        job.kind == Kind::Tests && COMPUTING.iter().any(|folder| job.name.starts_with(folder))
    };
    jobs.iter_mut()
        .filter(only_computes)
        .for_each(Job::set_computation);
    Ok(())
}

/// Returns the last lines of a summary. They say "all passed" only if all tests ran.
pub(super) fn last_lines(not_run: &[String]) -> String {
    if not_run.is_empty() {
        return "all passed\n".to_owned();
    }
    let lines: String = not_run.iter().map(|name| format!("  {name}\n")).collect();
    format!(
        "not run, or only in part:\n{lines}all others passed, {} not run\n",
        not_run.len()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_names_what_did_not_run() {
        assert_eq!(last_lines(&[]), "all passed\n");
        let list = last_lines(&["a::one".to_owned(), "b::two".to_owned()]);
        assert!(
            list.ends_with(":\n  a::one\n  b::two\nall others passed, 2 not run\n"),
            "{list}"
        );
    }
}
