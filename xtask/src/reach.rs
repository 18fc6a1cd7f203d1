//! Dead files: sources that nothing compiles, tests and scripts that nothing runs.

use std::collections::BTreeSet;

use syn::visit::Visit;

use crate::{Finding, Repository};

/// Reports `.rs` files that no target reaches through its `mod` declarations, tests that can
/// never run, and `tests/scripts/*.txt` that no test of the same crate names.
pub fn check(repository: &Repository) -> Vec<Finding> {
    let roots = repository.packages.iter().flat_map(|package| &package.roots);
    let mut reached = reached_from(repository, roots);
    let never_run = never_run(repository, &reached);
    for root in apart(repository) {
        follow(repository, &root, &folder_of(&root), &mut reached);
    }
    let sources = repository.ending_in(".rs").map(|(path, _)| path);
    let dead = sources.filter(|path| !reached.contains(*path)).map(|path| {
        Finding::about(
            path,
            "is not compiled; declare it with `mod` where it belongs, or delete it",
        )
    });
    let scripts = repository.ending_in(".txt").map(|(path, _)| path);
    let unused = scripts.filter(|path| is_script(path) && !is_run(repository, path)).map(|path| {
        Finding::about(path, "is not run; name it in a test of its crate, or delete it")
    });
    dead.chain(never_run).chain(unused).collect()
}

/// Reports the `compiled` files with tests or examples that `cargo test` leaves out.
fn never_run(repository: &Repository, compiled: &BTreeSet<String>) -> Vec<Finding> {
    let tested = reached_from(repository, &repository.tested_roots);
    let doctested = reached_from(repository, &repository.doctested_roots);
    let mut findings = Vec::new();
    for path in compiled {
        let text = &repository.files[path];
        if !tested.contains(path) && has_tests(text) {
            let what = "has tests that never run; move them, or give its target `test = true`";
            findings.push(Finding::about(path, what));
        }
        if !doctested.contains(path) && has_doctests(text) {
            let what = "has an example that never runs; mark it `text`, or enable `doctest`";
            findings.push(Finding::about(path, what));
        }
    }
    findings
}

/// Whether a file has a test, or code for tests only. A macro that defines tests is neither.
fn has_tests(text: &str) -> bool {
    struct Search(bool);

    impl Visit<'_> for Search {
        fn visit_attribute(&mut self, attribute: &syn::Attribute) {
            let path = attribute.path();
            self.0 |= path.segments.last().is_some_and(|name| name.ident == "test");
            self.0 |= path.is_ident("cfg")
                && attribute.parse_args::<syn::Ident>().is_ok_and(|name| name == "test");
        }
    }

    let mut search = Search(false);
    if let Ok(file) = syn::parse_file(text) {
        search.visit_file(&file);
    }
    search.0
}

/// Whether a documentation comment has a block that rustdoc would compile.
fn has_doctests(text: &str) -> bool {
    let lines = text.lines().map(str::trim);
    let comments = lines.filter_map(|line| line.strip_prefix("///").or(line.strip_prefix("//!")));
    let fences = comments.filter_map(|comment| comment.trim().strip_prefix("```"));
    // Every second fence closes a block.
    let mut languages = fences.step_by(2);
    languages.any(|language| {
        matches!(language, "" | "rust" | "no_run" | "should_panic" | "compile_fail")
    })
}

fn reached_from<'a>(
    repository: &Repository,
    roots: impl IntoIterator<Item = &'a String>,
) -> BTreeSet<String> {
    let mut reached = BTreeSet::new();
    for root in roots {
        follow(repository, root, &folder_of(root), &mut reached);
    }
    reached
}

/// The root source files of packages with their own workspace. Benchmark baselines and fuzzing
/// stay out of the main workspace.
fn apart(repository: &Repository) -> impl Iterator<Item = String> {
    let manifests = repository.ending_in("/Cargo.toml");
    let apart = manifests.filter(|(_, text)| text.lines().any(|line| line == "[workspace]"));
    let roots = apart.flat_map(|(path, text)| {
        let named = text.lines().filter_map(|line| line.strip_prefix("path = \""));
        let named = named.map(|rest| rest.trim_end_matches('"'));
        let roots = ["src/main.rs", "src/lib.rs"].into_iter().chain(named);
        let home = folder_of(path);
        // Cargo finds the programs in these folders by itself.
        let programs = repository.ending_in(".rs").map(|(path, _)| path.to_string());
        let programs = programs.filter(|path| {
            ["src/bin", "tests", "benches"]
                .iter()
                .any(|folder| folder_of(path) == format!("{home}/{folder}"))
        });
        roots.map(|root| format!("{home}/{root}")).chain(programs).collect::<Vec<_>>()
    });

    // `released/check` builds these programs in a package that it writes.
    let sources = repository.ending_in(".rs").map(|(path, _)| path.to_string());
    roots.chain(sources.filter(|path| path.starts_with("released/")))
}

fn follow(repository: &Repository, path: &str, folder: &str, reached: &mut BTreeSet<String>) {
    let Some(text) = repository.files.get(path) else { return };
    if !reached.insert(path.to_string()) {
        return;
    }
    // Parsing is the cost of this check, and few files declare a module in another file.
    let may_declare = text.lines().any(|line| line.contains("mod ") && line.contains(';'));
    if may_declare && let Ok(file) = syn::parse_file(text) {
        follow_modules(repository, &file.items, folder, reached);
    }
}

fn follow_modules(
    repository: &Repository,
    items: &[syn::Item],
    folder: &str,
    reached: &mut BTreeSet<String>,
) {
    for item in items {
        let syn::Item::Mod(module) = item else { continue };
        let inside = format!("{folder}/{}", module.ident);
        match &module.content {
            Some((_, items)) => follow_modules(repository, items, &inside, reached),
            None => {
                follow(repository, &format!("{inside}.rs"), &inside, reached);
                follow(repository, &format!("{inside}/mod.rs"), &inside, reached);
            }
        }
    }
}

fn is_script(path: &str) -> bool {
    folder_of(path).ends_with("/tests/scripts")
}

/// Whether a test beside the folder of scripts has the script's name between quotes, or as a name
/// of its own.
fn is_run(repository: &Repository, script: &str) -> bool {
    let tests = format!("{}/", folder_of(&folder_of(script)));
    let name = script.rsplit('/').next().unwrap_or(script).trim_end_matches(".txt");
    repository.ending_in(".rs").filter(|(path, _)| path.starts_with(&tests)).any(|(_, text)| {
        let mut words = text.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
        words.any(|word| word == name)
    })
}

fn folder_of(path: &str) -> String {
    path.rsplit_once('/').map_or("", |(folder, _)| folder).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::repository::Package;

    fn findings(files: &[(&str, &str)]) -> Vec<String> {
        let mut repository = Repository::of_files(files);
        repository.packages.push(Package {
            name: "synod-a".into(),
            home: "a".into(),
            dependencies: vec![],
            roots: vec!["a/src/lib.rs".into(), "a/tests/scripts.rs".into()],
        });
        repository.tested_roots.insert("a/tests/scripts.rs".into());
        check(&repository).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn every_way_to_declare_a_module_is_followed() {
        let files = [
            ("a/src/lib.rs", "mod node; pub mod role; mod inline { mod deep; }"),
            ("a/src/node.rs", "#[cfg(unix)] mod tests;"),
            ("a/src/node/tests.rs", ""),
            ("a/src/role/mod.rs", "mod leader;"),
            ("a/src/role/leader.rs", ""),
            ("a/src/inline/deep.rs", ""),
        ];
        assert_eq!(findings(&files), [""; 0]);
    }

    #[test]
    fn a_file_that_no_module_declares_is_caught() {
        let files = [("a/src/lib.rs", "// mod old;"), ("a/src/old.rs", ""), ("a/src/b/old.rs", "")];
        let findings = findings(&files);
        assert!(findings[0].starts_with("a/src/b/old.rs: is not compiled"), "{findings:?}");
        assert!(findings[1].starts_with("a/src/old.rs: is not compiled"), "{findings:?}");
    }

    #[test]
    fn a_test_that_can_never_run_is_caught() {
        for test in ["#[test] fn a() {}", "#[tokio::test] async fn a() {}", "#[cfg(test)] mod a {}"]
        {
            // Only the target `scripts` is tested.
            assert_eq!(findings(&[("a/tests/scripts.rs", test)]), [""; 0]);
            let untested = findings(&[("a/src/lib.rs", "mod b;"), ("a/src/b.rs", test)]);
            assert!(untested[0].starts_with("a/src/b.rs: has tests that never run"), "{test}");
            let without_target = findings(&[("a/tests/b.rs", test)]);
            assert!(without_target[0].starts_with("a/tests/b.rs: is not compiled"), "{test}");
        }
        let definition = "macro_rules! a { () => { #[test] fn a() {} } }";
        assert_eq!(findings(&[("a/src/lib.rs", definition)]), [""; 0]);
    }

    #[test]
    fn an_example_that_can_never_run_is_caught() {
        assert_eq!(findings(&[("a/src/lib.rs", "//! ```\n//! a();\n//! ```")]).len(), 1);
        assert_eq!(findings(&[("a/src/lib.rs", "//! ```text\n//! a\n//! ```")]).len(), 0);
    }

    #[test]
    fn a_program_with_a_workspace_of_its_own_is_followed_too() {
        let files = [
            ("benches/b/Cargo.toml", "[workspace]\n\n[package]\n"),
            ("benches/b/src/main.rs", "mod used;"),
            ("benches/b/src/used.rs", ""),
            ("benches/b/src/bin/other.rs", ""),
            ("benches/b/tests/whole.rs", ""),
            (
                "fuzz/Cargo.toml",
                "[workspace]\n\n[[bin]]\nname = \"log\"\npath = \"targets/log.rs\"\n",
            ),
            ("fuzz/src/lib.rs", "pub mod memory;"),
            ("fuzz/src/memory.rs", ""),
            ("fuzz/targets/log.rs", ""),
            ("benches/b/src/unused.rs", ""),
        ];
        let findings = findings(&files);
        assert_eq!(findings.len(), 1);
        assert!(findings[0].starts_with("benches/b/src/unused.rs"), "{findings:?}");
    }

    #[test]
    fn a_script_that_no_test_names_is_caught() {
        let files = [
            ("a/tests/scripts.rs", "scripts! { split_vote }"),
            ("a/tests/scripts/split_vote.txt", ""),
            ("a/tests/scripts/split.txt", ""),
        ];
        assert_eq!(findings(&files).len(), 1);
        assert!(findings(&files)[0].starts_with("a/tests/scripts/split.txt: is not run"));
    }
}
