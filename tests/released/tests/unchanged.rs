//! The released files are unchanged.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use redlock_tests::harness::report_not_run;

/// How many of the oldest released states have a folder of copies.
const STATES_WITH_COPIES: usize = 6;

#[test]
fn released_files_are_not_edited() {
    include_str!("../commits")
        .lines()
        .take(STATES_WITH_COPIES)
        .for_each(compare);
}

fn compare(commit: &str) {
    // An archive or a shallow clone lacks the commit.
    if git(&["cat-file", "-e", &format!("{commit}^{{commit}}")]).is_err() {
        report_not_run(&format!("git does not have {commit:.7}"));
        return;
    }

    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join(&commit[..7]);
    let files = sources(&folder);
    assert!(files.len() >= 4, "{files:?}");
    for file in files {
        let name = file.strip_prefix(&folder).unwrap().to_str().unwrap();
        let parent = if name.starts_with("redlock-") {
            "crates/"
        } else {
            ""
        };
        let released = git(&["show", &format!("{commit}:{parent}{name}")]).unwrap();
        assert!(
            fs::read(&file).unwrap() == released,
            "{name} is not as in {commit}"
        );
    }
}

fn sources(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let nested = entries.map(|path| {
        if path.is_dir() {
            sources(&path)
        } else {
            vec![path]
        }
    });
    nested
        .flatten()
        .filter(|path| !path.ends_with("rustfmt.toml"))
        .collect()
}

/// The output of git, or its error.
fn git(arguments: &[&str]) -> Result<Vec<u8>, String> {
    let output = Command::new("git")
        .args(arguments)
        .output()
        .map_err(|error| error.to_string())?;
    if output.status.success() {
        Ok(output.stdout)
    } else {
        Err(String::from_utf8_lossy(&output.stderr).trim().to_owned())
    }
}
