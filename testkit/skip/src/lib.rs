//! Reports what tests leave out: seeds, and tests that lack a program or a privilege.

pub mod signals;
use std::io::Write;
use std::ops::Range;
use std::sync::Once;

/// Reports that the calling test cannot run, or only in part. A test that can get here on an
/// ordinary machine must be ignored by default.
///
/// A permitted skip prints `skipped: TEST: REASON` directly to standard error, because the test
/// harness discards the `print!` output of a test that passes.
///
/// # Panics
/// Unless `.ci/skips` permits this reason, because the test would otherwise count as passed.
#[track_caller]
pub fn skipped(reason: &str) {
    let list = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../.ci/skips"));
    let list = list.unwrap_or_default();
    let mut permitted = list.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    assert!(
        permitted.any(|part| reason.contains(part)),
        "this test cannot run here: {reason}. `.ci/peers` installs the programs that tests need"
    );

    let thread = std::thread::current();
    let line = format!("\nskipped: {}: {reason}\n", thread.name().unwrap_or("a test"));
    std::io::stderr().write_all(line.as_bytes()).ok();
}

/// The seeds of a simulation: a fifth of `count`, or all with `SYNOD_TEST_ALL_SEEDS=1`.
pub fn seeds(count: u64) -> Range<u64> {
    if has_all_seeds() {
        return 0..count;
    }
    static REPORT: Once = Once::new();
    REPORT.call_once(|| left_out("four of five seeds, which .ci/long runs"));
    0..count.div_ceil(5)
}

/// Whether [`seeds`] gives all seeds. Only then must a simulation reach its rare events.
pub fn has_all_seeds() -> bool {
    std::env::var_os("SYNOD_TEST_ALL_SEEDS").is_some_and(|value| value == "1")
}

fn left_out(what: &str) {
    std::io::stderr().write_all(format!("\nleft out: {what}\n").as_bytes()).ok();
}
