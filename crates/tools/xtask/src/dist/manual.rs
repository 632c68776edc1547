//! Copies the manual for the archive. The files keep their paths from the root of the workspace, so
//! that links hold, and so do the messages that name a page.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::copy;
use crate::cargo::workspace_root;
use crate::links::linked_paths;

/// Copies the index of the manual to `folder`, with all files that its links lead to.
pub(super) fn copy_to(folder: &Path) -> Result<(), String> {
    let unreadable = |error| format!("the manual cannot be read: {error}");
    let root = workspace_root().canonicalize().map_err(unreadable)?;

    for file in files(&root).map_err(unreadable)? {
        copy(&root.join(&file), &folder.join(&file))?;
    }
    Ok(())
}

/// Follows the links from the index, and returns the paths of the files from `root`.
fn files(root: &Path) -> io::Result<BTreeSet<PathBuf>> {
    let mut files = BTreeSet::new();
    let mut pending = vec![root.join(INDEX)];

    while let Some(path) = pending.pop() {
        let path = path.canonicalize()?;
        let file = path.strip_prefix(root).map_err(io::Error::other)?;
        if !path.is_file() {
            continue;
        }

        let is_new = files.insert(file.to_owned());
        if is_new && is_page_for_users(file) {
            let text = fs::read_to_string(&path)?;
            pending.extend(linked_paths(&text).map(|link| path.with_file_name(link)));
        }
    }
    Ok(files)
}

/// Returns whether the links of a file are followed. Those of the pages for contributors lead to
/// much of the source code.
fn is_page_for_users(file: &Path) -> bool {
    let is_page = file.extension().is_some_and(|extension| extension == "md");
    let is_for_contributors = FOR_CONTRIBUTORS.iter().any(|path| file.starts_with(path));
    is_page && !is_for_contributors
}

const INDEX: &str = "docs/README.md";

const FOR_CONTRIBUTORS: [&str; 3] = ["CONTRIBUTING.md", "docs/internals", "tests"];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cleanup::temporary_folder;
    use crate::links::text_files;

    #[test]
    fn copy_has_all_pages_and_the_files_that_the_users_pages_link_to() {
        let (root, copied) = (workspace_root(), temporary_folder().unwrap());
        copy_to(&copied).unwrap();

        for page in text_files(&root.join("docs")).unwrap() {
            let page = page.strip_prefix(&root).unwrap();
            let text = fs::read_to_string(copied.join(page));
            let text = text.unwrap_or_else(|error| panic!("{}: {error}", page.display()));
            if !is_page_for_users(page) {
                continue;
            }

            for link in linked_paths(&text) {
                let is_file = |folder: &Path| folder.join(page).with_file_name(link).is_file();
                assert_eq!(is_file(&copied), is_file(&root), "{page:?}: {link}");
            }
        }
    }
}
