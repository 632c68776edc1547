//! `cargo xtask links`: checks that links lead to files and headings that exist.
//!
//! Reads the links of all Markdown files, and the paths of pages in `docs` that any text file names. URLs are not
//! checked, so no network is needed. A message of the product that names a page must also name a section of it.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::cargo::workspace_root;

/// Checks the workspace. The error has a line for each broken link.
pub(crate) fn check() -> Result<(), String> {
    let broken = broken_links(&workspace_root())
        .map_err(|error| format!("links cannot be read: {error}"))?;
    if broken.is_empty() {
        Ok(())
    } else {
        Err(format!("broken links:\n  {}", broken.join("\n  ")))
    }
}

/// Returns the paths that the links of a page lead to, from the folder of that page.
pub(crate) fn linked_paths(markdown: &str) -> impl Iterator<Item = &str> {
    prose(markdown)
        .flat_map(|(_, line)| links(line))
        .filter_map(|link| link.split('#').next())
        .filter(|path| !path.is_empty())
}

/// Returns a line for each broken link in the files below `root`.
pub(crate) fn broken_links(root: &Path) -> io::Result<Vec<String>> {
    let mut broken = Vec::new();
    for file in text_files(root)? {
        let text = String::from_utf8_lossy(&fs::read(&file)?).into_owned();
        let mut follow = |number: usize, folder: &Path, link: &str| {
            let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if path.is_empty() {
                file.clone()
            } else {
                folder.join(path)
            };
            if let Some(fault) = fault(&target, anchor) {
                let name = file.strip_prefix(root).unwrap_or(&file).display();
                broken.push(format!("{name}:{number}: {link}: {fault}"));
            }
        };
        if file.extension().is_some_and(|extension| extension == "md") {
            for (number, line) in prose(&text) {
                links(line).for_each(|link| follow(number, file.parent().unwrap_or(root), link));
            }
        }
        for (number, line) in (1..)
            .zip(text.lines())
            .filter(|(_, line)| line.contains(".md"))
        {
            named_pages(line).for_each(|page| follow(number, root, page));
        }

        let name = file.strip_prefix(root).unwrap_or(&file);
        if is_source_of_product(name) {
            for (number, page) in pages_without_section(&text) {
                let name = name.display();
                broken.push(format!("{name}:{number}: {page}: name a section too"));
            }
        }
    }
    // In the root, a link to a page also names that page.
    broken.sort();
    broken.dedup();
    Ok(broken)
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

/// Returns whether a path from the root is Rust code of the libraries or of the CLI.
fn is_source_of_product(path: &Path) -> bool {
    let parts: Vec<_> = path.iter().filter_map(|part| part.to_str()).collect();
    let ["crates", package, "src", .., file] = parts[..] else {
        return false;
    };
    package.starts_with("redlock-") && file.ends_with(".rs")
}

/// Returns the pages that the messages in Rust code name without an anchor, with their lines.
fn pages_without_section(code: &str) -> Vec<(usize, &str)> {
    let mut pages = Vec::new();
    for (number, line) in (1..).zip(code.lines()) {
        let is_comment = line.trim_start().starts_with("//");
        if is_comment {
            continue;
        }

        for page in named_pages(line) {
            let is_index = page.ends_with("/README.md");
            if !is_index && !page.contains('#') {
                pages.push((number, page));
            }
        }
    }
    pages
}

fn fault(target: &Path, anchor: &str) -> Option<&'static str> {
    if !target.exists() {
        return Some("no such file");
    }
    let found = anchor.is_empty()
        || fs::read_to_string(target).is_ok_and(|text| anchors(&text).contains(anchor));
    (!found).then_some("no such heading")
}

/// Returns the lines outside of code blocks, with their numbers.
fn prose(markdown: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut in_code = false;
    (1..).zip(markdown.lines()).filter(move |(_, line)| {
        in_code ^= line.trim_start().starts_with("```");
        !in_code
    })
}

/// Returns the targets of the links and images in a line of Markdown, except URLs.
fn links(line: &str) -> impl Iterator<Item = &str> {
    let inline = ["](", "href=\"", "src=\""]
        .into_iter()
        .flat_map(|start| line.split(start).skip(1));
    let is_definition = line.starts_with('[') && !line.starts_with("[^");
    let definition = line
        .split_once("]: ")
        .filter(|_| is_definition)
        .map(|(_, rest)| rest);
    inline
        .chain(definition)
        .filter_map(|rest| rest.split([')', ' ', '"']).next())
        .filter(|link| !link.contains(':'))
}

/// Returns the words of a line that are the path of a page from the root, with or without an anchor.
fn named_pages(line: &str) -> impl Iterator<Item = &str> {
    line.split(|letter: char| !letter.is_alphanumeric() && !"/.#-_".contains(letter))
        .map(|word| word.trim_end_matches('.'))
        .filter(|word| word.starts_with("docs/") && word.contains(".md"))
}

/// Returns the anchors that GitHub gives the headings of a page.
fn anchors(markdown: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for (_, line) in prose(markdown).filter(|(_, line)| line.starts_with('#')) {
        let mut name = line
            .trim_start_matches('#')
            .trim()
            .to_lowercase()
            .replace(' ', "-");
        name.retain(|letter| letter.is_alphanumeric() || "-_".contains(letter));
        let (mut anchor, mut repetition) = (name.clone(), 0);
        while !anchors.insert(anchor) {
            repetition += 1;
            anchor = format!("{name}-{repetition}");
        }
    }
    anchors
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cleanup::temporary_folder;

    /// Checks a folder with a page and one more file. `DOCS` stands for `docs`, because this file is checked too.
    fn broken(name: &str, text: &str) -> Vec<String> {
        let root = temporary_folder().unwrap();
        let page = "# What is `lock_all`?\n## Twice\n```sh\n# comment\n```\n## Twice\n";
        for (name, text) in [("DOCS/a.md", page), (name, text)] {
            let file = root.join(name.replace("DOCS", "docs"));
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, text.replace("DOCS", "docs")).unwrap();
        }
        broken_links(&root)
            .unwrap()
            .iter()
            .map(|line| line.replace("docs", "DOCS"))
            .collect()
    }

    #[test]
    fn links_that_lead_somewhere_pass() {
        let text = "# B\n[a](a.md#what-is-lock_all) [a](a.md#twice-1 \"title\") [b](#b) [up](..)\n\
                    [far](https://example.org/DOCS/c.md), see DOCS/a.md#twice.\n```\nf[0](c)\n```";
        assert_eq!(broken("DOCS/b.md", text), [""; 0]);
    }

    #[test]
    fn missing_files_and_headings_are_named() {
        for text in ["[a](a.md) [c](c)", "![c](c)", "[c]: c", "<img src=\"c\">"] {
            assert_eq!(broken("DOCS/b.md", text), ["DOCS/b.md:1: c: no such file"]);
        }
        for link in ["#twice", "DOCS/a.md#comment", "DOCS/a.md#twice-2"] {
            assert_eq!(
                broken("b.md", &format!("\n[a]({link})")),
                [format!("b.md:2: {link}: no such heading")]
            );
        }
    }

    #[test]
    fn messages_of_the_product_name_a_section_that_exists() {
        let text = "// See DOCS/a.md.\nfail(\"see DOCS/a.md#twice\");\n\
                    fail(\"see DOCS/a.md\");\nfail(\"see DOCS/a.md#once\");";
        let lines = [
            "crates/redlock-a/src/b.rs:3: DOCS/a.md: name a section too",
            "crates/redlock-a/src/b.rs:4: DOCS/a.md#once: no such heading",
        ];
        assert_eq!(broken("crates/redlock-a/src/b.rs", text), lines);
        assert_eq!(broken("crates/redlock-a/tests/b.rs", text).len(), 1);
    }

    #[test]
    fn pages_in_sources_must_exist() {
        let text = "/// See `DOCS/a.md#once`.\nfail(\"see DOCS/c.md.\")";
        let lines = [
            "src/b.rs:1: DOCS/a.md#once: no such heading",
            "src/b.rs:2: DOCS/c.md: no such file",
        ];
        assert_eq!(broken("src/b.rs", text), lines);
    }
}
