//! Reads a program's standard error: counter lines update counters, and the rest is logged. A
//! `reporter:status:` line is logged unless it repeats the last one.

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::path::Path;

use synod_mapreduce_core::Counters;

use super::pipeline::{Reports, Stage};
use crate::hadoop::counters::unsigned;
use crate::work::Progress;

/// Maximum size of an attempt's log.
const MAX_LOG_BYTES: u64 = 4 << 20;
/// A longer line is cut.
const MAX_LINE_BYTES: u64 = 16 << 10;
const LAST_LINES: usize = 12;

#[derive(Default)]
pub(super) struct Summary {
    pub(super) counters: Counters,
    /// The last lines, for an error message.
    pub(super) last: String,
    pub(super) reports: Reports,
}

impl Summary {
    /// Adds the program's last lines to the description of its failure, and advice if they suggest any.
    pub(super) fn explain(&self, what: String) -> String {
        let last = self.last.trim_end();
        let hint = match last.contains("No module named") {
            true => "\nIf the module is a file or folder of yours, ship it with -files.",
            false => "",
        };
        if last.is_empty() { what } else { format!("{what}; it printed:\n{last}{hint}") }
    }
}

/// Reads until the program closes its standard error. Errors in writing `log` are ignored.
pub(super) fn read(
    stderr: impl Read,
    log: &Path,
    progress: &Progress,
    stages: &[Stage],
) -> Summary {
    let mut stderr = BufReader::new(stderr);
    let mut file: Option<File> = None;
    let mut written = 0;
    let mut counters = BTreeMap::new();
    let mut reports = Reports::default();
    let mut status = Vec::new();
    let mut last = VecDeque::new();
    let mut line = Vec::new();
    loop {
        line.clear();
        let read = stderr.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut line);
        if read.is_err() || line.is_empty() {
            break;
        }
        // As in Hadoop, every line restarts the task's timeout.
        progress.note_event();
        reports.observe(&mut line, stages);
        if line.is_empty() {
            continue;
        }
        if let Some(report) = line.strip_prefix(b"reporter:counter:")
            && count(&String::from_utf8_lossy(report), &mut counters).is_some()
        {
            continue;
        }
        if line.starts_with(b"reporter:status:") {
            if line == status {
                continue;
            }
            status.clone_from(&line);
        }
        if written < MAX_LOG_BYTES {
            let file = file.get_or_insert_with(|| {
                match File::options().create(true).append(true).open(log) {
                    Ok(file) => file,
                    Err(_) => {
                        File::options().write(true).open("/dev/null").expect("/dev/null opens")
                    }
                }
            });
            file.write_all(&line).ok();
            written += line.len() as u64;
            if written >= MAX_LOG_BYTES {
                writeln!(file, "… (log truncated)").ok();
            }
        }
        last.push_back(String::from_utf8_lossy(&line).into_owned());
        if last.len() > LAST_LINES {
            last.pop_front();
        }
    }
    Summary { counters: unsigned(counters), last: last.into_iter().collect(), reports }
}

/// Adds `GROUP,NAME,AMOUNT`. Returns `None` if the report has another form.
fn count(report: &str, counters: &mut BTreeMap<String, i128>) -> Option<()> {
    let (name, amount) = report.trim().rsplit_once(',')?;
    let amount = amount.trim().parse().ok()?;
    let count = counters.entry(name.to_owned()).or_default();
    *count = count.saturating_add(amount);
    Some(())
}
