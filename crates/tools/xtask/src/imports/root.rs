//! Finds imports through the root of a crate, which hide from the reader what a module depends on.

use super::names::{Sources, imported};

/// Returns an error for each `crate::Name` that the file `root` does not define itself.
pub(super) fn check(sources: &Sources, root: &str) -> Vec<String> {
    let own = sources.get(root).map_or(&[][..], Vec::as_slice);
    let keywords = [
        "const", "enum", "fn", "mod", "static", "struct", "trait", "type",
    ];
    let is_own = |name: &str| {
        own.array_windows()
            .any(|[word, next]| keywords.contains(&word.as_str()) && next == name)
    };
    let mut errors = Vec::new();
    for (file, source) in sources.iter().filter(|(file, _)| *file != root) {
        let tokens: Vec<&str> = source.iter().map(String::as_str).collect();
        let names = (0..tokens.len()).flat_map(|place| match &tokens[place..] {
            ["use", "crate", "::", rest @ ..] => {
                let tree = rest.split(|token| *token == ";").next().unwrap_or_default();
                imported(tree)
                    .into_iter()
                    .filter_map(|(path, _)| path.first().copied())
                    .collect()
            }
            // An exported macro has no other path, and can name only what is exported.
            [before, "crate", "::", name, after, ..] if *before != "$" && *after != "!" => {
                vec![*name]
            }
            _ => Vec::new(),
        });
        for name in names.filter(|name| !is_own(name)) {
            errors.push(format!(
                "{file} imports crate::{name}: name the module or crate that defines it"
            ));
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::imports::names::tokens;

    #[test]
    fn import_through_the_root_is_found() {
        let count = |source: &str| {
            let files = [
                ("lib.rs", "mod a; mod b; pub use b::{B, C}; type Own = B;"),
                ("a.rs", source),
            ];
            check(
                &files
                    .map(|(file, text)| (file.to_owned(), tokens(text).unwrap()))
                    .into(),
                "lib.rs",
            )
            .len()
        };
        assert_eq!(count("use crate::{Own, b::{B, C}}; // crate::B"), 0);
        assert_eq!(count("use crate::{B, C as _, b}; fn f() -> crate::B {}"), 3);
        assert_eq!(
            count(r#"fn f<'a>() { m!(crate::B, "crate::C", '"'); /* crate::C */ }"#),
            1
        );
    }
}
