//! The purity of engines and services: what [pure crates](layers::is_pure) may not name.
//!
//! Their `clippy.toml` bans the same by type where the compiler can tell; this check also sees
//! macros, floats, and a missing `no_std`. Tests inside a crate are exempt.

use proc_macro2::{TokenStream, TokenTree};
use syn::visit::{self, Visit};

use crate::layers::{self, PURE_LAYERS};
use crate::{Finding, Repository};

/// Names that would let chance, time or the machine decide a result.
const BANNED: &[(&str, &str)] = &[
    ("std", "use core and alloc, so that nothing impure compiles"),
    ("HashMap", "its order differs from run to run; use BTreeMap"),
    ("HashSet", "its order differs from run to run; use BTreeSet"),
    ("RandomState", "hash seeds are random; use core/codec's hash"),
    ("SystemTime", "the driver supplies the time; use the context's now"),
    ("thread", "engines do not know threads"),
    ("f32", "floats differ between machines; use integers"),
    ("f64", "floats differ between machines; use integers"),
    ("as_ptr", "no result may depend on an address"),
];

/// Exceptions to the ban: file, name and reason.
const ALLOWED: &[(&str, &str, &str)] = &[];

/// Reports banned names, float literals, crates that are not `no_std`, and layers without
/// the common `clippy.toml`.
pub fn check(repository: &Repository) -> Vec<Finding> {
    let mut findings = check_with(repository, ALLOWED);
    findings.extend(check_clippy(repository));
    findings
}

fn check_with(repository: &Repository, allowed: &[(&str, &str, &str)]) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut used = Vec::new();
    for (path, text) in repository.ending_in(".rs").filter(|(path, _)| is_pure(repository, path)) {
        let Ok(file) = syn::parse_file(text) else { continue };
        let mut names = Names::default();
        names.visit_file(&file);
        for (name, line) in names.found {
            if allowed.iter().any(|(file, allowed, _)| (*file, *allowed) == (path, name.as_str())) {
                used.push((path, name));
            } else if let Some((_, why)) = BANNED.iter().find(|(banned, _)| *banned == name) {
                findings.push(Finding::at(path, line, format!("`{name}`: {why}")));
            }
        }
        let has_code = !file.items.is_empty();
        if has_code && path.ends_with("/src/lib.rs") && !text.contains("\n#![no_std]\n") {
            if allowed.iter().any(|(file, name, _)| (*file, *name) == (path, "no_std")) {
                used.push((path, "no_std".to_string()));
            } else {
                findings.push(Finding::about(
                    path,
                    "lacks `#![no_std]`, which keeps what is impure from compiling",
                ));
            }
        }
    }
    for (path, name, _) in allowed {
        if !used.iter().any(|(file, used)| file == path && used == name) {
            let what =
                format!("`{name}` is allowed in xtask/src/purity.rs but not used; remove it");
            findings.push(Finding::about(path, what));
        }
    }
    findings
}

/// Clippy reads only the nearest `clippy.toml`, so each pure layer and each pure crate of a service
/// has a copy.
fn check_clippy(repository: &Repository) -> Vec<Finding> {
    let config = |folder: &str| repository.files.get(&format!("{folder}/clippy.toml"));
    let homes = repository.packages.iter().map(|package| package.home.as_str());
    let crates =
        homes.filter(|home| home.starts_with("services/") && layers::is_pure(repository, home));
    let folders = PURE_LAYERS.iter().copied().chain(crates);
    let strays = folders.filter(|folder| config(folder) != config(PURE_LAYERS[0]));
    let what = || format!("differs from that of {}; link to it", PURE_LAYERS[0]);
    strays.map(|folder| Finding::about(&format!("{folder}/clippy.toml"), what())).collect()
}

fn is_pure(repository: &Repository, path: &str) -> bool {
    path.split_once("/src/").is_some_and(|(home, _)| layers::is_pure(repository, home))
}

/// The names outside of tests, with their lines; a float literal counts as `f64`.
#[derive(Default)]
struct Names {
    found: Vec<(String, usize)>,
}

impl Names {
    fn tokens(&mut self, tokens: TokenStream) {
        let mut after_dot = false;
        for token in tokens {
            match &token {
                TokenTree::Ident(name) => {
                    self.found.push((name.to_string(), name.span().start().line));
                }
                TokenTree::Group(group) => self.tokens(group.stream()),
                // `pair.0.1` reads as a float after a dot.
                TokenTree::Literal(literal) if !after_dot => {
                    if syn::parse_str::<syn::LitFloat>(&literal.to_string()).is_ok() {
                        self.found.push(("f64".into(), literal.span().start().line));
                    }
                }
                TokenTree::Literal(_) | TokenTree::Punct(_) => {}
            }
            after_dot = matches!(&token, TokenTree::Punct(dot) if dot.as_char() == '.');
        }
    }
}

impl<'ast> Visit<'ast> for Names {
    fn visit_item(&mut self, item: &'ast syn::Item) {
        if !is_test(item) {
            visit::visit_item(self, item);
        }
    }

    fn visit_ident(&mut self, name: &'ast proc_macro2::Ident) {
        self.found.push((name.to_string(), name.span().start().line));
    }

    fn visit_lit_float(&mut self, float: &'ast syn::LitFloat) {
        self.found.push(("f64".into(), float.span().start().line));
    }

    fn visit_macro(&mut self, call: &'ast syn::Macro) {
        visit::visit_macro(self, call);
        self.tokens(call.tokens.clone());
    }
}

fn is_test(item: &syn::Item) -> bool {
    let attributes = match item {
        syn::Item::Mod(item) => &item.attrs,
        syn::Item::Use(item) => &item.attrs,
        syn::Item::ExternCrate(item) => &item.attrs,
        syn::Item::Fn(item) => &item.attrs,
        _ => return false,
    };
    attributes.iter().any(|attribute| match &attribute.meta {
        syn::Meta::List(list) => list.path.is_ident("cfg") && list.tokens.to_string() == "test",
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str = "//! Pure.\n#![no_std]\n";

    fn findings(body: &str) -> Vec<String> {
        let text = format!("{HEAD}{body}\n");
        let repository = Repository::of_files(&[("core/a/src/lib.rs", &text)]);
        check_with(&repository, &[]).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn every_banned_name_is_caught() {
        for (name, why) in BANNED {
            let found = findings(&format!("use a::{name};"));
            assert_eq!(found, [format!("core/a/src/lib.rs:3: `{name}`: {why}")]);
        }
    }

    #[test]
    fn impurity_is_caught_wherever_it_stands() {
        for body in [
            "fn f() { std::fs::read(\"a\"); }",
            "use std::{env, time::Instant};",
            "fn f() { println!(\"{:?}\", std::env::args()); }",
            "const SHARE: i64 = (0.5 * 8) as i64;",
            "fn f() { assert!(share > 0.5); }",
            "struct A { share: f64 }",
            "macro_rules! a { () => { std::thread::park() } }",
        ] {
            assert_ne!(findings(body), [""; 0], "{body}");
        }
    }

    #[test]
    fn words_in_comments_strings_and_tests_are_free() {
        for body in [
            "/// No std, no HashMap.\nfn f() { g(\"std::fs f64\") }",
            "fn f() -> u8 { assert!(pair.0.1 == 1); pair.0.1 }",
            "#[cfg(test)]\nmod tests { use std::collections::HashMap; }",
        ] {
            assert_eq!(findings(body), [""; 0], "{body}");
        }
    }

    #[test]
    fn other_layers_and_integration_tests_are_free() {
        let files =
            [("drivers/a/src/lib.rs", "use std::fs;"), ("core/a/tests/t.rs", "use std::fs;")];
        assert_eq!(check_with(&Repository::of_files(&files), &[]), []);
    }

    #[test]
    fn a_crate_that_is_not_no_std_is_caught() {
        let repository =
            Repository::of_files(&[("services/a/core/src/lib.rs", "//! A.\nmod b;\n")]);
        assert!(
            check_with(&repository, &[])[0]
                .to_string()
                .contains("lacks `#![no_std]`, which keeps what is impure from compiling")
        );
        assert_eq!(check_with(&repository, &[("services/a/core/src/lib.rs", "no_std", "why")]), []);
    }

    #[test]
    fn layers_with_different_clippy_configurations_are_caught() {
        let paths: Vec<_> =
            PURE_LAYERS.iter().map(|layer| format!("{layer}/clippy.toml")).collect();
        let mut files: Vec<_> = paths.iter().map(|path| (path.as_str(), "a")).collect();
        assert_eq!(check_clippy(&Repository::of_files(&files)), []);
        files[1].1 = "b";
        files.pop();
        assert_eq!(check_clippy(&Repository::of_files(&files)).len(), 2);
    }

    #[test]
    fn an_allowance_that_nobody_uses_is_caught() {
        let repository = Repository::of_files(&[("core/a/src/b.rs", "//! B.\nuse c::f64;\n")]);
        assert_eq!(check_with(&repository, &[("core/a/src/b.rs", "f64", "why")]), []);
        assert_eq!(check_with(&repository, &[("core/a/src/b.rs", "f32", "why")]).len(), 2);
    }
}
