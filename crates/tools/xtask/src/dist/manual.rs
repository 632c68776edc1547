//! Copies the manual for the archive. The files keep their paths from the root of the workspace, so
//! that links hold, and so do the messages that name a page.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::markdown::linked_paths;
use super::{copy, write};
use crate::cargo::workspace_root;

/// Copies the index of the manual to `folder`, with the files that the user's pages link to. A link
/// to a folder or to any other file becomes plain text.
pub(crate) fn copy_to(folder: &Path) -> Result<(), String> {
    let unreadable = |error| format!("the manual cannot be read: {error}");
    let root = workspace_root().canonicalize().map_err(unreadable)?;

    let files = files(&root).map_err(unreadable)?;
    let is_copied = |path: &Path| {
        let path = path.canonicalize().unwrap_or_default();
        path.strip_prefix(&root)
            .is_ok_and(|file| files.contains(file))
    };

    for file in &files {
        let (from, to) = (root.join(file), folder.join(file));
        if !is_page(file) {
            copy(&from, &to)?;
            continue;
        }

        let page = fs::read_to_string(&from).map_err(unreadable)?;
        let page = keep_links(&page, |link| is_copied(&from.with_file_name(link)));
        write(&to, &page)?;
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
    let is_for_contributors = FOR_CONTRIBUTORS.iter().any(|path| file.starts_with(path));
    is_page(file) && !is_for_contributors
}

fn is_page(file: &Path) -> bool {
    file.extension().is_some_and(|extension| extension == "md")
}

/// Returns the page with `text` in place of each `[text](path)` whose path `is_kept` rejects.
fn keep_links(page: &str, is_kept: impl Fn(&str) -> bool) -> String {
    let dropped: BTreeSet<_> = linked_paths(page).filter(|path| !is_kept(path)).collect();
    let mut result = String::new();
    let mut rest = page;

    while let Some((before, link)) = rest.split_once("](") {
        result += before;

        let (target, behind) = link.split_once(')').unwrap_or_default();
        let path = target.split(['#', ' ']).next().unwrap_or_default();
        if dropped.contains(path)
            && let Some(start) = result.rfind('[')
        {
            result.remove(start);
            rest = behind;
        } else {
            result += "](";
            rest = link;
        }
    }
    result + rest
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

        for path in text_files(&root.join("docs")).unwrap() {
            let page = path.strip_prefix(&root).unwrap();
            assert!(copied.join(page).is_file(), "{page:?}");
            if !is_page_for_users(page) {
                continue;
            }

            for link in linked_paths(&fs::read_to_string(&path).unwrap()) {
                let is_file = |folder: &Path| folder.join(page).with_file_name(link).is_file();
                assert_eq!(is_file(&copied), is_file(&root), "{page:?}: {link}");
            }
        }
    }

    #[test]
    fn dropped_link_leaves_its_text() {
        let page = "[a](a.md#b), [the\ncode](src#c), [d](#d) and [e](https://example.org)";
        assert_eq!(
            keep_links(page, |path| path == "a.md"),
            "[a](a.md#b), the\ncode, [d](#d) and [e](https://example.org)"
        );
    }
}
