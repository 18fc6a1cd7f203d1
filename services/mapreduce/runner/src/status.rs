//! How far a job is, for people and programs.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// Starts the name of a counter that reports lines which may have been misread.
pub const WARNING: &str = "warning: ";

/// A job at one moment.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Status {
    /// Its name for `synod job status` and the like.
    pub id: String,
    /// What it does, in a few words.
    pub what: String,
    /// Whether it runs, and how it ended.
    pub state: State,
    /// The map tasks.
    pub maps: Phase,
    /// The reduce tasks.
    pub reduces: Phase,
    /// What the workers are at.
    pub workers: Vec<Worker>,
    /// The last failures of tasks, the newest last.
    pub failures: Vec<Failed>,
    /// What its tasks counted, each once.
    pub counters: BTreeMap<String, u64>,
    /// When it began, in seconds since 1970.
    pub began_s: u64,
    /// For how long it has run, without the times when nobody coordinated it.
    pub elapsed_ms: u64,
    /// How long it will still take, if that can be told.
    pub left_ms: Option<u64>,
    /// Its page, as long as it runs.
    pub page: Option<String>,
    /// Where the result is, or will be.
    #[serde(default, with = "crate::stored_path")]
    pub output: Option<PathBuf>,
    /// Bytes of the result.
    pub output_bytes: u64,
}

/// Whether a job runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// It runs.
    #[default]
    Running,
    /// Its coordinator is gone; it can be resumed.
    Interrupted,
    /// Its result is whole.
    Done,
    /// It failed; it can be resumed.
    Failed,
    /// Somebody cancelled it.
    Cancelled,
}

/// How far a phase is.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Phase {
    /// How many tasks it has.
    pub tasks: u64,
    /// How many are done.
    pub done: u64,
    /// Bytes of its input, as far as they are known.
    pub bytes: u64,
    /// Of these, what was read.
    pub bytes_done: u64,
}

/// A worker.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Worker {
    /// Its number.
    pub number: u64,
    /// Its process.
    pub pid: u32,
    /// The attempt that it makes.
    pub attempt: Option<String>,
    /// Hundredths of it that are done.
    pub percent: u32,
    /// For how long it has been at it.
    pub elapsed_ms: u64,
    /// Whether somebody else makes the same, since it is slow.
    pub is_slow: bool,
}

/// A task that failed.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Failed {
    /// Which attempt.
    pub attempt: String,
    /// Why, with the last lines that it printed.
    pub why: String,
}

impl Phase {
    /// Hundredths that are done.
    #[must_use]
    pub fn percent(&self) -> u64 {
        match (self.tasks, self.done) {
            (tasks, done) if tasks == done => 100,
            _ => (self.bytes_done * 100).checked_div(self.bytes).unwrap_or(0).min(99),
        }
    }
}

impl Status {
    /// The first line that says how far it is: what a progress bar shows.
    #[must_use]
    pub fn line(&self) -> String {
        let phase = |name: &str, phase: &Phase| {
            format!("{name} {}/{} ({} %)", phase.done, phase.tasks, phase.percent())
        };
        let mut line = phase("map", &self.maps);
        if self.reduces.tasks > 0 {
            line += &format!(", {}", phase("reduce", &self.reduces));
        }
        match self.left_ms {
            Some(left_ms) => line + &format!(", {} left", duration(left_ms)),
            None => line,
        }
    }
}

/// A time as people say it.
#[must_use]
pub fn duration(ms: u64) -> String {
    match ms / 1_000 {
        0..10 => format!("{}.{} s", ms / 1_000, ms / 100 % 10),
        seconds @ 10..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} min {} s", seconds / 60, seconds % 60),
        seconds => format!("{} h {} min", seconds / 3_600, seconds / 60 % 60),
    }
}

/// A size as people say it.
#[must_use]
pub fn size(bytes: u64) -> String {
    let units = ["B", "KiB", "MiB", "GiB", "TiB"];
    let unit = (bytes.checked_ilog2().unwrap_or(0) / 10).min(4);
    let tenths = (u128::from(bytes) * 10) >> (10 * unit);
    match unit {
        0 => format!("{bytes} B"),
        _ => format!("{}.{} {}", tenths / 10, tenths % 10, units[unit as usize]),
    }
}
