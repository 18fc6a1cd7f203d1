//! Reports tests that cannot run on this machine, for lack of a program or a privilege.

use std::io::Write;

/// Prints `skipped: TEST: REASON`. `.ci/run` lists these lines at its end.
///
/// The line goes directly to standard error, because the test harness discards the `print!` output
/// of a test that passes.
pub fn skipped(reason: &str) {
    let thread = std::thread::current();
    let line = format!("\nskipped: {}: {reason}\n", thread.name().unwrap_or("a test"));
    std::io::stderr().write_all(line.as_bytes()).ok();
}
