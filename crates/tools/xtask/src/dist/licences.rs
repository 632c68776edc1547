//! Collects the licences of the crates that are linked into the program, because these must come with each copy.

use std::collections::BTreeSet;
use std::path::Path;
use std::{fs, io};

use serde_json::Value;

use crate::cargo::{cargo, output};

/// Returns the licences of the other projects in the build that `selection` describes, as arguments for cargo.
pub(super) fn of_dependencies(selection: &[&str], target: &str) -> Result<String, String> {
    let tree =
        output(cargo(&["tree", "--edges=normal,no-proc-macro", "--prefix=none"]).args(selection))?;
    let linked: BTreeSet<_> = tree
        .lines()
        .map(|line| line.trim_end_matches(" (*)"))
        .collect();
    let metadata = [
        "metadata",
        "--locked",
        "--format-version=1",
        "--all-features",
        "--filter-platform",
        target,
    ];
    let metadata: Value =
        serde_json::from_str(&output(&mut cargo(&metadata))?).map_err(|error| error.to_string())?;
    let mut text = "The program contains the standard library of Rust (MIT OR Apache-2.0), the crates below, and the C library\n\
                    of its target: musl (MIT) or glibc (LGPL-2.1-or-later).\n"
        .to_owned();
    for package in metadata["packages"].as_array().into_iter().flatten() {
        let field = |name: &str| package[name].as_str().unwrap_or_default();
        // Our own crates are not found, because the tree has a path after their version.
        let name = format!("{} v{}", field("name"), field("version"));
        if linked.contains(name.as_str()) {
            let texts = read_licences(&Path::new(field("manifest_path")).with_file_name(""));
            text += &format!(
                "\n==== {name} ({}) {}\n\n",
                field("license"),
                field("repository")
            );
            text += &texts.map_err(|error| format!("the licences of {name}: {error}"))?;
        }
    }
    Ok(text)
}

fn read_licences(folder: &Path) -> io::Result<String> {
    let mut files = BTreeSet::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_uppercase();
        if ["LICEN", "COPY", "NOTICE"]
            .iter()
            .any(|start| name.starts_with(start))
            && entry.path().is_file()
        {
            files.insert(entry.path());
        }
    }
    files
        .iter()
        .map(|file| Ok(fs::read_to_string(file)? + "\n"))
        .collect()
}
