//! Formats simulation results as tables and JSON, and saves shrunk failures.

use std::io;
use std::path::Path;
use std::time::Duration;

use serde_json::Value;
use synod_harness::report as current;
use synod_sim::{Decisions, Summary};

use crate::sim::{Found, InjectedBug, Runs, SUBJECTS};

pub use current::{Program, Rows, as_json, points, spread, write};

/// A failure that was shrunk and saved to a file.
#[derive(Clone, Debug)]
pub struct Small(current::Small);

impl Small {
    /// Shrinks the failure of `log` and writes it to `file`. Stops after `time` or when `goes_on`
    /// returns `false`. Returns `None` if the replay does not reproduce the failure.
    ///
    /// # Errors
    /// If `file` cannot be written.
    pub fn of(
        log: &Decisions,
        time: Duration,
        goes_on: &dyn Fn() -> bool,
        file: &Path,
    ) -> io::Result<Option<Self>> {
        Ok(current::Small::of(log, &SUBJECTS, time, goes_on, file)?.map(Self))
    }

    /// The shrunk failure as JSON.
    #[must_use]
    pub fn as_json(&self, program: Program) -> Value {
        self.0.as_json(program)
    }

    /// The shrunk failure as text.
    #[must_use]
    pub fn as_text(&self, program: Program) -> String {
        self.0.as_text(program)
    }
}

/// A batch of runs and its results.
#[derive(Clone, Copy, Debug)]
pub struct Batch<'a> {
    /// The settings of the runs.
    pub runs: &'a Runs,
    /// The results.
    pub summary: &'a Summary,
    /// Smaller runs of the first failures.
    pub small: &'a [Option<Small>],
    /// Running time, in seconds.
    pub seconds: f64,
}

impl Batch<'_> {
    /// The expected coverage points that were not reached.
    #[must_use]
    pub fn missed(&self) -> Vec<&'static str> {
        self.summary.missed(&self.runs.of.points())
    }

    /// Points, faults and mixes.
    #[must_use]
    pub fn tables(&self) -> [Rows; 3] {
        self.with_current(|batch| batch.tables())
    }

    /// The failures, how to see them again, and how fast it went.
    #[must_use]
    pub fn as_text(&self, program: Program) -> String {
        self.with_current(|batch| batch.as_text(program))
    }

    /// The results as JSON.
    #[must_use]
    pub fn as_json(&self, program: Program) -> Value {
        self.with_current(|batch| batch.as_json(program))
    }

    fn with_current<T>(&self, read: impl FnOnce(current::Batch<'_>) -> T) -> T {
        let Self { runs, summary, small, seconds } = *self;
        let small: Vec<_> = small.iter().map(|small| Some(small.as_ref()?.0.clone())).collect();
        read(current::Batch { runs: &runs.current(), summary, small: &small, seconds })
    }
}

/// An injected bug as a row: protocol, rule, meaning, seed, violated invariant, draws, events, seconds.
#[must_use]
pub fn bug_as_row(bug: &InjectedBug, found: Option<&Found>, seconds: f64) -> Vec<String> {
    current::bug_as_row(&bug.current(), found, seconds)
}

/// The result of the search for an injected bug, as JSON.
#[must_use]
pub fn bug_as_json(bug: &InjectedBug, found: Option<&Found>, seconds: f64) -> Value {
    current::bug_as_json(&bug.current(), found, seconds)
}
