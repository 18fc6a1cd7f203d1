//! The input of a reduce task: its partition of every map's output, merged.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use synod_mapreduce_core::{Attempt, Failure};

use super::TaskContext;
use crate::failure::{Try, cannot_read, cannot_write};
use crate::sort::merge::Merge;
use crate::sort::run::{Cursor, Run, Writer};
use crate::sort::sorter::{fan_in, with_suffix};
use crate::sort::source::Source;

/// A sorted run of this partition, and the map attempt that made it. Intermediate merges have none.
struct SortedRun {
    run: Run,
    number: usize,
    made_by: Option<Attempt>,
}

/// The records of this reduce task, in order. Where there are too many runs for the memory, some are merged first.
pub(super) fn open(context: &TaskContext<'_>) -> Try<Merge<'static>> {
    let TaskContext { plan, work, progress, .. } = context;
    let number = work.attempt.task.number as usize;
    let mut parts = Vec::new();
    for segment in context.segments.unwrap_or_default() {
        if !segment.range.is_empty() {
            let run = Run::of_segment(&segment.path, segment.range.clone());
            let run = run.map_err(|_| Failure::Missing(segment.made_by))?;
            parts.push(SortedRun { run, number: 0, made_by: Some(segment.made_by) });
        }
    }
    for source in &*work.sources {
        let path = plan.output_of(source.attempt);
        let run = Run::open(&path, plan.reduces as usize);
        let run = run.map_err(|_| Failure::Missing(source.attempt))?;
        if run.parts[number].bytes > 0 {
            parts.push(SortedRun { run, number, made_by: Some(source.attempt) });
        }
    }
    let bytes = |parts: &[SortedRun]| {
        parts.iter().map(|part| part.run.parts[part.number].bytes).sum::<u64>()
    };
    let fan_in = fan_in(context.memory());
    let mut steps = 0;
    progress.total.store(bytes(&parts), Ordering::Relaxed);
    while parts.len() > fan_in {
        progress.total.fetch_add(bytes(&parts), Ordering::Relaxed);
        let mut merged = Vec::new();
        for group in parts.chunks(fan_in) {
            steps += 1;
            let path = with_suffix(&plan.output_of(work.attempt), &format!("merge{steps}"));
            let mut merge = merge(group, &progress.read)?;
            let mut writer = Writer::create(&path)?;
            while merge.advance()? {
                writer.put(merge.key(), merge.value())?;
            }
            writer.end_part()?;
            merged.push(SortedRun { run: writer.finish()?, number: 0, made_by: None });
        }
        let old = parts.iter().filter(|part| part.made_by.is_none()).map(|part| &part.run.path);
        old.into_iter().try_for_each(|path| fs::remove_file(path).map_err(cannot_write(path)))?;
        parts = merged;
    }
    let merge = merge(&parts, &progress.read)?;
    // Removed files stay readable while they are open.
    let old = parts.iter().filter(|part| part.made_by.is_none()).map(|part| &part.run.path);
    old.into_iter().try_for_each(|path| fs::remove_file(path).map_err(cannot_write(path)))?;
    Ok(merge)
}

fn merge(parts: &[SortedRun], read: &Arc<AtomicU64>) -> Try<Merge<'static>> {
    let open = |part: &SortedRun| {
        let cursor = part.run.read(part.number);
        let missing = |error| {
            part.made_by.map_or_else(|| cannot_read(&part.run.path)(error), Failure::Missing)
        };
        cursor.map(|cursor| cursor.counting(read.clone())).map_err(missing)
    };
    let cursors = parts.iter().map(open).collect::<Try<Vec<Cursor>>>()?;
    let made_by: Vec<_> = parts.iter().map(|part| part.made_by).collect();
    let unreadable = move |run: usize, error: &std::io::Error| match made_by[run] {
        Some(attempt) => Failure::Missing(attempt),
        None => Failure::Task(format!("cannot read an intermediate merge file: {error}")),
    };
    Ok(Merge::new(cursors, Box::new(unreadable)))
}
