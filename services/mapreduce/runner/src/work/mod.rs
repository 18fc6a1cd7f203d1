//! The execution of one task in a worker.
//!
//! [`map`] reads a split and writes a sorted run. [`reduce`] merges its partition of all runs and
//! writes a part of the result. [`program`] runs an external program for either.

mod lines;
mod map;
mod merged;
mod program;
mod reduce;
mod result_file;
pub(crate) mod timeout;
mod window;

use std::io::{self, Write as _};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use synod_mapreduce_core::{Failure, Output, Phase, Work};

use crate::builtin;
use crate::failure::Try;
use crate::functions::{Emit, MapReduce};
use crate::plan::Plan;
use crate::portable::Segment;
use crate::sort::sorter::{Combine, Sorter};

/// The maps of a job on one machine store up to about this many bytes without compression. Such files
/// are read back from the page cache, so compression would only cost time.
const PLAIN_JOB_BYTES: usize = 1 << 30;

/// Creates the user's map and reduce functions for one task.
pub(crate) type Factory<'a> = dyn Fn() -> Box<dyn MapReduce> + Sync + 'a;

pub(crate) struct TaskContext<'a> {
    pub(crate) plan: &'a Plan,
    pub(crate) work: &'a Work,
    /// The factory of the user's Rust functions, if the job has them.
    pub(crate) factory: Option<&'a Factory<'a>>,
    pub(crate) progress: &'a Progress,
    /// The path of the log for a program's standard error.
    pub(crate) log: PathBuf,
    /// The input of a reduce. `None` if it is in the outputs of `work.sources` in the scratch folder.
    pub(crate) segments: Option<&'a [Segment]>,
    /// The path for the output of the job's last phase. `None` if it goes to the scratch folder.
    pub(crate) result: Option<&'a Path>,
}

/// An attempt's progress: input bytes read, out of a total.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    pub(crate) read: Arc<AtomicU64>,
    pub(crate) total: AtomicU64,
    /// Counts the activity of programs: starts, combiner input, output and `reporter:` lines.
    events: Arc<AtomicU64>,
    /// The worker is sorting and the program waits for it, so the task cannot time out.
    is_sorting: AtomicBool,
    /// The pid of the latest program.
    pub(crate) program: Mutex<Option<u32>>,
}

impl Progress {
    /// Resets the progress for a new task.
    pub(crate) fn begin(&self) {
        self.read.store(0, Ordering::Relaxed);
        self.total.store(0, Ordering::Relaxed);
    }

    /// Resets the progress for a rerun of the same task.
    pub(crate) fn begin_again(&self) {
        self.read.store(0, Ordering::Relaxed);
    }

    fn note_event(&self) {
        self.events.fetch_add(1, Ordering::Relaxed);
    }

    /// Runs `sort` on output of a program, with the timeout suspended.
    fn sorting<T>(&self, sort: impl FnOnce() -> T) -> T {
        self.is_sorting.store(true, Ordering::Relaxed);
        let result = sort();
        self.note_event();
        self.is_sorting.store(false, Ordering::Relaxed);
        result
    }

    /// The progress in millionths, capped just below completion.
    pub(crate) fn millionths(&self) -> u32 {
        let total = u128::from(self.total.load(Ordering::Relaxed).max(1));
        let read = u128::from(self.read.load(Ordering::Relaxed));
        (read * 1_000_000 / total).min(999_999) as u32
    }
}

impl TaskContext<'_> {
    pub(crate) fn run(&self) -> Try<Output> {
        timeout::supervise(self, || match self.work.attempt.task.phase {
            Phase::Map => map::run(self),
            Phase::Reduce => reduce::run(self),
        })
    }

    fn output_path(&self) -> PathBuf {
        self.result.map_or_else(|| self.plan.output_of(self.work.attempt), Path::to_owned)
    }

    /// Runs the task's program with its output on standard output.
    pub(crate) fn show(&self, command: &str) -> Try<()> {
        program::show(self, command)
    }

    /// Skips the record at which a function has just failed, if the job allows another skip.
    fn try_skip(&self, out: &mut Emit<'_>, failure: &Failure) -> bool {
        let may = matches!(failure, Failure::Task(_)) && out.skipped < self.plan.spec.skip_records;
        if may {
            out.skipped += 1;
            out.count("records left out", 1);
            // Standard error is the task's log. A full disk loses the line but does not fail the
            // task.
            writeln!(io::stderr(), "left out: {failure}").ok();
        }
        may
    }

    /// Creates a new instance of the job's code.
    fn code(&self) -> Box<dyn MapReduce> {
        let Self { plan, work, .. } = self;
        let built_in = builtin::make(&plan.spec, work.attempt.task, self.memory() / 4);
        let own = || self.factory.map(|make| make());
        built_in.or_else(own).expect("the worker of a job of functions has a factory")
    }

    /// Creates the sorter of a map task, which writes its run at `path`.
    fn sorter<'c>(&self, path: &Path, combine: Option<Box<Combine<'c>>>) -> Sorter<'c> {
        let sorter = Sorter::new(path, self.plan.reduces as usize, self.memory(), combine);
        if self.plan.is_unpacked {
            // The run will cross the network.
            return sorter;
        }
        sorter.plain_up_to(PLAIN_JOB_BYTES / self.plan.splits.len())
    }

    /// Bytes for sorting.
    fn memory(&self) -> usize {
        usize::try_from(self.plan.worker_bytes).unwrap_or(usize::MAX)
    }
}

/// Runs user code: a panic is a failure of the task.
fn catch_panic<T>(run: impl FnOnce() -> Try<T>) -> Try<T> {
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
        Err(Failure::Task(format!("panicked: {}", text.unwrap_or("no message"))))
    })
}
