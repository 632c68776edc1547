//! Keeps a listing of the public API of each library in the repository, so that each change of it is reviewed.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use super::items;
use crate::cargo::{Workspace, workspace_root};

/// Compares the listings with the sources. The error has the lines that differ.
pub(crate) fn check() -> Result<(), String> {
    let mut changes = String::new();
    for (file, current) in listings()? {
        // A new library has no file, and all its lines are shown.
        let difference = difference(&fs::read_to_string(&file).unwrap_or_default(), &current);
        if !difference.is_empty() {
            changes += &format!("{}\n{difference}", file.display());
        }
    }
    if changes.is_empty() {
        return Ok(());
    }
    Err(format!(
        "the public API has changed:\n{changes}If that is intended, run: cargo xtask api --write"
    ))
}

/// Writes the listings again.
pub(crate) fn write() -> Result<(), String> {
    listings()?.into_iter().try_for_each(|(file, current)| {
        fs::write(&file, current).map_err(|error| format!("{}: {error}", file.display()))
    })
}

/// Returns the file of each listing, and the text that it must have.
fn listings() -> Result<Vec<(PathBuf, String)>, String> {
    let (workspace, root) = (Workspace::read()?, workspace_root());
    let listing = |library| {
        let features = workspace
            .features(library)
            .map(|feature| format!("feature {feature}"));
        let items = items::public(&root.join(format!("crates/{library}/src/lib.rs")))?;
        let text = features.chain(items).map(|line| line + "\n").collect();
        Ok((root.join(format!("tests/released/api/{library}.txt")), text))
    };
    workspace
        .published_libraries()
        .into_iter()
        .map(listing)
        .collect()
}

fn difference(listed: &str, current: &str) -> String {
    let [listed, current] = [listed, current].map(|text| text.lines().collect::<BTreeSet<_>>());
    let sign = |line| if current.contains(line) { '+' } else { '-' };
    listed
        .symmetric_difference(&current)
        .map(|line| format!("  {} {line}\n", sign(line)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_and_missing_lines_are_shown() {
        assert_eq!(difference("a\nb\n", "a\nb\n"), "");
        assert_eq!(difference("a\nb\n", "b\nc\n"), "  - a\n  + c\n");
    }
}
