//! Checks that debug assertions are enabled for the crates that need them. Tests are otherwise
//! built without.

use crate::house::{Complaint, House, Package};

/// Source text that calls for debug assertions. Split in two, so that this file does not match.
const SIGNS: [&str; 4] = [
    concat!("debug_", "assert!"),
    concat!("debug_", "assert_"),
    concat!("debug_", "assertions"),
    concat!("unsafe", " {"),
];

/// Crates whose debug assertions, or the standard library's on their behalf, no test would run.
#[must_use]
pub fn check(house: &House) -> Vec<Complaint> {
    let manifest = house.files.get("Cargo.toml").map_or("", String::as_str);
    let complaint = |Package { name, home, .. }: &Package| {
        let line = format!("{name}.debug-assertions = true");
        let (path, _) = house.ending_in(".rs").find(|(path, text)| {
            path.starts_with(&format!("{home}/")) && SIGNS.iter().any(|sign| text.contains(sign))
        })?;
        let what =
            format!("needs debug assertions: add `{line}` to [profile.dev.package] in Cargo.toml");
        (!manifest.contains(&line)).then(|| Complaint::about(path, what))
    };
    house.packages.iter().filter_map(complaint).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_assertion_that_never_runs_is_found() {
        let complaints = |manifest, text| {
            let mut house =
                House::of_files(&[("Cargo.toml", manifest), ("core/a/src/lib.rs", text)]);
            let (name, home) = ("synod-a".into(), "core/a".into());
            house.packages.push(Package { name, home, dependencies: vec![], roots: vec![] });
            check(&house).len()
        };
        for sign in SIGNS {
            assert_eq!(complaints("", sign), 1);
            assert_eq!(complaints("synod-a.debug-assertions = true", sign), 0);
        }
        assert_eq!(complaints("", "assert!(true)"), 0);
    }
}
