//! Finds the record at which a program fails, so that it can be left out, or at least named.
//!
//! The search bisects the input until one record remains. In total it costs about as much as one
//! more attempt.

use std::collections::BTreeSet;
use std::io::{Write, sink};
use std::ops::Range;
use std::process::{ChildStdin, Stdio};

use synod_mapreduce_core::{Failure, Output};

use super::{feed, run};
use crate::failure::Try;
use crate::work::TaskContext;

/// A selection of the records that a program gets, numbered from 0: lines for a map, keys with
/// their values for a reduce.
pub(super) struct Selection<'a> {
    range: Range<u64>,
    without: &'a BTreeSet<u64>,
}

impl Selection<'_> {
    pub(super) fn has(&self, record: u64) -> bool {
        self.range.contains(&record) && !self.without.contains(&record)
    }

    /// Passes the selected parts of `text` to `write`. `line` is the number of the line in which
    /// the text begins. Returns false once the program stops reading.
    pub(super) fn lines(
        &self,
        text: &[u8],
        line: &mut u64,
        mut write: impl FnMut(&[u8]) -> Try<bool>,
    ) -> Try<bool> {
        // Adjacent selected lines are written together.
        let (mut begin, mut at) = (0, 0);
        while at < text.len() {
            let end = memchr::memchr(b'\n', &text[at..]).map_or(text.len(), |end| at + end + 1);
            if !self.has(*line) {
                if begin < at && !write(&text[begin..at])? {
                    return Ok(false);
                }
                begin = end;
            }
            *line += u64::from(text[end - 1] == b'\n');
            at = end;
        }
        if begin < text.len() { write(&text[begin..]) } else { Ok(true) }
    }
}

/// Runs an attempt. If the program fails on the last attempt, or may skip records, searches for the
/// failing record. Continues without that record if skipping is allowed.
pub(super) fn run_skipping_bad_records(
    context: &TaskContext<'_>,
    command: &str,
    mut attempt: impl FnMut(Option<&Selection<'_>>) -> Try<Output>,
) -> Try<Output> {
    let max_skipped = context.plan.spec.skip_records;
    let mut without = BTreeSet::new();
    loop {
        let all = Selection { range: 0..u64::MAX, without: &without };
        context.progress.begin_again();
        let what = match attempt((!without.is_empty()).then_some(&all)) {
            Ok(mut output) => {
                if !without.is_empty() {
                    output.counters.insert("records left out".to_owned(), without.len() as u64);
                }
                return Ok(output);
            }
            Err(Failure::Task(what)) => what,
            Err(failure) => return Err(failure),
        };
        let should_search = context.work.is_last || (max_skipped > 0 && context.work.failures > 0);
        let found = if should_search { find(context, command, &without)? } else { None };
        let Some(record) = found else { return Err(Failure::Task(what)) };
        let text = quote(context, record)?;
        if without.len() as u64 >= max_skipped {
            let what = format!(
                "{what}\nIt fails at this record alone, number {} of the task: {text}",
                record + 1
            );
            return Err(Failure::Task(what));
        }
        let log = std::fs::File::options().create(true).append(true).open(&context.log);
        // A skipped record is counted even if the log cannot be written.
        log.and_then(|mut log| writeln!(log, "left out record {}: {text}", record + 1)).ok();
        without.insert(record);
    }
}

/// The first record that makes the program fail alone.
fn find(context: &TaskContext<'_>, command: &str, without: &BTreeSet<u64>) -> Try<Option<u64>> {
    // Discard the program's errors during the search. They are already logged.
    let log = "/dev/null".into();
    let TaskContext { plan, work, factory, progress, .. } = *context;
    let quiet = TaskContext {
        plan,
        work,
        factory,
        progress,
        log,
        segments: context.segments,
        result: None,
    };
    let fails = |range: Range<u64>| {
        let selection = Selection { range, without };
        let feed = |stdin: &mut ChildStdin| feed(context, stdin, Some(&selection));
        match run(&quiet, command, Stdio::null(), feed, |_| Ok(())) {
            Err(Failure::Task(_)) => Ok(true),
            Ok(_) | Err(Failure::Fatal(_)) => Ok(false),
            Err(failure @ Failure::Missing(_)) => Err(failure),
        }
    };
    // A program that fails without input, as for a missing file, has no bad record.
    if fails(0..0)? {
        return Ok(None);
    }
    // Records before `good` pass. The search widens until `good..bad` fails, then bisects.
    let (mut good, mut bad) = (0, 1);
    while !fails(good..bad)? {
        if is_past_end(context, bad)? {
            return Ok(None);
        }
        (good, bad) = (bad, bad * 4);
    }
    while bad - good > 1 {
        let middle = good + (bad - good) / 2;
        if fails(good..middle)? { bad = middle } else { good = middle }
    }
    Ok(fails(good..bad)?.then_some(good))
}

/// Whether the input has no record of this number.
fn is_past_end(context: &TaskContext<'_>, record: u64) -> Try<bool> {
    let mut counted = Counted { bytes: 0, first: Vec::new() };
    let selection = Selection { range: record..u64::MAX, without: &BTreeSet::new() };
    feed(context, &mut counted, Some(&selection))?;
    Ok(counted.bytes == 0)
}

/// The start of a record, quoted for a message.
fn quote(context: &TaskContext<'_>, record: u64) -> Try<String> {
    let mut counted = Counted { bytes: 0, first: Vec::new() };
    let selection = Selection { range: record..record + 1, without: &BTreeSet::new() };
    feed(context, &mut counted, Some(&selection))?;
    let more = if counted.bytes > counted.first.len() { "…" } else { "" };
    let text = String::from_utf8_lossy(&counted.first);
    let split = context.plan.splits.get(context.work.attempt.task.number as usize);
    let file = match (context.work.attempt.task.phase, split.map(Vec::as_slice)) {
        (synod_mapreduce_core::Phase::Map, Some([piece])) => {
            format!(", in {}", context.plan.files[piece.file as usize].path.display())
        }
        _ => String::new(),
    };
    Ok(format!("{:?}{more}{file}", text.trim_end_matches('\n')))
}

/// A writer that counts all bytes and keeps the first 200.
struct Counted {
    bytes: usize,
    first: Vec<u8>,
}

impl Write for Counted {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        let kept = (200 - self.first.len()).min(bytes.len());
        self.first.extend_from_slice(&bytes[..kept]);
        self.bytes += bytes.len();
        sink().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}
