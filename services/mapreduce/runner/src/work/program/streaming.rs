//! Tasks that follow Hadoop Streaming exactly.
//!
//! ```text
//!   records ─▶ mapper ─▶ pairs ─▶ sort ─▶ combiner ─▶ merge ─▶ reducer ─▶ pairs ─▶ output file
//! ```
//!
//! Every line of a program is cut into a pair of key and value, and is joined again for the next
//! step. A line that is all key therefore gains a separator at its end.

mod feed;
mod output;

use std::io::{self, Read};
use std::path::Path;
use std::process::{ChildStdin, ChildStdout, Stdio};
use std::sync::atomic::Ordering;

use synod_mapreduce_core::{Counters, Output};

use super::bisect::{Selection, run_skipping_bad_records};
use super::{Fed, run};
use crate::Code;
use crate::failure::{Try, bad_input, cannot_read, cannot_write};
use crate::hadoop::aggregate::Aggregator;
use crate::hadoop::command::Class;
use crate::hadoop::keys::KeyOptions;
use crate::hadoop::records::{Framing, Records};
use crate::hadoop::streaming::{LineFormat, Streaming};
use crate::sort::run::{Run, Writer};
use crate::sort::sorter::{Combine, with_suffix};
use crate::sort::source::{Source, Values};
use crate::work::map::sizes;
use crate::work::{Progress, TaskContext, merged};
pub(super) use feed::feed;
use feed::{LineWriter, each_record};
use output::OutputFile;

/// Takes a key and a value. The value is `None` for a line without a separator.
type Put<'a> = dyn FnMut(&[u8], Option<&[u8]>) -> Try<()> + 'a;

pub(super) fn map(
    context: &TaskContext<'_>,
    streaming: &Streaming,
    command: &str,
    path: &Path,
) -> Try<Output> {
    let attempt = |selection: Option<&Selection<'_>>| {
        let mapper = |put: &mut Put<'_>| run_mapper(context, streaming, command, selection, put);
        if context.plan.reduces == 0 {
            let mut file = OutputFile::create(path, &context.plan.spec, streaming)?;
            let counters = mapper(&mut |key, value| file.put_pair(key, value))?;
            return Ok(Output { sizes: vec![file.finish()?], counters });
        }
        let Code::Programs { combine: Some(combiner), .. } = &context.plan.spec.code else {
            let (run, counters) = sort(context, streaming, path, mapper)?;
            return Ok(Output { sizes: sizes(&run), counters });
        };
        let raw_path = with_suffix(path, "raw");
        let (raw, mut counters) = sort(context, streaming, &raw_path, mapper)?;
        let combine = |put: &mut Put<'_>| run_combiner(context, streaming, combiner, &raw, put);
        let (run, more) = sort(context, streaming, path, combine)?;
        std::fs::remove_file(&raw_path).map_err(cannot_write(&raw_path))?;
        for (name, count) in more {
            let sum = counters.entry(name).or_default();
            *sum = sum.saturating_add(count);
        }
        Ok(Output { sizes: sizes(&run), counters })
    };
    match Class::named(command) {
        Some(_) => attempt(None),
        None => run_skipping_bad_records(context, command, attempt),
    }
}

fn run_mapper(
    context: &TaskContext<'_>,
    streaming: &Streaming,
    command: &str,
    selection: Option<&Selection<'_>>,
    put: &mut Put<'_>,
) -> Try<Counters> {
    let Some(class) = Class::named(command) else {
        let feed = |stdin: &mut ChildStdin| feed(context, streaming, stdin, selection);
        return run_program(context, command, &streaming.mapper, feed, put);
    };
    let select = streaming.fields.selector(&streaming.fields.map);
    each_record(context, streaming, |key, value| {
        match class {
            Class::FieldSelection => {
                let key = if streaming.passes_keys { key } else { &[] };
                // Without fields for the key, those of the value take its place.
                let mut parts = select(&[key, value].concat()).into_iter().flatten();
                put(&parts.next().unwrap_or_default(), parts.next().as_deref())?;
            }
            Class::Identity | Class::Aggregate => put(key, Some(value))?,
        }
        Ok(true)
    })?;
    Ok(Counters::new())
}

/// Runs the combiner once over all partitions of a map's sorted output, unless that is empty.
fn run_combiner(
    context: &TaskContext<'_>,
    streaming: &Streaming,
    command: &str,
    raw: &Run,
    put: &mut Put<'_>,
) -> Try<Counters> {
    if sizes(raw).iter().all(|bytes| *bytes == 0) {
        return Ok(Counters::new());
    }
    let Streaming { mapper, reducer, .. } = streaming;
    let feed = |stdin: &mut ChildStdin| {
        let mut lines = LineWriter::new(stdin, &reducer.input_separator);
        for part in 0..raw.parts.len() {
            let cursor = raw.read(part).map_err(cannot_read(&raw.path))?;
            let mut cursor = cursor.counting(context.progress.events.clone());
            lines.put_sorted(&context.plan.spec.keys, &mut cursor, None)?;
        }
        lines.finish()
    };
    // A key of several fields must stay whole, since it chooses the partition again.
    let keeps_fields = mapper.output_separator == reducer.input_separator;
    run_program(context, command, if keeps_fields { mapper } else { reducer }, feed, put)
}

/// Partitions and sorts the pairs that `produce` puts, into a run at `path`.
fn sort(
    context: &TaskContext<'_>,
    streaming: &Streaming,
    path: &Path,
    produce: impl FnOnce(&mut Put<'_>) -> Try<Counters>,
) -> Try<(Run, Counters)> {
    let (spec, reduces) = (&context.plan.spec, context.plan.reduces);
    let reducer = context.plan.program(synod_mapreduce_core::Phase::Reduce).and_then(Class::named);
    let aggregates = reducer == Some(Class::Aggregate) && !spec.keys.has_order();
    let combine = aggregates.then(|| Box::new(combine_aggregate) as Box<Combine<'_>>);
    let mut sorter = context.sorter(path, combine);
    let (mut sort_key, mut stored) = (Vec::new(), Vec::new());
    let counters = produce(&mut |key, value| {
        let value = value.unwrap_or_default();
        let partition = streaming.partitioner.partition_of(&spec.keys, key, reduces);
        if !spec.keys.has_order() {
            return sorter.put(partition, key, value);
        }
        spec.keys.sort_key(key, &mut sort_key);
        stored.clear();
        stored.extend_from_slice(&(key.len() as u32).to_le_bytes());
        stored.extend_from_slice(value);
        sorter.put(partition, &sort_key, &stored)
    })?;
    Ok((context.progress.sorting(|| sorter.finish())?, counters))
}

/// The current pair of sorted records. With a comparator, the key is the end of the sort key, and
/// the value starts with the key's length.
fn pair_of<'a>(keys: &KeyOptions, source: &'a dyn Source) -> (&'a [u8], &'a [u8]) {
    let (key, value) = (source.key(), source.value());
    match value.split_first_chunk().filter(|_| keys.has_order()) {
        Some((length, value)) => (&key[key.len() - u32::from_le_bytes(*length) as usize..], value),
        None => (key, value),
    }
}

fn combine_aggregate(key: &[u8], values: &mut Values<'_>, writer: &mut Writer) -> Try<()> {
    let (mut aggregator, _) = Aggregator::for_key(key)?;
    while let Some(value) = values.next() {
        aggregator.add(value)?;
    }
    aggregator.into_values().iter().try_for_each(|value| writer.put(key, value))
}

/// Runs a reduce task. Without a command, the sorted pairs are the result.
pub(in crate::work) fn reduce(
    context: &TaskContext<'_>,
    streaming: &Streaming,
    command: Option<&str>,
    path: &Path,
) -> Try<Output> {
    let spec = &context.plan.spec;
    let create = || OutputFile::create(path, spec, streaming);
    let Some(command) = command.filter(|command| Class::named(command).is_none()) else {
        let (class, mut file) = (command.and_then(Class::named), create()?);
        reduce_with_class(class, &spec.keys, streaming, &mut merged::open(context)?, &mut file)?;
        return Ok(Output { sizes: vec![file.finish()?], counters: Counters::new() });
    };
    run_skipping_bad_records(context, command, |selection| {
        let (mut file, mut has_input) = (create()?, false);
        let feed = |stdin: &mut ChildStdin| {
            let mut lines = LineWriter::new(stdin, &streaming.reducer.input_separator);
            has_input = lines.put_sorted(&spec.keys, &mut merged::open(context)?, selection)?;
            lines.finish()
        };
        let mut put = |key: &[u8], value: Option<&[u8]>| file.put_pair(key, value);
        let counters = run_program(context, command, &streaming.reducer, feed, &mut put)?;
        let bytes = file.finish()?;
        if has_input {
            return Ok(Output { sizes: vec![bytes], counters });
        }
        // Hadoop discards whatever a reducer without input prints.
        Ok(Output { sizes: vec![create()?.finish()?], counters: Counters::new() })
    })
}

fn reduce_with_class(
    class: Option<Class>,
    keys: &KeyOptions,
    streaming: &Streaming,
    source: &mut dyn Source,
    file: &mut OutputFile<'_>,
) -> Try<()> {
    let select = streaming.fields.selector(&streaming.fields.reduce);
    let mut is_more = source.advance()?;
    while is_more {
        let (key, value) = pair_of(keys, source);
        match class {
            None | Some(Class::Identity) => file.put(&[key, value])?,
            Some(Class::FieldSelection) => {
                let parts = select(&[key, streaming.fields.separator.as_bytes(), value].concat());
                file.put(&parts.iter().flatten().map(Vec::as_slice).collect::<Vec<_>>())?;
            }
            Some(Class::Aggregate) => {
                let key = key.to_vec();
                let (mut aggregator, name) = Aggregator::for_key(&key)?;
                while is_more && pair_of(keys, source).0 == key {
                    aggregator.add(pair_of(keys, source).1)?;
                    is_more = source.advance()?;
                }
                file.put(&[name, aggregator.into_result().as_bytes()])?;
                continue;
            }
        }
        is_more = source.advance()?;
    }
    Ok(())
}

/// Runs a program, and passes the pairs that it prints to `put`.
fn run_program(
    context: &TaskContext<'_>,
    command: &str,
    format: &LineFormat,
    feed: impl FnOnce(&mut ChildStdin) -> Try<Fed> + Send,
    put: &mut Put<'_>,
) -> Try<Counters> {
    let take = |stdout: Option<ChildStdout>| {
        let Some(stdout) = stdout else { return Ok(()) };
        let mut lines =
            Records::new(Watched { stdout, progress: context.progress }, &Framing::Lines);
        let unreadable = |error: io::Error| {
            bad_input(&io::Error::new(error.kind(), format!("the output of `{command}`: {error}")))
        };
        context.progress.sorting(|| {
            while let Some((_, line)) = lines.next().map_err(unreadable)? {
                let (key, value) = format.split(line);
                put(key, value)?;
            }
            Ok(())
        })
    };
    Ok(run(context, command, Stdio::piped(), feed, take)?.counters)
}

/// A program's output. The task's timeout runs only while the worker waits for it.
struct Watched<'a> {
    stdout: ChildStdout,
    progress: &'a Progress,
}

impl Read for Watched<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.progress.is_sorting.store(false, Ordering::Relaxed);
        let read = self.stdout.read(out);
        self.progress.note_event();
        self.progress.is_sorting.store(true, Ordering::Relaxed);
        read
    }
}
