//! Runs many seeds on several threads and summarizes the results.

use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZeroUsize;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use synod_engine::Sometimes;

use crate::report::{Counts, Kind, Report};
use crate::tally::Tally;

/// A batch of runs, one per seed.
#[derive(Clone, Debug)]
pub struct Swarm {
    pub seeds: Range<u64>,
    /// The number of threads.
    pub jobs: NonZeroUsize,
    /// No new run begins after this many failures.
    pub max_failures: usize,
    /// No new run begins after this moment.
    pub until: Option<Instant>,
}

impl Swarm {
    /// Runs `seeds` on as many threads as the machine has, and stops after 10 failures.
    pub fn new(seeds: Range<u64>) -> Self {
        let jobs = std::thread::available_parallelism().unwrap_or(NonZeroUsize::MIN);
        Self { seeds, jobs, max_failures: 10, until: None }
    }

    /// Runs the batch. `run` executes one seed and is called from worker threads.
    pub fn run(&self, run: impl Fn(u64) -> Report + Sync) -> Summary {
        self.run_while(|| true, run)
    }

    /// Like `run`, but starts no new run once `goes_on` returns false.
    pub fn run_while(
        &self,
        goes_on: impl Fn() -> bool + Sync,
        run: impl Fn(u64) -> Report + Sync,
    ) -> Summary {
        self.run_threads(&goes_on, &run)
    }

    fn run_threads(
        &self,
        goes_on: &(dyn Fn() -> bool + Sync),
        run: &(dyn Fn(u64) -> Report + Sync),
    ) -> Summary {
        let next = AtomicU64::new(self.seeds.start);
        let whole = Mutex::new(Summary::default());
        let work = || {
            let mut part = Summary::default();
            loop {
                let seed = next.fetch_add(1, Ordering::Relaxed);
                let begin = Instant::now();
                let is_late = self.until.is_some_and(|until| begin >= until);
                if seed >= self.seeds.end || is_late || !goes_on() {
                    break;
                }
                let report = run(seed);
                if !report.verdict.is_sound() {
                    let mut whole = whole.lock().expect("merging does not panic");
                    whole.failures.push(report.clone());
                    if whole.failures.len() >= self.max_failures {
                        next.store(self.seeds.end, Ordering::Relaxed);
                    }
                }
                part.add(&report, begin.elapsed());
            }
            whole.lock().expect("merging does not panic").merge(&part);
        };
        std::thread::scope(|scope| (0..self.jobs.get()).for_each(|_| drop(scope.spawn(work))));
        let mut whole = whole.into_inner().expect("merging does not panic");
        whole.failures.sort_by_key(|report| report.seed);
        whole
    }
}

/// The combined results of many runs.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    pub runs: u64,
    pub events: u64,
    /// The reports of the failed runs, ordered by seed.
    pub failures: Vec<Report>,
    /// Counts of the coverage points reached.
    pub sometimes: Sometimes,
    /// Counts of faults and deliveries.
    pub counts: Counts,
    pub mixes: BTreeMap<&'static str, Tally>,
}

impl Summary {
    /// The `points` that no run reached, and that this batch has therefore not tested.
    pub fn missed<'a>(&self, points: &[&'a str]) -> Vec<&'a str> {
        points.iter().copied().filter(|point| self.sometimes.count(point) == 0).collect()
    }

    pub fn worst(&self) -> Kind {
        self.failures.iter().map(|report| report.verdict.kind()).max().unwrap_or(Kind::Ok)
    }

    fn add(&mut self, report: &Report, took: Duration) {
        self.mixes.entry(report.mix).or_default().add(report, took);
        self.runs += 1;
        self.events += report.events;
        self.sometimes.merge(&report.sometimes);
        self.counts.merge(&report.counts);
    }

    fn merge(&mut self, part: &Self) {
        self.runs += part.runs;
        self.events += part.events;
        self.sometimes.merge(&part.sometimes);
        self.counts.merge(&part.counts);
        for (mix, tally) in &part.mixes {
            self.mixes.entry(mix).or_default().merge(tally);
        }
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { runs, events, failures, .. } = self;
        writeln!(f, "{runs} runs, {events} events, {} failures", failures.len())?;
        for report in failures {
            writeln!(f, "  {report}")?;
        }
        for (name, count) in self.counts.fields() {
            writeln!(f, "  {count:>12} {name}")?;
        }
        for (point, count) in self.sometimes.iter() {
            writeln!(f, "  {count:>12} times: {point}")?;
        }
        Ok(())
    }
}
