//! The modules of the workspace's libraries, and the definition that a name refers to.

use std::collections::BTreeMap;

use syn::{Item, ItemImpl, UseTree};

use crate::Repository;

/// The name of a crate, followed by those of modules and of an item.
pub(super) type Path = Vec<String>;

pub(super) struct Modules(BTreeMap<Path, Vec<Item>>);

impl Modules {
    /// Reads the SDK and the crates that it depends on.
    pub(super) fn read(repository: &Repository) -> Self {
        let mut modules = Self(BTreeMap::new());
        let mut open = vec!["synod-sdk"];
        while let Some(name) = open.pop() {
            let root = vec![name.replace('-', "_")];
            let Some(package) = repository.packages.iter().find(|package| package.name == name)
            else {
                continue;
            };
            if modules.0.contains_key(&root) {
                continue;
            }

            let folder = format!("{}/src", package.home);
            modules.add(repository, root, &folder, parse(repository, &format!("{folder}/lib.rs")));
            let used = package.dependencies.iter().filter(|dependency| !dependency.dev);
            open.extend(used.map(|dependency| dependency.name.as_str()));
        }
        modules
    }

    fn add(&mut self, repository: &Repository, module: Path, folder: &str, mut items: Vec<Item>) {
        for item in &mut items {
            let Item::Mod(inner) = item else { continue };
            let name = inner.ident.to_string();
            let folder = format!("{folder}/{name}");
            let items = match inner.content.take() {
                _ if name == "tests" => continue,
                Some((_, items)) => items,
                None => [".rs", "/mod.rs"]
                    .iter()
                    .flat_map(|ending| parse(repository, &format!("{folder}{ending}")))
                    .collect(),
            };
            self.add(repository, [&module[..], &[name]].concat(), &folder, items);
        }
        self.0.insert(module, items);
    }

    pub(super) fn items(&self, module: &[String]) -> &[Item] {
        self.0.get(module).map_or(&[], Vec::as_slice)
    }

    /// The `impl` blocks of a crate, each with its module.
    pub(super) fn impls(&self, library: &str) -> Vec<(&Path, &ItemImpl)> {
        let mut blocks = Vec::new();
        for (module, items) in self.0.iter().filter(|(module, _)| module[0] == library) {
            for item in items {
                if let Item::Impl(block) = item {
                    blocks.push((module, block));
                }
            }
        }
        blocks
    }

    /// The definition that `path` means in `module`, if the workspace has it.
    pub(super) fn resolve(&self, module: &[String], path: &[String]) -> Option<Path> {
        let mut found = module.to_vec();
        for name in path {
            found = match name.as_str() {
                "self" => found,
                "super" => found.split_last()?.1.to_vec(),
                "crate" => found[..1].to_vec(),
                _ if self.0.contains_key(std::slice::from_ref(name)) => vec![name.clone()],
                _ => self.member(&found, name)?,
            };
        }
        Some(found)
    }

    fn member(&self, module: &[String], name: &str) -> Option<Path> {
        let items = self.items(module);
        if items.iter().any(|item| name_of(item).as_deref() == Some(name)) {
            return Some([module, &[name.into()]].concat());
        }
        for item in items {
            let Item::Use(import) = item else { continue };
            for (imported, path) in imports(&import.tree) {
                // `use postcard::{self}` would otherwise refer to itself.
                if imported == name && path[0] != name {
                    return self.resolve(module, &path);
                }
            }
        }
        None
    }
}

fn parse(repository: &Repository, file: &str) -> Vec<Item> {
    let parsed = repository.files.get(file).and_then(|text| syn::parse_file(text).ok());
    parsed.map(|file| file.items).unwrap_or_default()
}

pub(super) fn name_of(item: &Item) -> Option<String> {
    let name = match item {
        Item::Const(item) => &item.ident,
        Item::Enum(item) => &item.ident,
        Item::Fn(item) => &item.sig.ident,
        Item::Mod(item) => &item.ident,
        Item::Static(item) => &item.ident,
        Item::Struct(item) => &item.ident,
        Item::Trait(item) => &item.ident,
        Item::Type(item) => &item.ident,
        _ => return None,
    };
    Some(name.to_string())
}

/// The names that a `use` brings into scope, each with its path.
pub(super) fn imports(tree: &UseTree) -> Vec<(String, Path)> {
    match tree {
        UseTree::Name(name) => vec![(name.ident.to_string(), vec![name.ident.to_string()])],
        UseTree::Rename(name) => vec![(name.rename.to_string(), vec![name.ident.to_string()])],
        UseTree::Glob(_) => vec![("*".into(), vec!["*".into()])],
        UseTree::Group(group) => group.items.iter().flat_map(imports).collect(),
        UseTree::Path(outer) => {
            let mut inner = imports(&outer.tree);
            for (name, path) in &mut inner {
                if name == "self" {
                    *name = outer.ident.to_string();
                }
                path.insert(0, outer.ident.to_string());
            }
            inner
        }
    }
}
