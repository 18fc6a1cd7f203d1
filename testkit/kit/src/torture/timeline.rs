//! Records throughput and latency per second, and the start and end of each fault.

use std::collections::BTreeMap;
use std::mem;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use synod_io::sync::lock;
use tracing::info;

use super::nemesis::Kind;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum End {
    Done,
    NotDone,
    Unknown,
}

/// Statistics of the operations that ended in one second.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Second {
    /// Seconds since the start of the run, excluding pauses.
    pub(super) at: u64,
    pub(super) done: u32,
    pub(super) not_done: u32,
    pub(super) unknown: u32,
    /// Latencies of completed operations, in microseconds. 0 if there were none.
    pub(super) p50_us: u32,
    pub(super) p99_us: u32,
    pub(super) max_us: u32,
}

/// An injected fault, from its start until it was fully healed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Fault {
    pub(super) kind: Kind,
    pub(super) what: String,
    pub(super) from_ms: u64,
    /// `None` while the fault is active.
    pub(super) until_ms: Option<u64>,
    /// For a greed, whether it met its limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) met_limit: Option<bool>,
    /// For flipped bits, their effect in each kind of file.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) flips: BTreeMap<String, Flips>,
}

/// The flipped bits in one kind of file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Flips {
    /// Number of flipped bits. Each was in data that the node needed.
    pub bits: usize,
    /// Number of those that flipped while the node was running.
    pub bits_while_running: usize,
    /// Number of those that are no longer in such data.
    pub bits_healed: usize,
    /// Number of faults that flipped them.
    pub faults: usize,
    /// Number of those after which the node logged damage in this kind of file.
    pub faults_reported: usize,
}

impl Flips {
    /// The headings of a table of [rows](Self::row).
    pub const HEADINGS: [&'static str; 6] =
        ["files", "flipped bits", "while running", "healed", "faults", "reported by the node"];

    /// The counts as text, after the name of their kind of file.
    pub fn row(&self, name: &str) -> [String; 6] {
        let Self { bits, bits_while_running, bits_healed, faults, faults_reported } = self;
        let cells: [&dyn ToString; 6] =
            [&name, bits, bits_while_running, bits_healed, faults, faults_reported];
        cells.map(ToString::to_string)
    }
}

/// An interval in which no write completed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Gap {
    /// Start of the interval, relative to the start of the run.
    pub from_ms: u64,
    pub ms: u64,
}

/// The statistics and faults of a whole run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Record {
    /// All seconds in which calls ended.
    pub seconds: Vec<Second>,
    pub faults: Vec<Fault>,
    /// The longest interval in which no write completed.
    pub longest_gap: Gap,
}

/// Builds a `Record` during a run. Clones share it.
#[derive(Clone, Debug)]
pub struct Timeline {
    begin: Instant,
    /// The time of earlier runs.
    before: Duration,
    shared: Arc<Mutex<Shared>>,
}

#[derive(Debug, Default)]
struct Shared {
    record: Record,
    now: Second,
    latencies: Vec<u32>,
    /// Time of the last completed write. `None` while no clients run.
    last_write_ms: Option<u64>,
    /// The unmet condition that an active fault waits for, by the fault's index.
    awaited: BTreeMap<usize, String>,
}

impl Timeline {
    /// Continues `record`, which already covers the time `before`.
    pub fn resume(record: Record, before: Duration) -> Self {
        let shared = Arc::new(Mutex::new(Shared { record, ..Shared::default() }));
        Self { begin: Instant::now(), before, shared }
    }

    /// The running time so far.
    pub fn now(&self) -> Duration {
        self.before + self.begin.elapsed()
    }

    /// Records the end of an operation and its latency.
    pub(super) fn note(&self, end: End, is_write: bool, latency: Duration) {
        let now_ms = self.now().as_millis() as u64;
        let mut shared = self.lock();
        shared.advance_to(now_ms / 1_000);
        match end {
            End::Done => {
                shared.now.done += 1;
                shared.latencies.push(latency.as_micros().try_into().unwrap_or(u32::MAX));
                if is_write {
                    shared.record_write(now_ms);
                }
            }
            End::NotDone => shared.now.not_done += 1,
            End::Unknown => shared.now.unknown += 1,
        }
    }

    /// Starts measuring gaps between writes.
    pub(super) fn open(&self) {
        let now_ms = self.now().as_millis() as u64;
        self.lock().last_write_ms = Some(now_ms);
    }

    /// Stops measuring gaps between writes, and closes the current second.
    pub(super) fn close(&self) {
        let now_ms = self.now().as_millis() as u64;
        let mut shared = self.lock();
        shared.record_write(now_ms);
        shared.last_write_ms = None;
        shared.advance_to(now_ms / 1_000 + 1);
    }

    /// Records the start of a fault. Dropping the result records its end.
    pub fn fault(&self, kind: Kind, what: String) -> ActiveFault {
        let from_ms = self.now().as_millis() as u64;
        info!("{kind}: {what}");
        let mut shared = self.lock();
        let flips = BTreeMap::new();
        shared.record.faults.push(Fault {
            kind,
            what,
            from_ms,
            until_ms: None,
            met_limit: None,
            flips,
        });
        ActiveFault { timeline: self.clone(), index: shared.record.faults.len() - 1 }
    }

    /// Returns the number of operations completed in the last recorded second, and the active
    /// faults.
    pub fn progress(&self) -> (u32, Vec<Kind>) {
        let shared = self.lock();
        let done = shared.record.seconds.last().map_or(0, |second| second.done);
        let faults = shared.record.faults.iter().filter(|fault| fault.until_ms.is_none());
        (done, faults.map(|fault| fault.kind).collect())
    }

    /// Describes the active faults, and what each waits for.
    pub(super) fn unhealed(&self) -> String {
        let shared = self.lock();
        let faults = shared.record.faults.iter().enumerate();
        let active = faults.filter(|(_, fault)| fault.until_ms.is_none()).map(|(index, fault)| {
            let unmet = shared.awaited.get(&index).map_or("it has not ended", String::as_str);
            format!("{} ({}): {unmet}", fault.kind, fault.what)
        });
        let text = active.collect::<Vec<_>>().join("; ");
        if text.is_empty() { "a fault is still being injected".into() } else { text }
    }

    /// Whether any fault has been injected in this run.
    pub(super) fn has_faults(&self) -> bool {
        !self.lock().record.faults.is_empty()
    }

    /// The number of faults of this kind so far.
    pub(super) fn count(&self, kind: Kind) -> usize {
        self.lock().record.faults.iter().filter(|fault| fault.kind == kind).count()
    }

    /// The number of flipped bits so far.
    pub(super) fn flipped_bits(&self) -> u64 {
        self.lock().record.flips().values().map(|flips| flips.bits as u64).sum()
    }

    /// Returns a copy of the record so far.
    pub(super) fn record(&self) -> Record {
        self.lock().record.clone()
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        lock(&self.shared)
    }
}

impl Record {
    /// The description of each greed, and whether it met its limit.
    pub fn greeds(&self) -> impl Iterator<Item = (&str, bool)> {
        self.faults.iter().filter_map(|fault| Some((fault.what.as_str(), fault.met_limit?)))
    }

    /// Sums up the flipped bits for each kind of file.
    pub fn flips(&self) -> BTreeMap<&str, Flips> {
        let mut sums = BTreeMap::<&str, Flips>::new();
        for (name, flips) in self.faults.iter().flat_map(|fault| &fault.flips) {
            let sum = sums.entry(name).or_default();
            sum.bits += flips.bits;
            sum.bits_while_running += flips.bits_while_running;
            sum.bits_healed += flips.bits_healed;
            sum.faults += flips.faults;
            sum.faults_reported += flips.faults_reported;
        }
        sums
    }

    /// Counts the faults of each kind.
    pub fn counts(&self) -> BTreeMap<Kind, usize> {
        let mut counts = BTreeMap::new();
        for fault in &self.faults {
            *counts.entry(fault.kind).or_default() += 1;
        }
        counts
    }
}

impl Shared {
    /// Closes the current second, unless it is `second`.
    fn advance_to(&mut self, second: u64) {
        if self.now.at != second {
            let ended = mem::replace(&mut self.now, Second { at: second, ..Second::default() });
            let mut latencies = mem::take(&mut self.latencies);
            if ended.done + ended.not_done + ended.unknown > 0 {
                latencies.sort_unstable();
                let at = |share: f64| {
                    let index = (latencies.len() as f64 * share) as usize;
                    latencies.get(index.min(latencies.len().saturating_sub(1))).copied()
                };
                let [p50_us, p99_us, max_us] =
                    [0.5, 0.99, 1.0].map(|share| at(share).unwrap_or_default());
                self.record.seconds.push(Second { p50_us, p99_us, max_us, ..ended });
            }
        }
    }

    fn record_write(&mut self, now_ms: u64) {
        if let Some(from_ms) = self.last_write_ms.replace(now_ms) {
            let ms = now_ms - from_ms;
            if ms > self.record.longest_gap.ms {
                self.record.longest_gap = Gap { from_ms, ms };
            }
        }
    }
}

#[derive(Debug)]
pub struct ActiveFault {
    timeline: Timeline,
    index: usize,
}

impl ActiveFault {
    /// Names the condition that keeps the fault from ending, for the verdict of a stalled round.
    pub(super) fn awaits(&self, unmet: String) {
        self.timeline.lock().awaited.insert(self.index, unmet);
    }

    /// Appends to the fault's description.
    pub fn add(&self, text: &str) {
        self.timeline.lock().record.faults[self.index].what.push_str(text);
    }

    pub(super) fn set_flips(&self, flips: BTreeMap<String, Flips>) {
        self.timeline.lock().record.faults[self.index].flips = flips;
    }

    pub(super) fn set_met_limit(&self, has_met: bool) {
        self.timeline.lock().record.faults[self.index].met_limit = Some(has_met);
    }
}

impl Drop for ActiveFault {
    fn drop(&mut self) {
        let now_ms = self.timeline.now().as_millis() as u64;
        let mut shared = self.timeline.lock();
        shared.awaited.remove(&self.index);
        let fault = &mut shared.record.faults[self.index];
        fault.until_ms = Some(now_ms);
        info!("{} is over: {}", fault.kind, fault.what);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_summarizes_the_calls_that_ended_in_it() {
        let mut shared = Shared::default();
        shared.now.done = 4;
        shared.latencies = vec![40, 10, 30, 20];
        shared.advance_to(1);
        shared.advance_to(3);
        let second = Second { done: 4, p50_us: 30, p99_us: 40, max_us: 40, ..Second::default() };
        assert_eq!(shared.record.seconds, [second], "seconds without calls are omitted");
    }

    #[test]
    fn the_longest_gap_is_between_two_writes_of_one_round() {
        let mut shared = Shared { last_write_ms: Some(100), ..Shared::default() };
        [150, 400, 410].into_iter().for_each(|now_ms| shared.record_write(now_ms));
        shared.last_write_ms = None;
        shared.record_write(9_000);
        assert_eq!(shared.record.longest_gap, Gap { from_ms: 150, ms: 250 });
    }
}
