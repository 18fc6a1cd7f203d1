//! Tests `.ci/level`, which runs ignored tests by their reasons, and the rule that a skip fails.
#![allow(clippy::unwrap_used, reason = "a failed step fails the test")]

use std::fs;
use std::path::Path;
use std::process::Command;

const TESTS: &str = r#"
    #[test] fn quick() {}
    #[test] #[ignore = "ci: needs a peer"] fn peer() {}
    #[test] #[ignore = "ci: needs root"] #[should_panic] fn root() { panic!() }
    #[test] #[ignore = "long: takes minutes"] fn peer_for_minutes() { panic!() }
"#;

/// Runs a level in a package with [`TESTS`] and one more test program. Returns the exit code and all output.
fn run(package: &str, more_tests: &str, level: &str) -> (Option<i32>, String) {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(package);
    fs::create_dir_all(dir.join("tests")).unwrap();
    let manifest = format!(
        "features.process-tests = []\n[workspace]\n[package]\nname = '{package}'\nedition = '2024'\n"
    );
    fs::write(dir.join("Cargo.toml"), manifest).unwrap();
    fs::write(dir.join("tests/first.rs"), TESTS).unwrap();
    fs::write(dir.join("tests/more.rs"), more_tests).unwrap();

    let mut command = Command::new(xtask::root().join(".ci/level"));
    command.args([level, "--format", "pretty"]).current_dir(&dir);
    let output = command.env("CARGO_TARGET_DIR", dir.join("target")).output().unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[test]
#[ignore = "ci: needs Bash 4 and GNU sed"]
fn a_level_runs_its_own_tests_and_fails_with_them() {
    let namesake = "#[test] fn peer() { panic!() }";
    let (code, output) = run("levels-chosen", namesake, "ci");
    assert_eq!(code, Some(0), "{output}");
    assert!(output.contains("test peer ... ok") && output.contains(" 2 passed"), "{output}");

    let (code, output) = run("levels-chosen", namesake, "long");
    assert_eq!(code, Some(101), "{output}");
    assert!(output.contains(" 0 passed; 1 failed"), "{output}");
}

#[test]
#[ignore = "ci: needs Bash 4 and GNU sed"]
fn a_test_that_no_level_would_run_is_refused() {
    for (test, level, message) in [
        ("#[test] #[ignore] fn lost() {}", "ci", "no level would run"),
        (r#"#[test] #[ignore = "slow"] fn lost() {}"#, "ci", "no level would run"),
        ("", "timed", "no test has the level timed"),
        ("", "quik", "usage"),
    ] {
        let (code, output) = run("levels-refused", test, level);
        assert!(code != Some(0) && output.contains(message), "{test}: {output}");
    }
}

#[test]
#[should_panic = "this test cannot run here: a peer is missing"]
fn a_skip_that_is_not_permitted_fails_its_test() {
    synod_skip::skipped("a peer is missing");
}
