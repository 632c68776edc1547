//! Finds the files that define the names in a crate: through modules, imports and re-exports.

use std::collections::BTreeMap;

use proc_macro2::{Delimiter, TokenStream, TokenTree};

/// The files of a crate: the path from the crate's folder on, and the [`tokens`].
pub(super) type Sources = BTreeMap<String, Vec<String>>;

/// Which file imports from which other, and the first path in the code by which it does.
pub(super) type Imports = BTreeMap<(String, String), String>;

/// Returns the imports between the files of a crate. `root` is the file that declares the first modules.
///
/// Code for tests does not count, and calls of methods are not followed. An import with `*` counts as one from the file
/// of the module, even if the names come from elsewhere.
pub(super) fn imports(sources: &Sources, root: &str) -> Result<Imports, String> {
    let mut names = Names::default();
    names.read(sources, root, "crate")?;
    follow_imports(&mut names);
    let mut imports = Imports::new();
    for path in &names.paths {
        if let Some(file) = names
            .known
            .get(&resolve(&names.known, path))
            .filter(|file| **file != path.file)
        {
            imports
                .entry((path.file.clone(), file.clone()))
                .or_insert_with(|| path.words.join("::"));
        }
    }
    Ok(imports)
}

/// Returns the words and signs of a file, without literals and lifetimes. `::` is one token.
///
/// The checks read tokens and not a syntax tree, because a tree does not have the paths in macros.
pub(super) fn tokens(source: &str) -> syn::Result<Vec<String>> {
    syn::parse_str(source).map(flatten)
}

fn flatten(stream: TokenStream) -> Vec<String> {
    let mut tokens = Vec::new();
    for tree in stream {
        match tree {
            TokenTree::Group(group) => {
                let (open, close) = match group.delimiter() {
                    Delimiter::Brace => ("{", "}"),
                    Delimiter::Bracket => ("[", "]"),
                    Delimiter::Parenthesis | Delimiter::None => ("(", ")"),
                };
                tokens.extend(
                    [
                        vec![open.to_owned()],
                        flatten(group.stream()),
                        vec![close.to_owned()],
                    ]
                    .concat(),
                );
            }
            TokenTree::Literal(_) => {}
            tree => match (tokens.last_mut(), tree.to_string()) {
                (Some(last), _) if last == "'" => drop(tokens.pop()),
                (Some(last), sign) if last == ":" && sign == ":" => last.push(':'),
                (_, token) => tokens.push(token),
            },
        }
    }
    tokens
}

#[derive(Default)]
struct Names<'a> {
    /// The file of each item, such as `crate::lease::Lease`, and the first name of each module, such as
    /// `crate::lease::`.
    known: BTreeMap<String, String>,
    paths: Vec<Path<'a>>,
}

/// A path in the code, such as `super::Lease`, and the place where it stands.
struct Path<'a> {
    file: String,
    module: String,
    words: Vec<&'a str>,
    /// The name that an import gives to it.
    import: Option<&'a str>,
}

impl<'a> Names<'a> {
    /// Reads the file of a module, and the files of the modules that it declares.
    fn read(&mut self, sources: &'a Sources, file: &str, module: &str) -> Result<(), String> {
        let tokens = sources
            .get(file)
            .ok_or_else(|| format!("{file}: no such file"))?;
        let tokens: Vec<&str> = tokens.iter().map(String::as_str).collect();
        let (mut rest, mut depth) = (tokens.as_slice(), 0);
        self.known
            .insert(format!("{module}::"), format!("{module}::"));
        self.known.insert(format!("{module}::*"), file.to_owned());
        while let [token, after @ ..] = rest {
            rest = after;
            let path = |words, import| Path {
                file: file.to_owned(),
                module: module.to_owned(),
                words,
                import,
            };
            match (*token, after) {
                ("#", ["[", "cfg", "(", "test", ")", "]", item @ ..]) => rest = after_item(item),
                // What is in a module without a file counts as part of the module around it.
                ("mod", [name, "{", after @ ..]) if depth == 0 => {
                    self.known
                        .insert(format!("{module}::{name}::"), format!("{module}::"));
                    rest = after;
                }
                ("mod", [name, ..]) if depth == 0 => {
                    let child = format!("{module}::{name}");
                    let path = child.trim_start_matches("crate::").replace("::", "/");
                    let files = [format!("{path}/mod.rs"), format!("{path}.rs")];
                    self.read(
                        sources,
                        &files[usize::from(!sources.contains_key(&files[0]))],
                        &child,
                    )?;
                }
                ("use", [sign, ..]) if *sign != "<" => {
                    let (tree, after) =
                        after.split_at(after.iter().take_while(|sign| **sign != ";").count());
                    let paths = imported(tree).into_iter();
                    self.paths
                        .extend(paths.map(|(words, name)| path(words, Some(name))));
                    rest = after;
                }
                ("macro_rules", ["!", name, ..])
                | (
                    "const" | "enum" | "fn" | "static" | "struct" | "trait" | "type" | "union",
                    [name, ..],
                ) if depth == 0 => {
                    self.known
                        .insert(format!("{module}::{name}"), file.to_owned());
                }
                (first, ["::", ..]) => {
                    let more = after.chunks(2).map_while(|pair| match pair {
                        ["::", word] if *word != "<" => Some(*word),
                        _ => None,
                    });
                    let words: Vec<&str> = [first].into_iter().chain(more).collect();
                    rest = &after[2 * (words.len() - 1)..];
                    self.paths.push(path(words, None));
                }
                ("{" | "(" | "[", _) => depth += 1,
                ("}" | ")" | "]", _) if depth > 0 => depth -= 1,
                _ => {}
            }
        }
        Ok(())
    }
}

/// Adds the names that imports give to items and modules, until there are no more.
fn follow_imports(Names { known, paths }: &mut Names<'_>) {
    let mut count = 0;
    while count != known.len() {
        count = known.len();
        for path in paths.iter() {
            let Some(import) = path.import else { continue };
            let name = resolve(known, path);
            // One name can stand for an item and for a module.
            for end in ["", "::"] {
                if let Some(value) = known.get(&format!("{name}{end}")).cloned() {
                    known
                        .entry(format!("{}::{import}{end}", path.module))
                        .or_insert(value);
                }
            }
        }
    }
}

/// Returns the name that a path stands for, up to the first item in it.
fn resolve(known: &BTreeMap<String, String>, path: &Path<'_>) -> String {
    let mut name = path.module.clone();
    for (place, word) in path.words.iter().enumerate() {
        match *word {
            "crate" => "crate".clone_into(&mut name),
            "self" => {}
            "super" => name.truncate(name.rfind("::").unwrap_or_default()),
            _ => {
                name = format!("{name}::{word}");
                match known.get(&format!("{name}::")) {
                    Some(module) if place + 1 < path.words.len() => {
                        module.trim_end_matches("::").clone_into(&mut name);
                    }
                    _ => break,
                }
            }
        }
    }
    name
}

/// Returns what comes after an item, which ends with a block, with `;` or with the block around it.
fn after_item<'t, 'a>(tokens: &'t [&'a str]) -> &'t [&'a str] {
    let mut depth = 0;
    let end = tokens.iter().position(|token| {
        depth +=
            i32::from(["{", "(", "["].contains(token)) - i32::from(["}", ")", "]"].contains(token));
        depth < 0 || (depth == 0 && ["}", ";"].contains(token))
    });
    &tokens[end.map_or(tokens.len(), |end| end + usize::from(depth == 0))..]
}

/// Returns the paths in the tree of an import, and the name that each gets.
pub(super) fn imported<'a>(tree: &[&'a str]) -> Vec<(Vec<&'a str>, &'a str)> {
    let mut paths = Vec::new();
    let mut words: Vec<&str> = Vec::new();
    // The number of words before each open group.
    let mut groups = vec![0];
    for token in tree.iter().chain([&";"]) {
        match *token {
            "::" => {}
            "{" => groups.push(words.len()),
            "," | "}" | ";" => {
                let shared = groups.last().copied().unwrap_or_default();
                match words.as_slice() {
                    all if all.len() == shared => {}
                    [path @ .., "as", name] => paths.push((path.to_vec(), *name)),
                    [.., name, "self"] | [.., name] => paths.push((words.clone(), *name)),
                    [] => {}
                }
                if *token == "}" {
                    groups.pop();
                }
                words.truncate(groups.last().copied().unwrap_or_default());
            }
            word => words.push(word),
        }
    }
    paths
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_followed_to_the_file_that_defines_them() {
        let files = [
            (
                "lib.rs",
                "mod a; mod b; mod c; pub use api::*; mod api { pub use crate::b::{self, In as I}; }",
            ),
            (
                "a.rs",
                "fn f() -> serde::b::In { crate::I::new::<T>() } #[cfg(test)] use crate::c::Trait;",
            ),
            (
                "b/mod.rs",
                "mod inner; pub(crate) use inner::In; struct Own;",
            ),
            (
                "b/inner.rs",
                "struct In { #[cfg(test)] a: crate::a::f } impl super::super::c::Trait for In {}",
            ),
            (
                "c.rs",
                "use super::{a::*, b}; trait Trait { fn f() -> b::Own; }",
            ),
        ];
        let sources = files
            .map(|(file, text)| (file.to_owned(), tokens(text).unwrap()))
            .into();
        let imports = imports(&sources, "lib.rs").unwrap();
        let found: String = imports
            .keys()
            .map(|(importer, definer)| format!("{importer} {definer}\n"))
            .collect();
        let expected = "a.rs b/inner.rs\nb/inner.rs c.rs\nb/mod.rs b/inner.rs\n\
                        c.rs a.rs\nc.rs b/mod.rs\nlib.rs b/inner.rs\n";
        assert_eq!(found, expected);
    }
}
