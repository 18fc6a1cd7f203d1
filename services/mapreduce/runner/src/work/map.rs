//! A map task: reads a split, and writes one sorted run with a partition for each reduce.

use std::path::Path;
use std::sync::atomic::Ordering;

use synod_mapreduce_core::{Counters, Failure, Output};

use super::lines::Lines;
use super::window::Window;
use super::{TaskContext, catch_panic, program};
use crate::failure::{Try, bad_input};
use crate::functions::{Emit, MapReduce, Sink};
use crate::input::Mode;
use crate::sort::run::{Run, Writer};
use crate::sort::sorter::{Combine, Sorter};
use crate::sort::source::Values;

/// Maximum length of a line.
pub(super) const MAX_LINE_BYTES: usize = 64 << 20;

pub(super) fn run(context: &TaskContext<'_>) -> Try<Output> {
    let TaskContext { plan, work, .. } = context;
    let number = work.attempt.task.number;
    context.progress.total.store(plan.split_bytes(number), Ordering::Relaxed);
    let path = context.output_path();
    if let Some(command) = plan.program(work.attempt.task.phase) {
        return program::map(context, command, &path);
    }
    let mut counters = Counters::new();
    let sizes = if plan.reduces == 0 {
        let mut lines = Lines::create(&path)?;
        read_all(context, &mut lines, &mut counters)?;
        vec![lines.finish()?]
    } else {
        let code = context.code();
        let combiner = code.combines().then(|| combine_with(context.code()));
        let sorter = context.sorter(&path, combiner);
        let mut partitioner = Partitioner { sorter, code, cuts: &plan.cuts, reduces: plan.reduces };
        read_all(context, &mut partitioner, &mut counters)?;
        sizes(&context.progress.sorting(|| partitioner.sorter.finish())?)
    };
    Ok(Output { sizes, counters })
}

pub(super) fn sizes(run: &Run) -> Vec<u64> {
    run.parts.iter().map(|part| part.bytes).collect()
}

/// Wraps the user's `combine` function as a combiner for the sorter.
fn combine_with<'a>(mut code: Box<dyn MapReduce + 'a>) -> Box<Combine<'a>> {
    Box::new(move |key: &[u8], values: &mut Values<'_>, writer: &mut Writer| {
        // Discard the combiner's counters, which would count records twice.
        let mut counters = Counters::new();
        let mut out = Emit::new(writer, &mut counters);
        code.combine(key, values, &mut out).map_err(|error| Failure::Task(error.to_string()))?;
        out.failure.map_or(Ok(()), Err)
    })
}

impl Sink for Writer {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), Failure> {
        self.put(key, value)
    }
}

/// Distributes records to partitions.
struct Partitioner<'a> {
    sorter: Sorter<'a>,
    code: Box<dyn MapReduce>,
    cuts: &'a [Vec<u8>],
    reduces: u32,
}

impl Sink for Partitioner<'_> {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), Failure> {
        let partition = match (self.reduces, self.cuts) {
            (1, _) => 0,
            (_, []) => self.code.partition(key, self.reduces),
            (_, cuts) => cuts.partition_point(|cut| cut.as_slice() <= key) as u32,
        };
        if partition >= self.reduces {
            let what = format!(
                "`partition` returned {partition}, but there are only {} partitions",
                self.reduces
            );
            return Err(Failure::Fatal(what));
        }
        self.sorter.put(partition, key, value)
    }
}

/// Runs the map function over the whole split.
fn read_all(context: &TaskContext<'_>, sink: &mut dyn Sink, counters: &mut Counters) -> Try<()> {
    let plan = context.plan;
    let mut reader = plan.reader(context.work.attempt.task.number, &context.progress.read);
    let mut code = context.code();
    let mut out = Emit::new(sink, counters);
    if let Some(table) = &plan.spec.table {
        let (task, read) = (context.work.attempt.task, &context.progress.read);
        return crate::builtin::tabular::map(
            plan,
            table,
            task,
            context.memory() / 4,
            read,
            &mut out,
        );
    }
    let mut window = Window::default();
    loop {
        let read = window.read(&mut reader).map_err(|error| bad_input(&error))?;
        if Mode::of(&plan.spec) == Mode::WholeFiles {
            if read > 0 {
                continue;
            }
            take(&mut *code, &mut out, reader.file(), window.text(), true)?;
            break;
        }
        // A read never spans two files, and every file ends with a line end.
        let whole = if read == 0 { Some(window.text().len()) } else { window.whole_lines(read) };
        if let Some(whole) = whole {
            let text = &window.text()[..whole];
            take_lines(context, &mut *code, &mut out, reader.file(), text)?;
            window.take(whole);
        } else if window.text().len() > MAX_LINE_BYTES {
            let file = reader.file().unwrap_or(Path::new("?")).display();
            let what = format!("{file} has a line of more than {} MiB", MAX_LINE_BYTES >> 20);
            return Err(Failure::Fatal(what));
        }
        if read == 0 {
            break;
        }
    }
    catch_panic(|| code.end(&mut out).map_err(|error| Failure::Task(error.to_string())))?;
    out.failure.take().map_or(Ok(()), Err)
}

/// Maps these lines, skipping those that fail as far as the job allows.
fn take_lines<'a>(
    context: &TaskContext<'_>,
    code: &mut dyn MapReduce,
    out: &mut Emit<'a>,
    file: Option<&'a Path>,
    text: &[u8],
) -> Try<()> {
    let mut rest = text;
    while !rest.is_empty() {
        let before = out.records;
        let failure = match take(code, out, file, rest, false) {
            Ok(()) => break,
            Err(failure) => failure,
        };
        let seen = out.records - before;
        if seen == 0 || !context.try_skip(out, &failure) {
            return Err(failure);
        }
        let ends = memchr::memchr_iter(b'\n', rest);
        let next = ends.take(seen as usize).last().map_or(rest.len(), |end| end + 1);
        rest = &rest[next..];
    }
    Ok(())
}

fn take<'a>(
    code: &mut dyn MapReduce,
    out: &mut Emit<'a>,
    file: Option<&'a Path>,
    bytes: &[u8],
    is_whole: bool,
) -> Try<()> {
    out.set_file(file);
    let taken = catch_panic(|| {
        let taken = if is_whole { code.map(bytes, out) } else { code.map_lines(bytes, out) };
        taken.map_err(|error| Failure::Task(error.to_string()))
    });
    if let Some(failure) = out.failure.take() {
        return Err(failure);
    }
    taken.map_err(|failure| {
        let file = file.unwrap_or(Path::new("?")).display();
        Failure::Task(format!("{failure}, at the record {} of {file}", out.record()))
    })
}
