//! Checks that debug assertions are enabled for the crates that need them. Tests are otherwise
//! built without.

use crate::repository::{Finding, Package, Repository};

/// Source text that calls for debug assertions. Split in two, so that this file does not match.
const SIGNS: [&str; 4] = [
    concat!("debug_", "assert!"),
    concat!("debug_", "assert_"),
    concat!("debug_", "assertions"),
    concat!("unsafe", " {"),
];

/// Crates whose debug assertions, or the standard library's on their behalf, no test would run.
pub fn check(repository: &Repository) -> Vec<Finding> {
    let manifest = repository.files.get("Cargo.toml").map_or("", String::as_str);
    let finding = |Package { name, home, .. }: &Package| {
        let line = format!("{name}.debug-assertions = true");
        let (path, _) = repository.ending_in(".rs").find(|(path, text)| {
            path.starts_with(&format!("{home}/")) && SIGNS.iter().any(|sign| text.contains(sign))
        })?;
        let what =
            format!("needs debug assertions: add `{line}` to [profile.dev.package] in Cargo.toml");
        (!manifest.contains(&line)).then(|| Finding::about(path, what))
    };
    repository.packages.iter().filter_map(finding).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_assertion_that_never_runs_is_found() {
        let findings = |manifest, text| {
            let mut repository =
                Repository::of_files(&[("Cargo.toml", manifest), ("core/a/src/lib.rs", text)]);
            let (name, home) = ("synod-a".into(), "core/a".into());
            repository.packages.push(Package { name, home, dependencies: vec![], roots: vec![] });
            check(&repository).len()
        };
        for sign in SIGNS {
            assert_eq!(findings("", sign), 1);
            assert_eq!(findings("synod-a.debug-assertions = true", sign), 0);
        }
        assert_eq!(findings("", "assert!(true)"), 0);
    }
}
