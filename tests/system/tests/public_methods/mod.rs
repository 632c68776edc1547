//! Reads the public methods of a crate from its sources.

use std::fs;
use std::path::Path;

use syn::{Attribute, ImplItem, Item, ItemImpl, Meta, Signature, Type, Visibility};

/// A method or an associated function that the documentation shows.
pub(crate) struct PublicMethod {
    /// The name of its type.
    pub(crate) owner: String,
    pub(crate) signature: Signature,
}

/// Returns the public methods of these crates, except those of traits.
pub(crate) fn of_crates(names: &[&str]) -> Vec<PublicMethod> {
    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../crates");
    let sources = names.iter().map(|name| crates.join(name).join("src"));
    sources.flat_map(|folder| of_path(&folder)).collect()
}

fn of_path(path: &Path) -> Vec<PublicMethod> {
    if path.is_dir() {
        let entries = fs::read_dir(path).unwrap();
        return entries
            .flat_map(|entry| of_path(&entry.unwrap().path()))
            .collect();
    }
    if path.extension().is_none_or(|extension| extension != "rs") {
        return Vec::new();
    }

    let file = syn::parse_file(&fs::read_to_string(path).unwrap()).unwrap();
    let mut methods = Vec::new();
    for item in file.items {
        if let Item::Impl(block) = item {
            methods.extend(of_block(block));
        }
    }
    methods
}

fn of_block(block: ItemImpl) -> Vec<PublicMethod> {
    let Type::Path(owner) = *block.self_ty else {
        return Vec::new();
    };
    let owner = &owner.path.segments.last().unwrap().ident;

    let mut methods = Vec::new();
    for item in block.items {
        let ImplItem::Fn(method) = item else { continue };
        let is_public = matches!(method.vis, Visibility::Public(_));
        let is_hidden = block.attrs.iter().chain(&method.attrs).any(hides);
        if is_public && !is_hidden {
            methods.push(PublicMethod {
                owner: owner.to_string(),
                signature: method.sig,
            });
        }
    }
    methods
}

/// Returns whether this is `#[doc(hidden)]`.
fn hides(attribute: &Attribute) -> bool {
    let Meta::List(list) = &attribute.meta else {
        return false;
    };
    list.path.is_ident("doc") && list.tokens.to_string() == "hidden"
}
