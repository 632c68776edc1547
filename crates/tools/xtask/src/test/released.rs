//! Checks out the released state from git.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cargo::{Workspace, output, workspace_root};
use crate::servers::Cache;

/// Returns a folder with the files of the released state, in which cargo can build.
pub(super) fn checkout() -> Result<PathBuf, String> {
    let commit = commit()?;
    let cache = Cache::at(Workspace::read()?.target_directory().join("released"));
    cache.folder(&commit, |folder| {
        require_history()?;
        extract(&commit, folder)
    })
}

/// Checks that git has the released commit. The error says how to get it.
pub(super) fn require_history() -> Result<(), String> {
    let object = format!("{}^{{commit}}", commit()?);
    let found = output(git().args(["cat-file", "-e", &object]));
    found.map(drop).map_err(|reason| {
        format!(
            "{reason}\nThis needs the released commit, which git does not have here.\n  \
             In a shallow clone:      git fetch --unshallow\n  \
             In an unpacked archive:  run it in a clone instead"
        )
    })
}

/// Reads the id of the released commit.
fn commit() -> Result<String, String> {
    let file = workspace_root().join("tests/released/commit");
    let text = fs::read_to_string(&file).map_err(|error| format!("{}: {error}", file.display()))?;
    Ok(text.trim().to_owned())
}

/// Writes the files of a commit into a folder.
fn extract(commit: &str, folder: &Path) -> Result<(), String> {
    let archive = folder.join("released.tar");
    output(git().args(["archive", commit, "--output"]).arg(&archive))?;
    let mut tar = Command::new("tar");
    output(tar.arg("-xf").arg(&archive).arg("-C").arg(folder))?;
    fs::remove_file(&archive).map_err(|error| format!("{}: {error}", archive.display()))
}

fn git() -> Command {
    let mut git = Command::new("git");
    git.current_dir(workspace_root());
    git
}
