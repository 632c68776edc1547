//! Finds files that import from each other.

use std::collections::{BTreeSet, VecDeque};

use super::names::Imports;

/// Returns an error for each circle. Of circles that share files, some may be left out.
pub(super) fn check(imports: &Imports) -> Vec<String> {
    let mut named = BTreeSet::new();
    let mut errors = Vec::new();
    for (file, _) in imports.keys() {
        if !named.contains(file)
            && let Some(circle) = shortest_circle(imports, file)
        {
            let lines = circle.windows(2).map(|pair| {
                let path = &imports[&(pair[0].clone(), pair[1].clone())];
                format!("\n  {} imports {path} from {}", pair[0], pair[1])
            });
            errors.push(format!("files import from each other in a circle:{}", lines.collect::<String>()));
            named.extend(circle);
        }
    }
    errors
}

/// Returns the files of the shortest circle from `start` to `start`.
fn shortest_circle<'a>(imports: &'a Imports, start: &'a String) -> Option<Vec<&'a String>> {
    let mut found = BTreeSet::new();
    let mut paths = VecDeque::from([vec![start]]);
    while let Some(path) = paths.pop_front() {
        let last = path[path.len() - 1];
        let later = imports.range((last.clone(), String::new())..).map(|(files, _)| files);
        for (_, definer) in later.take_while(|(importer, _)| importer == last) {
            let path = [path.as_slice(), &[definer]].concat();
            if definer == start {
                return Some(path);
            }
            if found.insert(definer) {
                paths.push_back(path);
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::super::names::imports;
    use super::*;

    #[test]
    fn circle_is_named_with_its_imports() {
        let files = [
            ("lib.rs", "mod a; mod b; mod c; use a::f; pub use b::B;"),
            ("a.rs", "use crate::B; fn f() {} // crate::c::C"),
            ("b.rs", "pub struct B; fn g() { let text = \"crate::c::C\"; super::a::f(); }"),
            ("c.rs", "use crate::a::f; struct C;"),
        ];
        let sources = files.map(|(file, text)| (file.to_owned(), text.to_owned())).into();
        let error = "files import from each other in a circle:\n  a.rs imports crate::B from b.rs\n  \
                     b.rs imports super::a::f from a.rs";
        assert_eq!(check(&imports(&sources, "lib.rs").unwrap()), [error]);
    }
}
