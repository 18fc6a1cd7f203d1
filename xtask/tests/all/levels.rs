//! Tests `.cargo/runner`, which selects tests by level.
#![allow(clippy::unwrap_used, reason = "a failed step fails the test")]

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

/// Runs this test program through the runner, with `rows` as its section of the table.
fn run(name: &str, rows: &str, levels: &str) -> Output {
    let table = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    // No test asks for the level "long", so the program does not start itself again.
    fs::write(&table, format!("[xtask/all]\nlong .\n{rows}\n")).unwrap();
    Command::new(xtask::root().join(".cargo/runner"))
        .arg(std::env::current_exe().unwrap())
        .env("SYNOD_TEST_TABLE", table)
        .env("SYNOD_TEST_LEVELS", levels)
        .output()
        .unwrap()
}

#[test]
fn a_level_runs_its_tests_and_reports_the_others() {
    let quick = run("levels-chosen", "ci lines::", "quick");
    assert!(quick.status.success() && quick.stdout.is_empty(), "{quick:?}");
    assert!(String::from_utf8_lossy(&quick.stderr).contains("which .ci/run runs"), "{quick:?}");

    let ci = String::from_utf8(run("levels-chosen", "ci lines::", "ci").stdout).unwrap();
    assert!(ci.contains("test lines::") && !ci.contains("test site::"), "{ci}");
}

#[test]
fn an_unknown_test_or_level_is_refused() {
    for (rows, levels) in [("ci renamed::", "quick"), ("slow lines::", "quick"), ("", "slow")] {
        let ran = run("levels-refused", rows, levels);
        assert_eq!(ran.status.code(), Some(2), "{ran:?}");
    }
}
