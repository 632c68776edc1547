//! Checks that no published crate imports through its root, and that no folder of the driver imports from a folder
//! above it.

mod folders;
mod names;
mod root;

use std::fs;
use std::path::Path;

use self::names::{Sources, imports, tokens};
use crate::cargo::{Workspace, workspace_root};

/// Checks the imports. The error names each one that breaks a rule.
pub(crate) fn check() -> Result<(), String> {
    let mut errors = Vec::new();
    for package in Workspace::read()?.published() {
        let mut sources = Sources::new();
        read(
            &workspace_root().join(format!("crates/{package}/src")),
            "",
            &mut sources,
        )?;
        let root = if sources.contains_key("lib.rs") {
            "lib.rs"
        } else {
            "main.rs"
        };
        let mut found = root::check(&sources, root);
        if package == "redlock-driver" {
            found.extend(folders::check(&imports(&sources, root)?));
        }
        errors.extend(found.into_iter().map(|error| format!("{package}: {error}")));
    }
    if errors.is_empty() {
        Ok(())
    } else {
        Err(errors.join("\n"))
    }
}

/// Reads the sources in a folder and in the folders below it. `prefix` is the path of the folder in `sources`.
fn read(folder: &Path, prefix: &str, sources: &mut Sources) -> Result<(), String> {
    let failed = |error| format!("{}: {error}", folder.display());
    for entry in fs::read_dir(folder).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        let file = format!("{prefix}{}", path.file_name().unwrap_or_default().display());
        if path.is_dir() {
            read(&path, &format!("{file}/"), sources)?;
        } else if file.ends_with(".rs") {
            let tokens = tokens(&fs::read_to_string(&path).map_err(failed)?);
            sources.insert(
                file,
                tokens.map_err(|error| format!("{}: {error}", path.display()))?,
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workspace_keeps_the_rules() {
        assert_eq!(check(), Ok(()));
    }

    /// No code imports from a file of unit tests, so the compiler does not notice if its `mod` is lost.
    #[test]
    fn each_file_of_unit_tests_is_declared() {
        let mut sources = Sources::new();
        read(&workspace_root().join("crates"), "crates/", &mut sources).unwrap();
        let text = |file: &str| fs::read_to_string(workspace_root().join(file)).unwrap_or_default();
        for file in sources
            .keys()
            .filter(|file| file.contains("/src/") && file.ends_with("tests.rs"))
        {
            let (folder, name) = file.rsplit_once('/').unwrap();
            let mut siblings = sources
                .keys()
                .filter(|it| Path::new(it).parent() == Some(Path::new(folder)));
            let has_path = siblings.any(|it| text(it).contains(&format!("#[path = \"{name}\"]")));
            let parents = [".rs", "/mod.rs", "/lib.rs", "/main.rs"]
                .map(|end| text(&format!("{folder}{end}")));
            let declaration = format!("mod {};", name.trim_end_matches(".rs"));
            assert!(
                has_path || parents.concat().contains(&declaration),
                "no module declares {file}"
            );
        }
    }
}
