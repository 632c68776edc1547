//! `cargo xtask links`: checks with lychee that links lead to files and headings that exist. URLs
//! are not checked, so no network is needed.

mod named_pages;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

use crate::cargo::{execute, output, workspace_root};
use crate::servers::conda_install;
use crate::{cleanup, dist};

/// The version that is fetched from conda-forge.
const LYCHEE_VERSION: &str = "0.23.0";

/// Checks the links of all pages, the pages that the sources name, and the manual of the archive.
pub(crate) fn check() -> Result<(), String> {
    let root = workspace_root();
    let folder = cleanup::temporary_folder()?;

    // lychee sees only links, so the paths in messages and comments become a page of links.
    let named = folder.join("named-pages.md");
    let links = named_pages::as_links(&root)?;
    fs::write(&named, links).map_err(|error| format!("{}: {error}", named.display()))?;

    let manual = folder.join("manual");
    dist::manual::copy_to(&manual)?;

    let mut lychee = Command::new(provide_lychee()?);
    lychee.args(["--offline", "--include-fragments", "--no-progress"]);
    lychee.arg("--root-dir").arg(&root);
    lychee
        .arg("--files-from")
        .arg(list_pages(&[&root, &folder], &folder)?);
    execute(&mut lychee)
}

/// Lists the files to check. Leaves out hidden and built ones.
pub(crate) fn text_files(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let (path, name) = (
            entry.path(),
            entry.file_name().to_string_lossy().into_owned(),
        );
        let is_hidden = name.starts_with('.') && name != ".github";
        let is_built = name == "target" || path.join("CACHEDIR.TAG").exists();
        if is_hidden || is_built {
            continue;
        }
        if entry.file_type()?.is_dir() {
            files.extend(text_files(&path)?);
        } else if [".lua", ".md", ".rs", ".toml", ".txt", ".yml"]
            .iter()
            .any(|end| name.ends_with(end))
        {
            files.push(path);
        }
    }
    Ok(files)
}

/// Writes the paths of all pages below `roots` to a file in `folder`, and returns that file.
fn list_pages(roots: &[&Path], folder: &Path) -> Result<PathBuf, String> {
    let mut list = String::new();
    for root in roots {
        let files = text_files(root).map_err(|error| format!("{}: {error}", root.display()))?;
        for file in files {
            if file.extension().is_some_and(|extension| extension == "md") {
                list += &format!("{}\n", file.display());
            }
        }
    }

    let file = folder.join("pages");
    fs::write(&file, list).map_err(|error| format!("{}: {error}", file.display()))?;
    Ok(file)
}

/// Returns the lychee on the `PATH`, or fetches one.
fn provide_lychee() -> Result<PathBuf, String> {
    if output(Command::new("lychee").arg("--version")).is_ok() {
        return Ok("lychee".into());
    }

    conda_install("lychee", LYCHEE_VERSION)
        .map_err(|reason| format!("{reason}\nOr install it with: cargo install --locked lychee"))
}
