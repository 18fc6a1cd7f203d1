//! Checks `test = false` and `doctest = false` under `[lib]`.
//!
//! A library is compiled a second time for its unit tests, and read once more for its doctests. A
//! library without them must set these keys, to save that time. A library with them must not, or
//! they would never run.

use crate::{Complaint, House};

/// A kind of test: the key that disables it, a function that detects it in a file, and its name.
type Kind = (&'static str, fn(&str) -> bool, &'static str);

const KINDS: [Kind; 2] = [
    ("test = false", has_tests, "unit tests"),
    ("doctest = false", has_examples, "examples in its documentation"),
];

/// Complains about libraries whose manifest and sources disagree.
#[must_use]
pub fn check(house: &House) -> Vec<Complaint> {
    let libraries = house.packages.iter().filter(|package| {
        package.roots.iter().any(|root| *root == format!("{}/src/lib.rs", package.home))
    });
    let mut complaints = Vec::new();
    for home in libraries.map(|package| package.home.as_str()) {
        let Some(manifest) = house.files.get(&format!("{home}/Cargo.toml")) else { continue };
        let library = manifest.split("\n[").find_map(|part| part.strip_prefix("lib]\n"));
        let source = format!("{home}/src/");
        let files = || house.ending_in(".rs").filter(|(path, _)| path.starts_with(&source));
        for (key, shows, what) in KINDS {
            let is_silent = library.is_some_and(|library| library.lines().any(|line| line == key));
            let what = match (is_silent, files().any(|(_, text)| shows(text))) {
                (false, false) => format!("has no {what}; say `{key}` under `[lib]`"),
                (true, true) => format!("has {what} that nobody runs; take out `{key}`"),
                (true, false) | (false, true) => continue,
            };
            complaints.push(Complaint::about(home, what));
        }
    }
    complaints
}

fn has_tests(text: &str) -> bool {
    text.lines().any(|line| line.trim_start() == "#[cfg(test)]")
}

/// Whether a block of code in the documentation is Rust.
fn has_examples(text: &str) -> bool {
    let documentation = text.lines().filter_map(|line| {
        let line = line.trim_start();
        line.strip_prefix("///").or_else(|| line.strip_prefix("//!"))
    });
    let fences = documentation.filter_map(|line| line.trim().strip_prefix("```"));
    // Every second fence closes a block.
    fences.step_by(2).any(|language| !["text", "sh", "toml", "json"].contains(&language))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::house::Package;

    fn complaints(library: &str, source: &str) -> usize {
        let manifest = format!("[package]\n\n[lib]\n{library}\n[lints]\n");
        let mut house =
            House::of_files(&[("core/a/Cargo.toml", &manifest), ("core/a/src/b.rs", source)]);
        let (name, home) = ("synod-a".into(), "core/a".into());
        let roots = vec!["core/a/src/lib.rs".into()];
        house.packages.push(Package { name, home, dependencies: vec![], roots });
        check(&house).len()
    }

    #[test]
    fn a_library_is_built_for_tests_and_examples_if_it_has_some() {
        let (silent, tests) = ("test = false\ndoctest = false\n", "    #[cfg(test)]\n");
        let (figure, example) = ("//! ```text\n//! a\n//! ```\n", "/// ```\n/// a();\n/// ```\n");
        assert_eq!(complaints(silent, figure), 0);
        assert_eq!(complaints("", &format!("{figure}{example}{tests}")), 0);
        assert_eq!(complaints("", figure), 2);
        assert_eq!(complaints("test = false\n", example), 0);
        assert_eq!(complaints(silent, tests), 1);
        assert_eq!(complaints(silent, &format!("{figure}{example}")), 1);
    }
}
