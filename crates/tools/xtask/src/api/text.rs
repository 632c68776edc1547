//! Formats a declaration as one line, which does not depend on its layout or on the private modules that it names.

use quote::ToTokens;
use syn::Attribute;

/// Formats code.
pub(super) fn text(code: impl ToTokens) -> String {
    let code = code
        .to_token_stream()
        .to_string()
        .replace('(', "( ")
        .replace('[', "[ ")
        .replace(" :: ", "::");
    let line = code
        .split_whitespace()
        .map(without_own_modules)
        .collect::<Vec<_>>()
        .join(" ");
    let line = ["(", "[", "<", "&", "?"]
        .iter()
        .fold(line, |line, sign| line.replace(&format!("{sign} "), sign));
    let line = ["(", ")", "<", ">", ",", ":", ";"]
        .iter()
        .fold(line, |line, sign| line.replace(&format!(" {sign}"), sign));
    let line = [",", ":", "=", "->"].iter().fold(line, |line, sign| {
        line.replace(&format!("{sign}("), &format!("{sign} ("))
    });
    // The commas come and go with line breaks, and callers do not see whether a parameter is `mut`.
    let noise = [
        (",)", ")"),
        (",>", ">"),
        (", }", " }"),
        ("(mut ", "("),
        (", mut ", ", "),
    ];
    noise
        .iter()
        .fold(line, |line, (from, to)| line.replace(from, to))
        .trim_end_matches(',')
        .to_owned()
}

/// Formats the attributes that matter to users, each after a space.
pub(super) fn attributes(attributes: &[Attribute]) -> String {
    let shown = attributes
        .iter()
        .filter_map(|attribute| match text(attribute.path()).as_str() {
            "cfg" | "cfg_attr" | "default" | "derive" | "from" | "non_exhaustive" | "repr" => {
                Some(text(&attribute.meta))
            }
            "deprecated" => Some("deprecated".to_owned()),
            _ => Some(text(&attribute.meta)).filter(|attribute| attribute == "doc(hidden)"),
        });
    shown.map(|attribute| format!(" #[{attribute}]")).collect()
}

/// Shortens a path such as `crate::lease::Lease` to `Lease`.
fn without_own_modules(mut path: &str) -> &str {
    if ["crate::", "self::", "super::"]
        .iter()
        .any(|start| path.starts_with(start))
    {
        while let Some((_, rest)) = path
            .split_once("::")
            .filter(|_| path.starts_with(char::is_lowercase))
        {
            path = rest;
        }
    }
    path
}
