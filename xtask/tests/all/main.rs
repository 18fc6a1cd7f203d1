//! Runs all checks on the repository.

mod injected_bugs;
mod levels;
mod lines;
mod site;

#[test]
#[ignore = "ci: computes for several seconds"]
fn the_repository_passes_all_checks() {
    let findings = xtask::tidy(&xtask::root()).unwrap();
    let lines: Vec<_> = findings.iter().map(ToString::to_string).collect();
    assert!(lines.is_empty(), "\n{}\n", lines.join("\n"));
}
