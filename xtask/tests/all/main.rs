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

#[test]
#[ignore = "ci: computes for several seconds"]
fn the_list_of_the_sdk_is_up_to_date() {
    let repository = xtask::Repository::read(&xtask::root()).unwrap();
    let file = xtask::api::FILE;
    let list = xtask::api::list(&repository);
    assert_eq!(list.lines().find(|line| line.contains(xtask::api::UNDOCUMENTED)), None);
    assert!(
        repository.files[file] == list,
        "run `cargo xtask api >{file}`; a line that changes or goes needs a step in the change log"
    );
}
