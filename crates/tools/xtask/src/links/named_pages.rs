//! Finds the pages in `docs` that messages, comments and other texts name by their paths.

use std::fs;
use std::path::Path;

use super::text_files;

/// Returns a page with a link from the root to each page that a file below `root` names. Fails if
/// a message of the product names a page without a section.
pub(super) fn as_links(root: &Path) -> Result<String, String> {
    let mut links = String::new();
    let mut faults = Vec::new();

    for file in text_files(root).map_err(|error| format!("{}: {error}", root.display()))? {
        let name = file.strip_prefix(root).unwrap_or(&file);
        let bytes = fs::read(&file).map_err(|error| format!("{}: {error}", name.display()))?;
        let text = String::from_utf8_lossy(&bytes);

        for page in text.lines().flat_map(named_pages) {
            links += &format!("- [page](/{page})\n");
        }
        if is_source_of_product(name) {
            for (number, page) in pages_without_section(&text) {
                faults.push(format!("{}:{number}: {page}", name.display()));
            }
        }
    }

    if !faults.is_empty() {
        return Err(format!("name a section too:\n  {}", faults.join("\n  ")));
    }
    Ok(links)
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

/// Returns the words of a line that are the path of a page from the root, with or without an anchor.
fn named_pages(line: &str) -> impl Iterator<Item = &str> {
    line.split(|letter: char| !letter.is_alphanumeric() && !"/.#-_".contains(letter))
        .map(|word| word.trim_end_matches('.'))
        .filter(|word| word.starts_with("docs/") && word.contains(".md"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cleanup::temporary_folder;

    /// Reads a folder with one file. `DOCS` stands for `docs`, because this file is checked too.
    fn links_of(name: &str, text: &str) -> Result<String, String> {
        let root = temporary_folder().unwrap();
        let file = root.join(name);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, text.replace("DOCS", "docs")).unwrap();

        let hide = |text: String| text.replace("docs", "DOCS");
        as_links(&root).map(hide).map_err(hide)
    }

    #[test]
    fn named_pages_become_links() {
        let text = "/// See `DOCS/a.md#once`.\nfail(\"see DOCS/c.md.\") // https://a.org/DOCS/d.md";
        let links = "- [page](/DOCS/a.md#once)\n- [page](/DOCS/c.md)\n";
        assert_eq!(links_of("src/b.rs", text).unwrap(), links);
    }

    #[test]
    fn messages_of_the_product_name_a_section() {
        let text = "// See DOCS/a.md.\nfail(\"see DOCS/a.md#b\");\nfail(\"see DOCS/a.md\");";
        assert_eq!(
            links_of("crates/redlock-a/src/b.rs", text).unwrap_err(),
            "name a section too:\n  crates/redlock-a/src/b.rs:3: DOCS/a.md"
        );
        assert!(links_of("crates/redlock-a/tests/b.rs", text).is_ok());
    }
}
