//! An operator's slip costs no data.
//!
//! One cluster with every service is prepared and stopped. The entries of its data directories
//! determine the [`case`]s. Each case is a [`trial`] on a copy of the cluster, which makes
//! [`writes`] and follows the [`advice`] that it gets. The copies have the same ports, so each runs
//! in a new process of this test with a network of its own.

mod advice;
mod case;
mod trial;
mod writes;

use std::io::Write;
use std::path::Path;
use std::process::Command;
use std::time::Instant;
use std::{env, fs, thread};

use futures_util::{StreamExt, stream};

use self::case::Case;
use crate::cluster::run;
use crate::operations::site::PROGRAM;

/// The name of the step that this process runs: [`PREPARE`], or a case.
const STEP: &str = "SYNOD_TEST_SLIP_STEP";
const PREPARE: &str = "prepare";
/// The flags of `unshare`. With its own process ids, a step leaves no process behind.
const NAMESPACES: [&str; 4] = ["--net", "--pid", "--kill-child", "--mount-proc"];

#[tokio::test]
#[ignore = "ci: needs root and namespaces"]
async fn a_sample_of_slips_costs_no_data() {
    run_cases("log:empty:1 DIR:read-only:3 chunks:foreign:2 DIR:empty-alone:2 DIR:empty:3").await;
}

#[tokio::test]
#[ignore = "long: starts some hundred clusters, as root"]
async fn no_slip_costs_data() {
    run_cases(&env::var("SYNOD_TEST_SLIPS").unwrap_or("*".into())).await;
}

async fn run_cases(patterns: &str) {
    if let Ok(step) = env::var(STEP) {
        return perform(&step).await;
    }
    let probe = Command::new("unshare").args(NAMESPACES).args(["ip", "link"]).output();
    if !rustix::process::geteuid().is_root() || !probe.is_ok_and(|probe| probe.status.success()) {
        return synod_skip::skipped("it needs root, namespaces and ip");
    }

    // The nodes' user may be unable to reach the program where it was built.
    let dir = tempfile::tempdir().unwrap();
    let program = env::var("SYNOD_TEST_PROGRAM").unwrap_or(PROGRAM.into());
    fs::copy(program, dir.path().join("synod")).unwrap();
    case::hand_over(dir.path());
    if let Some(failure) = isolate(dir.path(), PREPARE.into()).await {
        panic!("{failure}");
    }

    let prepared = dir.path().join(trial::PREPARED);
    let mut cases = Case::all(&prepared);
    cases.retain(|case| case.is_distinct(&prepared));
    for pattern in patterns.split_whitespace() {
        assert!(cases.iter().any(|case| case.matches(pattern)), "no case matches {pattern}");
    }
    cases.retain(|case| patterns.split_whitespace().any(|pattern| case.matches(pattern)));

    // A case waits for most of its time. Too many at once starve the elections.
    let jobs = env::var("SYNOD_TEST_SLIP_JOBS").map_or(4, |jobs| jobs.parse().unwrap());
    let runs = stream::iter(&cases).map(|case| isolate(dir.path(), case.to_string()));
    let outcomes: Vec<_> = runs.buffer_unordered(jobs).collect().await;
    let failures = Vec::from_iter(outcomes.into_iter().flatten());
    let summary = format!("{} of {} cases failed", failures.len(), cases.len());
    assert!(failures.is_empty(), "{summary}:\n{}", failures.join("\n"));
}

/// Runs a step in a process of its own, whose temporary folder is `dir`. Returns its failure.
async fn isolate(dir: &Path, step: String) -> Option<String> {
    let mut command = Command::new("unshare");
    command.args(NAMESPACES).args(["sh", "-c", r#"ip link set lo up && "$@""#, "sh"]);
    command.arg(env::current_exe().unwrap()).env(STEP, &step).env("TMPDIR", dir);
    command.env("RUST_BACKTRACE", "0");
    command.args([
        "--nocapture",
        "--include-ignored",
        "--exact",
        thread::current().name().unwrap(),
    ]);

    let start = Instant::now();
    let ran = tokio::task::spawn_blocking(move || run(&mut command)).await.unwrap();
    let failure = (ran.code != Some(0) || !ran.out.contains(" 1 passed")).then(|| {
        let file = env::temp_dir().join(format!("synod-slip-{step}.log"));
        fs::write(&file, format!("{}{}", ran.out, ran.err)).unwrap();
        let message = ran.err.split("\n== node").next().unwrap().trim();
        format!("{step}: {message:.1000}\nthe logs are in {}", file.display())
    });

    // The harness would hold `eprintln!` back until the last case has ended.
    let verdict = if failure.is_some() { "FAILED" } else { "ok" };
    let notes = Vec::from_iter(ran.out.lines().filter_map(|line| line.strip_prefix("note: ")));
    let line = format!("{step}: {verdict} in {:.0?}; {}\n", start.elapsed(), notes.join("; "));
    std::io::stderr().write_all(line.as_bytes()).unwrap();
    failure
}

async fn perform(step: &str) {
    if step == PREPARE {
        return trial::prepare().await;
    }
    let cases = Case::all(&env::temp_dir().join(trial::PREPARED));
    trial::run_case(cases.iter().find(|case| case.to_string() == step).unwrap()).await;
}
