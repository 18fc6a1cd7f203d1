//! Lists what `synod-sdk` exports, one item on each line, so that a break shows in a diff.
//!
//! rustdoc's JSON needs a nightly compiler, so this follows the re-exports through the source. An item
//! that a macro makes, or that another project defines, is listed by its name alone.

mod modules;

use std::collections::BTreeSet;

use syn::spanned::Spanned;
use syn::{Attribute, Fields, ImplItem, Item, TraitItem, Type, Visibility};

use crate::Repository;
use modules::{Modules, Path, imports, name_of};

/// The file that has the list as it was last reviewed.
pub const FILE: &str = "released/sdk.txt";

/// The mark of an exported item without a doc comment. The compiler cannot demand one, because most
/// items are defined in crates that also have public items for synod alone.
pub const UNDOCUMENTED: &str = "lacks a doc comment:";

/// The list for the SDK in `repository`.
pub fn list(repository: &Repository) -> String {
    let mut listing = Listing { modules: &Modules::read(repository), lines: BTreeSet::new() };
    listing.module("synod_sdk", &["synod_sdk".into()]);
    listing.lines.into_iter().map(|line| line + "\n").collect()
}

struct Listing<'a> {
    modules: &'a Modules,
    lines: BTreeSet<String>,
}

impl Listing<'_> {
    /// Lists the public names of `module`, which users know as `shown`.
    fn module(&mut self, shown: &str, module: &[String]) {
        for item in self.modules.items(module) {
            let names = match item {
                Item::Use(import) if is_shown(&import.vis, &import.attrs) => {
                    imports(&import.tree).into_iter().map(|(name, _)| name).collect()
                }
                _ => Vec::from_iter(name_of(item).filter(|_| is_item_shown(item))),
            };
            for name in names {
                let shown = format!("{shown}::{name}");
                match self.modules.resolve(module, &[name]) {
                    Some(path) => self.definition(&shown, &path),
                    None => drop(self.lines.insert(shown)),
                }
            }
        }
    }

    fn definition(&mut self, shown: &str, path: &Path) {
        let (name, module) = path.split_last().expect("a path has a name");
        let mut parts = Vec::new();
        for item in self.modules.items(module) {
            match item {
                _ if name_of(item).as_ref() != Some(name) => {}
                Item::Mod(_) => self.module(shown, path),
                _ => parts.extend(describe(item).into_iter().chain(undocumented(item))),
            }
        }

        // Methods may be in any module of the type's crate.
        for (module, block) in self.modules.impls(&path[0]) {
            let Type::Path(own) = &*block.self_ty else { continue };
            let own = Vec::from_iter(own.path.segments.iter().map(|part| part.ident.to_string()));
            if self.modules.resolve(module, &own).as_ref() != Some(path) {
                continue;
            }
            if let Some((implemented, _)) = &block.trait_ {
                parts.push(format!("impl {}", text(implemented)));
            }
            parts.extend(block.items.iter().filter_map(describe_member));
            parts.extend(block.items.iter().filter_map(|member| match member {
                ImplItem::Fn(method) if is_shown(&method.vis, &method.attrs) => {
                    lacks_comment(&method.sig.ident, &method.attrs)
                }
                _ => None,
            }));
        }
        self.lines.extend(parts.into_iter().map(|part| format!("{shown}  {part}")));
    }
}

fn describe(item: &Item) -> Vec<String> {
    let mut parts = Vec::new();
    match item {
        Item::Fn(function) => parts.push(text(&function.sig)),
        Item::Const(constant) => parts.push(format!("const: {}", text(&constant.ty))),
        Item::Static(value) => parts.push(format!("static: {}", text(&value.ty))),
        Item::Type(alias) => {
            parts.push(format!("type{} = {}", text(&alias.generics), text(&alias.ty)));
        }
        Item::Struct(record) => {
            parts.push(format!("struct{}", text(&record.generics)));
            parts.extend(promises(&record.attrs));
            parts.extend(describe_fields(&record.fields));
        }
        Item::Enum(choice) => {
            parts.push(format!("enum{}", text(&choice.generics)));
            parts.extend(promises(&choice.attrs));
            for variant in choice.variants.iter().filter(|variant| !is_hidden(&variant.attrs)) {
                parts.push(
                    format!("variant {} {}", variant.ident, text(&variant.fields)).trim().into(),
                );
            }
        }
        Item::Trait(interface) => {
            let bounds = Vec::from_iter(interface.supertraits.iter().map(text)).join(" + ");
            parts.push(format!("trait{}: {bounds}", text(&interface.generics)).trim().into());
            parts.extend(interface.items.iter().map(|member| match member {
                TraitItem::Fn(method) if method.default.is_some() => {
                    format!("provided {}", text(&method.sig))
                }
                other => text(other),
            }));
        }
        _ => {}
    }
    parts
}

/// A line for the item, and for each of its fields, variants and methods, that lacks a doc comment.
fn undocumented(item: &Item) -> Vec<String> {
    let mut named = Vec::new();
    match item {
        Item::Fn(function) => named.push((&function.sig.ident, &function.attrs)),
        Item::Const(constant) => named.push((&constant.ident, &constant.attrs)),
        Item::Type(alias) => named.push((&alias.ident, &alias.attrs)),
        Item::Struct(record) => {
            named.push((&record.ident, &record.attrs));
            let fields = record.fields.iter().filter(|field| is_shown(&field.vis, &field.attrs));
            named.extend(fields.filter_map(|field| Some((field.ident.as_ref()?, &field.attrs))));
        }
        Item::Enum(choice) => {
            named.push((&choice.ident, &choice.attrs));
            named.extend(choice.variants.iter().map(|variant| (&variant.ident, &variant.attrs)));
        }
        Item::Trait(interface) => {
            named.push((&interface.ident, &interface.attrs));
            named.extend(interface.items.iter().filter_map(|member| match member {
                TraitItem::Fn(method) => Some((&method.sig.ident, &method.attrs)),
                _ => None,
            }));
        }
        _ => {}
    }
    named.into_iter().filter_map(|(name, attributes)| lacks_comment(name, attributes)).collect()
}

fn lacks_comment(name: &syn::Ident, attributes: &[Attribute]) -> Option<String> {
    let has_comment = attributes.iter().any(|attribute| attribute.path().is_ident("doc"));
    (!has_comment).then(|| format!("{UNDOCUMENTED} {name}"))
}

fn describe_fields(fields: &Fields) -> impl Iterator<Item = String> {
    fields.iter().enumerate().map(|(position, field)| match &field.ident {
        // With such a field, users cannot write a literal of the type.
        _ if !is_shown(&field.vis, &field.attrs) => "has private fields".into(),
        Some(name) => format!("field {name}: {}", text(&field.ty)),
        None => format!("field {position}: {}", text(&field.ty)),
    })
}

fn describe_member(member: &ImplItem) -> Option<String> {
    match member {
        ImplItem::Fn(method) if is_shown(&method.vis, &method.attrs) => Some(text(&method.sig)),
        ImplItem::Const(constant) if is_shown(&constant.vis, &constant.attrs) => {
            Some(format!("const {}: {}", constant.ident, text(&constant.ty)))
        }
        _ => None,
    }
}

/// The attributes on which a user's program can depend.
fn promises(attributes: &[Attribute]) -> impl Iterator<Item = String> {
    let is_promise = |attribute: &&Attribute| {
        attribute.path().is_ident("derive") || attribute.path().is_ident("non_exhaustive")
    };
    attributes.iter().filter(is_promise).map(|attribute| text(&attribute.meta))
}

fn is_item_shown(item: &Item) -> bool {
    match item {
        Item::Const(item) => is_shown(&item.vis, &item.attrs),
        Item::Enum(item) => is_shown(&item.vis, &item.attrs),
        Item::Fn(item) => is_shown(&item.vis, &item.attrs),
        Item::Mod(item) => is_shown(&item.vis, &item.attrs),
        Item::Static(item) => is_shown(&item.vis, &item.attrs),
        Item::Struct(item) => is_shown(&item.vis, &item.attrs),
        Item::Trait(item) => is_shown(&item.vis, &item.attrs),
        Item::Type(item) => is_shown(&item.vis, &item.attrs),
        _ => false,
    }
}

fn is_shown(visibility: &Visibility, attributes: &[Attribute]) -> bool {
    matches!(visibility, Visibility::Public(_)) && !is_hidden(attributes)
}

fn is_hidden(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|attribute| {
        attribute.meta.require_list().is_ok_and(|list| list.tokens.to_string() == "hidden")
    })
}

/// The source of a piece of syntax on one line, without its comments and attributes.
fn text(syntax: &impl Spanned) -> String {
    let source = syntax.span().source_text().unwrap_or_default();
    let code = source.lines().map(str::trim).filter(|line| !line.starts_with(['/', '#']));

    // rustfmt breaks a long list into lines, which must not look like a change.
    Vec::from_iter(code).join(" ").replace("( ", "(").replace(", )", ")").replace(", }", " }")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::repository::{Dependency, Package};

    fn list_of(inner: &str) -> String {
        let mut repository = Repository::of_files(&[
            ("sdk/src/lib.rs", "pub mod kv { pub use synod_kv::Entry as Row; }"),
            ("kv/src/lib.rs", "mod entry; pub use entry::Entry; pub struct Internal;"),
            ("kv/src/entry.rs", inner),
        ]);
        for home in ["sdk", "kv"] {
            let name = format!("synod-{home}");
            let kv = Dependency {
                name: "synod-kv".into(),
                called: String::new(),
                home: None,
                dev: false,
            };
            repository.packages.push(Package {
                name,
                home: home.into(),
                dependencies: vec![kv],
                roots: vec![],
            });
        }
        list(&repository)
    }

    #[test]
    fn the_list_follows_a_reexport_to_its_public_fields_and_methods() {
        let inner = "#[doc = \"\"] pub struct Entry { #[doc = \"\"]\npub key: u8, age: u8 }
            impl Entry { #[doc = \"\"] pub fn len(&self) -> usize { 1 } fn hidden() {} }";
        assert_eq!(
            list_of(inner),
            "synod_sdk::kv::Row  field key: u8\n\
             synod_sdk::kv::Row  fn len(&self) -> usize\n\
             synod_sdk::kv::Row  has private fields\n\
             synod_sdk::kv::Row  struct\n"
        );
        assert_ne!(list_of(&inner.replace("key", "name")), list_of(inner));
        assert_eq!(list_of(&inner.replace("age", "years")), list_of(inner));
    }

    #[test]
    fn an_export_without_a_doc_comment_is_marked() {
        let list = list_of("/// A row.\npub struct Entry { pub key: u8, age: u8 }");
        let marked = list.lines().filter_map(|line| line.split_once(UNDOCUMENTED));
        assert_eq!(Vec::from_iter(marked.map(|(_, name)| name)), [" key"]);
    }
}
