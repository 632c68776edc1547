//! Checks which files import from which: never in a circle, and in the driver never from a folder above.

mod circles;
mod folders;
mod names;
mod tokens;

use std::fs;
use std::path::Path;

use self::names::{Sources, imports};
use crate::cargo::Workspace;

/// Checks all libraries and programs of the workspace. The error names each import that breaks a rule.
pub(crate) fn check() -> Result<(), String> {
    let mut errors = Vec::new();
    for (package, root) in Workspace::read()?.root_files() {
        let (folder, root) = root.rsplit_once('/').unwrap_or((".", root));
        let mut sources = Sources::new();
        read(Path::new(folder), "", &mut sources)?;
        let imports = imports(&sources, root).map_err(|error| format!("{package}: {error}"))?;
        let mut found = circles::check(&imports);
        if package == "redlock-driver" {
            found.extend(folders::check(&imports));
        }
        errors.extend(found.into_iter().map(|error| format!("{package}: {error}")));
    }
    if errors.is_empty() { Ok(()) } else { Err(errors.join("\n")) }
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
            sources.insert(file, fs::read_to_string(&path).map_err(failed)?);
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
}
