//! Checks which files a package has.

/// The files that each package must have. Users see the README on crates.io, and the licences must come with the code.
const REQUIRED: [&str; 3] = ["README.md", "LICENSE-MIT", "LICENSE-APACHE"];

/// The files that cargo adds.
const GENERATED: [&str; 4] = [
    ".cargo_vcs_info.json",
    "Cargo.lock",
    "Cargo.toml",
    "Cargo.toml.orig",
];

/// How the paths of the sources begin.
const SOURCES: [&str; 3] = ["build.rs", "src/", "examples/"];

/// Checks the files of `package`, of which `files` has a line each. The error names those that are missing or
/// superfluous.
pub(super) fn check(package: &str, files: &str) -> Result<(), String> {
    let files: Vec<&str> = files
        .lines()
        .filter_map(|file| file.strip_prefix(package)?.get(1..))
        .collect();
    let missing = REQUIRED.into_iter().filter(|file| !files.contains(file));
    let expected = |file: &&str| {
        REQUIRED.contains(file)
            || GENERATED.contains(file)
            || SOURCES.iter().any(|start| file.starts_with(start))
    };
    let superfluous = files.iter().filter(|file| !expected(file));
    let lines: Vec<String> = missing
        .map(|file| format!("{file} is missing"))
        .chain(superfluous.map(|file| format!("{file} is superfluous: exclude it in Cargo.toml")))
        .collect();
    if lines.is_empty() {
        Ok(())
    } else {
        Err(format!("package {package}:\n  {}", lines.join("\n  ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_files_are_named() {
        let right =
            "a-1/Cargo.toml\na-1/LICENSE-APACHE\na-1/LICENSE-MIT\na-1/README.md\na-1/src/lib.rs\n";
        assert_eq!(check("a-1", right), Ok(()));
        let wrong = right.replace("LICENSE-MIT", "tests/all.rs");
        let message = "package a-1:\n  LICENSE-MIT is missing\n  \
                       tests/all.rs is superfluous: exclude it in Cargo.toml";
        assert_eq!(check("a-1", &wrong), Err(message.to_owned()));
    }
}
