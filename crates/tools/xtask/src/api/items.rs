//! Finds the public items of a library in its sources.
//!
//! The lints `unreachable_pub` and `unnameable_types` see to it that exactly the items which users can name are `pub`. So
//! no name has to be resolved. Macros are not expanded.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use quote::{ToTokens, quote};
use syn::{
    Attribute, Fields, Generics, Ident, ImplItem, Item, ItemImpl, ItemMod, TraitItem, UseTree,
    Visibility,
};

use super::text::{attributes, text};

/// Returns a line for each public path, item and member. It begins with the path, or with the name of the item.
pub(super) fn public(root: &Path) -> Result<BTreeSet<String>, String> {
    let mut api = Api::default();
    let module = Module {
        folder: root.parent().unwrap_or(root),
        path: Some("crate"),
        conditions: "",
    };
    api.items(&parse(root)?, module)?;
    let is_private = |word: &str| api.private.contains(word) && !api.public.contains(word);
    let impls = api
        .impls
        .iter()
        .filter(|(head, _)| !head.split(is_sign).any(is_private));
    api.lines.extend(impls.map(|(_, line)| line.clone()));
    Ok(api.lines)
}

#[derive(Default)]
struct Api {
    lines: BTreeSet<String>,
    /// The lines of `impl` blocks, each with the head of its block. They are public unless that names a private item.
    impls: Vec<(String, String)>,
    public: BTreeSet<String>,
    private: BTreeSet<String>,
}

#[derive(Clone, Copy)]
struct Module<'a> {
    /// Where the files of its modules are.
    folder: &'a Path,
    /// The path by which users name its items, if there is one.
    path: Option<&'a str>,
    /// Its `cfg` attributes, and those of the modules around it.
    conditions: &'a str,
}

impl Api {
    fn items(&mut self, items: &[Item], module: Module<'_>) -> Result<(), String> {
        for item in items {
            match item {
                Item::Mod(child) if !is_internal(&child.attrs) => {
                    self.module(child, items, module)?;
                }
                Item::Impl(block) if !is_internal(&block.attrs) => self.block(block, module),
                Item::Use(import) if is_pub(&import.vis) => {
                    for name in imported(&import.tree) {
                        self.export(&name, &attributes(&import.attrs), module);
                    }
                }
                Item::Macro(item)
                    if item
                        .attrs
                        .iter()
                        .any(|it| it.path().is_ident("macro_export")) =>
                {
                    self.lines.insert(format!(
                        "crate::{}!{}",
                        text(&item.ident),
                        attributes(&item.attrs)
                    ));
                }
                item => self.definition(item, module),
            }
        }
        Ok(())
    }

    fn module(
        &mut self,
        child: &ItemMod,
        siblings: &[Item],
        parent: Module<'_>,
    ) -> Result<(), String> {
        let name = child.ident.to_string();
        let exports_all = |item: &Item| matches!(item, Item::Use(it) if is_pub(&it.vis) && imported(&it.tree).contains(&all_of(&name)));
        let path = if is_pub(&child.vis) {
            self.export(&name, &attributes(&child.attrs), parent);
            // Within a private module, it is exported by a `pub use`, which has a line of its own.
            Some(
                parent
                    .path
                    .map_or_else(|| name.clone(), |path| format!("{path}::{name}")),
            )
        } else {
            parent
                .path
                .filter(|_| siblings.iter().any(exports_all))
                .map(str::to_owned)
        };
        let own = child
            .attrs
            .iter()
            .filter(|attribute| attribute.path().is_ident("cfg"));
        let conditions = own.fold(parent.conditions.to_owned(), |all, it| {
            format!("{all} #[{}]", text(&it.meta))
        });
        let folder = parent.folder.join(&name);
        let module = Module {
            folder: &folder,
            path: path.as_deref(),
            conditions: &conditions,
        };
        match &child.content {
            Some((_, items)) => self.items(items, module),
            None if folder.join("mod.rs").exists() => {
                self.items(&parse(&folder.join("mod.rs"))?, module)
            }
            None => self.items(&parse(&folder.with_extension("rs"))?, module),
        }
    }

    fn export(&mut self, name: &str, attributes: &str, module: Module<'_>) {
        self.lines.extend(
            module
                .path
                .map(|path| format!("{path}::{name}{attributes}{}", module.conditions)),
        );
    }

    fn definition(&mut self, item: &Item, module: Module<'_>) {
        let Some((attrs, visibility, name, head)) = declaration(item) else {
            return;
        };
        if !is_pub(visibility) || is_internal(attrs) {
            // A function or a constant may be called like a module in the head of an `impl` block.
            if !matches!(item, Item::Fn(_) | Item::Const(_) | Item::Static(_)) {
                self.private.insert(name.to_string());
            }
            return;
        }
        self.public.insert(name.to_string());
        self.export(&name.to_string(), "", module);
        self.lines.insert(format!(
            "{name} = {head}{}{}",
            attributes(attrs),
            module.conditions
        ));
        self.lines.extend(
            members(item)
                .iter()
                .map(|member| format!("{name}: {member}")),
        );
    }

    fn block(&mut self, block: &ItemImpl, module: Module<'_>) {
        let (target, generics, clause) = (
            text(&block.self_ty),
            &block.generics,
            &block.generics.where_clause,
        );
        let implemented = block.trait_.as_ref().map(|(path, _)| path);
        let head = text(quote!(impl #generics #implemented #clause));
        let members = block.items.iter().filter_map(|member| match member {
            ImplItem::Fn(it) if is_pub(&it.vis) => Some(text(&it.sig) + &attributes(&it.attrs)),
            ImplItem::Const(it) if is_pub(&it.vis) => Some(format!(
                "const {}: {}{}",
                it.ident,
                text(&it.ty),
                attributes(&it.attrs)
            )),
            ImplItem::Type(it) => Some(format!("type {} = {}", it.ident, text(&it.ty))),
            _ => None,
        });
        let members = members.map(|member| {
            if head == "impl" {
                member
            } else {
                format!("{head} {{ {member} }}")
            }
        });
        for line in members.chain(implemented.map(|_| head.clone())) {
            let line = format!(
                "{target}: {line}{}{}",
                attributes(&block.attrs),
                module.conditions
            );
            self.impls
                .push((format!("{} {target}", text(implemented)), line));
        }
    }
}

/// Returns the attributes, visibility and name of an item, and its declaration without members.
fn declaration(item: &Item) -> Option<(&[Attribute], &Visibility, &Ident, String)> {
    let head = |keyword: &dyn ToTokens, generics: &Generics| {
        let clause = &generics.where_clause;
        text(quote!(#keyword #generics #clause))
    };
    Some(match item {
        Item::Const(it) => (
            &it.attrs,
            &it.vis,
            &it.ident,
            format!("const {}", text(&it.ty)),
        ),
        Item::Static(it) => (
            &it.attrs,
            &it.vis,
            &it.ident,
            format!("static {}", text(&it.ty)),
        ),
        Item::Fn(it) => (&it.attrs, &it.vis, &it.sig.ident, text(&it.sig)),
        Item::Enum(it) => (
            &it.attrs,
            &it.vis,
            &it.ident,
            head(&it.enum_token, &it.generics),
        ),
        Item::Struct(it) => (
            &it.attrs,
            &it.vis,
            &it.ident,
            head(&it.struct_token, &it.generics),
        ),
        Item::Trait(it) => (
            &it.attrs,
            &it.vis,
            &it.ident,
            head(&it.trait_token, &it.generics),
        ),
        Item::Type(it) => (
            &it.attrs,
            &it.vis,
            &it.ident,
            head(&it.type_token, &it.generics) + " " + &text(&it.ty),
        ),
        _ => return None,
    })
}

/// Returns the fields of a struct, the variants of an enum, or the bounds and items of a trait.
fn members(item: &Item) -> Vec<String> {
    match item {
        Item::Struct(item) => {
            let fields = item.fields.iter().zip(fields(&item.fields));
            fields
                .map(|(it, field)| {
                    if is_pub(&it.vis) {
                        format!("field {field}")
                    } else {
                        "private fields".to_owned()
                    }
                })
                .collect()
        }
        Item::Enum(item) => {
            let variants = item.variants.iter().map(|it| {
                let fields = if it.fields.is_empty() {
                    String::new()
                } else {
                    format!(" {{ {} }}", fields(&it.fields).join(", "))
                };
                format!("variant {}{fields}{}", it.ident, attributes(&it.attrs))
            });
            variants.collect()
        }
        Item::Trait(item) => {
            let members = item.items.iter().map(|member| {
                let (attrs, is_provided, head) = match member {
                    TraitItem::Fn(it) => (&it.attrs, it.default.is_some(), text(&it.sig)),
                    TraitItem::Const(it) => (
                        &it.attrs,
                        it.default.is_some(),
                        format!("const {}: {}", it.ident, text(&it.ty)),
                    ),
                    TraitItem::Type(it) => (
                        &it.attrs,
                        false,
                        format!(
                            "type {}{}: {}",
                            it.ident,
                            text(&it.generics),
                            text(&it.bounds)
                        ),
                    ),
                    other => return text(other),
                };
                format!(
                    "{} {head}{}",
                    if is_provided { "provided" } else { "required" },
                    attributes(attrs)
                )
            });
            item.supertraits
                .iter()
                .map(|bound| format!("bound {}", text(bound)))
                .chain(members)
                .collect()
        }
        _ => Vec::new(),
    }
}

fn fields(fields: &Fields) -> Vec<String> {
    let named = fields.members().zip(fields);
    named
        .map(|(name, it)| format!("{}: {}{}", text(name), text(&it.ty), attributes(&it.attrs)))
        .collect()
}

/// Returns the names that an import gives.
fn imported(tree: &UseTree) -> Vec<String> {
    match tree {
        UseTree::Path(path) => {
            let names = imported(&path.tree)
                .into_iter()
                .map(|name| match name.as_str() {
                    "*" => all_of(&path.ident.to_string()),
                    "self" => path.ident.to_string(),
                    _ => name,
                });
            names.collect()
        }
        UseTree::Group(group) => group.items.iter().flat_map(imported).collect(),
        UseTree::Rename(it) => vec![format!("{} = {}", it.rename, it.ident)],
        UseTree::Name(_) | UseTree::Glob(_) => vec![text(tree)],
    }
}

fn all_of(module: &str) -> String {
    format!("* = {module}::*")
}

/// Whether an item is for tests, or has `pub` items that users cannot reach.
fn is_internal(attributes: &[Attribute]) -> bool {
    attributes
        .iter()
        .map(|attribute| text(&attribute.meta))
        .any(|attribute| {
            attribute == "cfg(test)"
                || attribute.starts_with("cfg(all(test,")
                || attribute.starts_with("allow(") && attribute.contains("unreachable_pub")
        })
}

const fn is_pub(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

fn is_sign(letter: char) -> bool {
    !letter.is_alphanumeric() && letter != '_'
}

fn parse(file: &Path) -> Result<Vec<Item>, String> {
    let source =
        fs::read_to_string(file).map_err(|error| format!("{}: {error}", file.display()))?;
    Ok(syn::parse_file(&source)
        .map_err(|error| format!("{}: {error}", file.display()))?
        .items)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cleanup::temporary_folder;

    fn listing(source: &str) -> Vec<String> {
        let file = temporary_folder().unwrap().join("lib.rs");
        fs::write(&file, source).unwrap();
        public(&file).unwrap().into_iter().collect()
    }

    const SOURCE: &str = "
        mod inner {
            #[derive(Clone)] pub struct A { pub x: u8, y: u16 }
            impl A { pub fn f(self, e: E) { body() } fn g() {} }
            impl Iterator for A { type Item = u32; }
            struct Private;
            impl From<Private> for A {}
        }
        pub use inner::A;
        #[non_exhaustive] pub enum E { V(u64) }
        pub trait T: Send { fn h() {} }
        #[cfg(test)] mod tests;
    ";

    #[test]
    fn public_changes_show() {
        for (from, to) in [
            ("mod inner", "#[cfg(unix)] mod inner"),
            ("mod inner", "pub mod inner"),
            ("Clone", "Debug"),
            ("u8", "i8"),
            (", y: u16", ""),
            ("(self", "(&self"),
            ("fn g", "pub fn g"),
            ("u32", "i32"),
            ("From<Private>", "From<E>"),
            ("inner::A", "inner::A as B"),
            ("#[non_exhaustive]", ""),
            ("u64", "i64"),
            ("Send", "Send + Sync"),
            ("h() {}", "h();"),
        ] {
            assert_ne!(
                listing(&SOURCE.replace(from, to)),
                listing(SOURCE),
                "{from} to {to}"
            );
        }
    }

    #[test]
    fn private_changes_do_not_show() {
        for (from, to) in [
            ("inner", "other"),
            ("y: u16", "z: i16, w: u8"),
            ("(self, e: E)", "(mut self, e: crate::a::E,)"),
            ("body", "other"),
            ("fn g", "pub(crate) fn k"),
            ("Private", "Other"),
            ("V(", "/** A comment. */ V("),
        ] {
            assert!(SOURCE.contains(from));
            assert_eq!(
                listing(&SOURCE.replace(from, to)),
                listing(SOURCE),
                "{from} to {to}"
            );
        }
    }
}
