//! The places from which users take the crates.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cargo::{Workspace, output};

/// A folder outside of the checkout, in which cargo takes the crates from one place.
pub(super) struct Origin {
    /// The name in messages.
    pub(super) name: &'static str,
    pub(super) folder: PathBuf,
    /// The dependency on `redlock-tokio` in a `Cargo.toml`.
    pub(super) dependency: String,
    /// The arguments of `cargo install` for the program.
    pub(super) program: Vec<String>,
}

impl Origin {
    /// The unpacked packages in `folder`, which becomes a workspace. There they replace those of crates.io, whatever
    /// mirror cargo uses for that.
    pub(super) fn packages(folder: PathBuf, workspace: &Workspace) -> Result<Self, String> {
        let members: Vec<String> = workspace
            .published()
            .into_iter()
            .map(package)
            .chain([QUICKSTART.to_owned()])
            .collect();
        let mut manifest =
            format!("[workspace]\nresolver = \"3\"\nmembers = {members:?}\n\n[patch.crates-io]\n");
        for name in workspace.published_dependencies() {
            manifest += &format!("{name}.path = {:?}\n", package(name));
        }
        let file = folder.join("Cargo.toml");
        fs::write(&file, manifest).map_err(|error| format!("{}: {error}", file.display()))?;
        Ok(Self {
            name: "the packages",
            dependency: format!("{REQUIREMENT:?}"),
            program: vec!["--path".to_owned(), package(PROGRAM)],
            folder,
        })
    }

    /// The last commit of the checkout in `root`.
    pub(super) fn git(folder: PathBuf, root: &Path) -> Result<Self, String> {
        let (url, commit) = (format!("file://{}", root.display()), &last_commit(root)?);
        Ok(Self {
            name: "git",
            folder,
            dependency: format!("{{ git = {url:?}, rev = {commit:?}, version = {REQUIREMENT:?} }}"),
            program: ["--git", &url, "--rev", commit, PROGRAM]
                .map(str::to_owned)
                .to_vec(),
        })
    }
}

/// Returns the id of the last commit of the checkout in `root`.
pub(super) fn last_commit(root: &Path) -> Result<String, String> {
    Ok(output(
        Command::new("git")
            .arg("-C")
            .arg(root)
            .args(["rev-parse", "HEAD"]),
    )?
    .trim()
    .to_owned())
}

/// Returns the name of a package with its version, as cargo uses it for files.
pub(super) fn package(name: &str) -> String {
    format!("{name}-{}", env!("CARGO_PKG_VERSION"))
}

/// The folder of the user's package.
pub(super) const QUICKSTART: &str = "quickstart";

/// The package of the program `redlock`.
const PROGRAM: &str = "redlock-cli";

/// The version that users name. All crates of the workspace share it.
const REQUIREMENT: &str = env!("CARGO_PKG_VERSION");
