//! Reads a program's standard error: `reporter:` lines update counters, and the rest is logged.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::path::Path;

use synod_jobs::Counters;

use crate::work::Progress;

/// Maximum size of an attempt's log.
const MAX_LOG_BYTES: u64 = 4 << 20;
/// A longer line is cut.
const MAX_LINE_BYTES: u64 = 16 << 10;
const LAST_LINES: usize = 12;

/// The information gathered from standard error.
#[derive(Default)]
pub(super) struct Summary {
    pub(super) counters: Counters,
    /// The last lines, for an error message.
    pub(super) last: String,
}

/// Reads until the program closes its standard error. Errors in writing `log` are ignored.
pub(super) fn read(stderr: impl Read, log: &Path, progress: &Progress) -> Summary {
    let mut stderr = BufReader::new(stderr);
    let mut file: Option<File> = None;
    let mut written = 0;
    let mut counters = Counters::new();
    let mut last = VecDeque::new();
    let mut line = Vec::new();
    loop {
        line.clear();
        let read = stderr.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut line);
        if read.is_err() || line.is_empty() {
            break;
        }
        if let Some(report) = line.strip_prefix(b"reporter:") {
            progress.note_event();
            count(&String::from_utf8_lossy(report), &mut counters);
            continue;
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
    Summary { counters, last: last.into_iter().collect() }
}

/// `counter:group,name,amount`; a status is not kept.
fn count(report: &str, counters: &mut Counters) {
    let Some(report) = report.trim_end().strip_prefix("counter:") else { return };
    if let Some((name, amount)) = report.rsplit_once(',')
        && let Ok(amount) = amount.trim().parse::<u64>()
    {
        let count = counters.entry(name.to_owned()).or_default();
        *count = count.saturating_add(amount);
    }
}
