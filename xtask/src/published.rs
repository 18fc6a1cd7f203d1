//! Checks that published crates meet the requirements of a registry and of `cargo package`.
//!
//! `docs/crates/README.md` lists these crates, and `.ci/install` tries the packages.

use crate::{Complaint, House};

/// The page that lists the published crates.
const LIST: &str = "docs/crates/README.md";

/// Reports published crates with missing metadata, and dependencies that are not available from the
/// registry.
#[must_use]
pub fn check(house: &House) -> Vec<Complaint> {
    let manifest = |home: &str| house.files.get(&format!("{home}/Cargo.toml"));
    let is_published =
        |home: &str| manifest(home).is_some_and(|text| !text.contains("\npublish = false\n"));
    let list = house.files.get(LIST).map_or("", String::as_str);
    let mut complaints = Vec::new();
    for package in &house.packages {
        let home = package.home.as_str();
        let Some(text) = manifest(home).filter(|_| is_published(home)) else { continue };
        let mut complain = |what: String| complaints.push(Complaint::about(home, what));
        for key in ["description", "readme", "license", "repository"] {
            if !text.lines().any(|line| line.starts_with(key)) {
                complain(format!("is published without {key}; add it, or `publish = false`"));
            }
        }
        if !house.files.contains_key(&format!("{home}/LICENSE")) {
            complain("is published without its licence; `ln -s ../../LICENSE` there".into());
        }
        if !list.contains(&format!("`{}`", package.name)) {
            complain(format!("is published, and {LIST} does not tell what for"));
        }
        for (of, dependency) in
            package.dependencies.iter().filter_map(|it| Some((it.home.as_ref()?, it)))
        {
            let name = &dependency.name;
            if !dependency.dev && !is_published(of) {
                complain(format!("is published and needs {name}, which is not"));
            }
            if dependency.dev && text.contains(&format!("\n{name}.workspace")) {
                complain(format!(
                    "asks for a version of {name}, which only its tests need: `cargo package` would wait for \
                     it; name its path alone"
                ));
            }
        }
    }
    complaints
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::house::{Dependency, Package};

    const ABOUT: &str = "[package]\ndescription = \"a\"\nreadme.workspace = true\nlicense.workspace = true\n\
                         repository.workspace = true\n";

    fn complaints(manifest: &str, dev: bool) -> Vec<String> {
        let needs = Dependency {
            name: "synod-b".into(),
            called: "synod-b".into(),
            home: Some("core/b".into()),
            dev,
        };
        let mut house = House::of_files(&[
            ("core/a/Cargo.toml", manifest),
            ("core/a/LICENSE", ""),
            ("core/b/Cargo.toml", "[package]\npublish = false\n"),
            (LIST, "`synod-a`"),
        ]);
        let (name, home) = ("synod-a".into(), "core/a".into());
        house.packages.push(Package { name, home, dependencies: vec![needs], roots: vec![] });
        check(&house).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_published_crate_says_what_it_is_and_needs_what_is_published() {
        let tests = "[dev-dependencies]\nsynod-b = { path = \"../b\" }\n";
        assert_eq!(complaints(&format!("{ABOUT}{tests}"), true), [""; 0]);
        let versioned =
            complaints(&format!("{ABOUT}[dev-dependencies]\nsynod-b.workspace = true\n"), true);
        assert!(versioned.len() == 1 && versioned[0].contains("path alone"), "{versioned:?}");
        let needs = complaints(ABOUT, false);
        assert!(needs.len() == 1 && needs[0].contains("needs synod-b"), "{needs:?}");
        assert_eq!(complaints("[package]\n", true).len(), 4, "it says nothing");
        assert_eq!(complaints("[package]\npublish = false\n", false), [""; 0]);
    }
}
