//! A job's progress and counters as lines of Hadoop's log, which mrjob and scripts parse.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use synod_cli::output::write_note;
use synod_mapreduce_runner::Status;
use synod_mapreduce_runner::hadoop::NEGATIVE;

/// Whether this process was called as Hadoop. This holds wherever its job runs.
static IS_ENABLED: AtomicBool = AtomicBool::new(false);

pub(super) fn enable() {
    IS_ENABLED.store(true, Ordering::Relaxed);
}

/// The log of one job.
pub(crate) struct Log {
    /// The last printed percentages of map and reduce.
    percents: Option<(u64, u64)>,
}

impl Log {
    pub(crate) fn if_enabled() -> Option<Self> {
        IS_ENABLED.load(Ordering::Relaxed).then_some(Self { percents: None })
    }

    pub(crate) fn show(&mut self, status: &Status) {
        if self.percents.is_none() {
            print(&format!("Running job: {}", job_name(status)));
        }
        let reduce = if status.reduces.tasks == 0 { 0 } else { status.reduces.percent() };
        let map = status.maps.percent();
        if self.percents.replace((map, reduce)) != Some((map, reduce)) {
            print(&format!(" map {map}% reduce {reduce}%"));
        }
    }

    /// Prints the end of a job that has succeeded.
    pub(crate) fn end(&self, status: &Status) {
        print(&format!("Job {} completed successfully", job_name(status)));
        let mut groups = BTreeMap::<_, BTreeMap<_, i128>>::new();
        for (name, amount) in &status.counters {
            let (name, sign) =
                name.strip_suffix(NEGATIVE).map_or((&name[..], 1), |name| (name, -1));
            let (group, name) = name.split_once(',').unwrap_or(("synod", name));
            *groups.entry(group).or_default().entry(name).or_default() +=
                sign * i128::from(*amount);
        }
        let mut text = format!("Counters: {}", groups.values().map(BTreeMap::len).sum::<usize>());
        for (group, counters) in groups {
            write!(text, "\n\t{group}").ok();
            for (name, total) in counters {
                write!(text, "\n\t\t{name}={total}").ok();
            }
        }
        print(&text);
        if let Some(output) = &status.output {
            print(&format!("Output directory: {}", output.display()));
        }
    }
}

fn job_name(status: &Status) -> String {
    format!("job_0_{:0>4}", status.id)
}

fn print(message: &str) {
    let time = humantime::format_rfc3339_millis(SystemTime::now()).to_string();
    let time = time.trim_end_matches('Z').replace('T', " ").replace('.', ",");
    write_note(format_args!("{time} INFO mapreduce.Job: {message}"));
}
