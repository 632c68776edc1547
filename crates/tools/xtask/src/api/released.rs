//! Checks out the released states from git.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cargo::{Workspace, output, workspace_root};
use crate::servers::Cache;

/// Returns a folder with the files of a released state, in which cargo can build.
pub(crate) fn checkout(commit: &str) -> Result<PathBuf, String> {
    Cache::at(Workspace::read()?.target_directory().join("released")).folder(commit, |folder| {
        require_history(commit)?;
        extract(commit, folder)
    })
}

/// Writes the files of a commit into a folder.
pub(crate) fn extract(commit: &str, folder: &Path) -> Result<(), String> {
    let archive = folder.join("released.tar");
    output(git().args(["archive", commit, "--output"]).arg(&archive))?;
    let mut tar = Command::new("tar");
    output(tar.arg("-xf").arg(&archive).arg("-C").arg(folder))?;
    fs::remove_file(&archive).map_err(|error| format!("{}: {error}", archive.display()))
}

/// Reads which commits are released, the oldest first.
pub(crate) fn commits() -> Result<Vec<String>, String> {
    let file = workspace_root().join("tests/released/commits");
    let commits =
        fs::read_to_string(&file).map_err(|error| format!("{}: {error}", file.display()))?;
    Ok(commits.lines().map(str::to_owned).collect())
}

/// Checks that git has the released commit. The error says how to get it.
pub(crate) fn require_history(commit: &str) -> Result<(), String> {
    let found = output(git().args(["cat-file", "-e", &format!("{commit}^{{commit}}")]));
    found.map(drop).map_err(|reason| {
        format!(
            "{reason}\nThis needs the released commit, which git does not have here.\n  \
             In a shallow clone:      git fetch --unshallow\n  \
             In an unpacked archive:  run it in a clone instead"
        )
    })
}

fn git() -> Command {
    let mut git = Command::new("git");
    git.current_dir(workspace_root());
    git
}
