//! Checks that published crates meet the requirements of a registry and of `cargo package`.
//!
//! `.ci/install` tries the packages.

use crate::{Finding, Repository};

/// Reports published crates with missing metadata, and dependencies that are not available from the
/// registry.
pub fn check(repository: &Repository) -> Vec<Finding> {
    let manifest = |home: &str| repository.files.get(&format!("{home}/Cargo.toml"));
    let is_published =
        |home: &str| manifest(home).is_some_and(|text| !text.contains("\npublish = false\n"));
    let mut findings = Vec::new();
    for package in &repository.packages {
        let home = package.home.as_str();
        let Some(text) = manifest(home).filter(|_| is_published(home)) else { continue };
        let mut report = |what: String| findings.push(Finding::about(home, what));
        for key in ["description", "readme", "license"] {
            if !text.lines().any(|line| line.starts_with(key)) {
                report(format!("is published without {key}; add it, or `publish = false`"));
            }
        }
        if !repository.files.contains_key(&format!("{home}/LICENSE")) {
            report("is published without its licence; `ln -s ../../LICENSE` there".into());
        }
        for (of, dependency) in
            package.dependencies.iter().filter_map(|it| Some((it.home.as_ref()?, it)))
        {
            let name = &dependency.name;
            if !dependency.dev && !is_published(of) {
                report(format!("is published and needs {name}, which is not"));
            }
            if dependency.dev && text.contains(&format!("\n{name}.workspace")) {
                report(format!(
                    "asks for a version of {name}, which only its tests need: `cargo package` would wait for \
                     it; name its path alone"
                ));
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::repository::{Dependency, Package};

    const ABOUT: &str =
        "[package]\ndescription = \"a\"\nreadme.workspace = true\nlicense.workspace = true\n";

    fn findings(manifest: &str, dev: bool) -> Vec<String> {
        let needs = Dependency {
            name: "synod-b".into(),
            called: "synod-b".into(),
            home: Some("core/b".into()),
            dev,
        };
        let mut repository = Repository::of_files(&[
            ("core/a/Cargo.toml", manifest),
            ("core/a/LICENSE", ""),
            ("core/b/Cargo.toml", "[package]\npublish = false\n"),
        ]);
        let (name, home) = ("synod-a".into(), "core/a".into());
        repository.packages.push(Package { name, home, dependencies: vec![needs], roots: vec![] });
        check(&repository).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_published_crate_has_a_description_and_published_dependencies() {
        let tests = "[dev-dependencies]\nsynod-b = { path = \"../b\" }\n";
        assert_eq!(findings(&format!("{ABOUT}{tests}"), true), [""; 0]);
        let versioned =
            findings(&format!("{ABOUT}[dev-dependencies]\nsynod-b.workspace = true\n"), true);
        assert!(versioned.len() == 1 && versioned[0].contains("path alone"), "{versioned:?}");
        let needs = findings(ABOUT, false);
        assert!(needs.len() == 1 && needs[0].contains("needs synod-b"), "{needs:?}");
        assert_eq!(findings("[package]\n", true).len(), 3, "it says nothing");
        assert_eq!(findings("[package]\npublish = false\n", false), [""; 0]);
    }
}
