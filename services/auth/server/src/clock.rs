//! Checks of wall clocks: the one that dates an authority, and those of agents and storage nodes.

use std::io;
use std::time::{Duration, Instant};

use synod_engine::SmallMap;
use synod_io::{clock, duration};
use synod_lifecycle::Problem;

/// 2026-01-01, which is before every build. It applies if the build has no `SOURCE_DATE_EPOCH`.
const BEFORE_ALL_BUILDS_S: u64 = 1_767_225_600;
/// The difference from which a worker's clock is reported. Its request may be 5 s old.
const MAX_SKEW: Duration = Duration::from_secs(10);
/// Time for which a worker's report counts. A worker asks a random member every second.
const REPORT_LIFETIME: Duration = Duration::from_secs(30);

/// Refuses a clock that is certainly wrong. An authority with its date may have expired already,
/// which would lock everyone out after the correction.
/// Fails if the clock is before the program's build.
pub fn check() -> io::Result<()> {
    let built_s: Option<u64> =
        option_env!("SOURCE_DATE_EPOCH").and_then(|seconds| seconds.parse().ok());
    let now = clock::now();
    if now.as_secs() < built_s.unwrap_or(0).max(BEFORE_ALL_BUILDS_S) {
        return Err(io::Error::other(format!(
            "this machine's clock shows {}, which is before this program was built; set the clock",
            clock::format(now)
        )));
    }
    Ok(())
}

/// The workers whose clocks differ from this node's, each with a description and its time.
#[derive(Default)]
pub(crate) struct WorkerClocks(SmallMap<String, (String, Instant)>);

impl WorkerClocks {
    pub(crate) fn record(&mut self, worker: &str, time: Duration) {
        self.0.retain(|name, (_, at)| name != worker && at.elapsed() < REPORT_LIFETIME);
        let now = clock::now();
        if time.abs_diff(now) > MAX_SKEW {
            let skew = duration::format_approximate(time.abs_diff(now));
            let direction = if time > now { "ahead" } else { "behind" };
            let what = format!("{worker} ({skew} {direction})");
            self.0.insert(worker.to_owned(), (what, Instant::now()));
        }
    }

    pub(crate) fn problem(&self) -> Option<Problem> {
        let recent = self.0.values().filter(|(_, at)| at.elapsed() < REPORT_LIFETIME);
        let workers = Vec::from_iter(recent.map(|(what, _)| what.clone()));
        let what = "the clocks of agents or storage nodes differ from a member's";
        let problem = Problem::warning("worker_clock", what, "run NTP on all machines");
        (!workers.is_empty()).then(|| problem.affecting(workers.len() as u64, workers))
    }
}
