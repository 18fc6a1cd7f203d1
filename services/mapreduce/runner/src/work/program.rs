//! Tasks run by an external program, as with Hadoop Streaming. Lines go to its standard input and
//! come from its standard output. Standard error is logged, except for `reporter:` lines.

mod bisect;
mod folder;
mod pipeline;
mod records;
mod shell;
mod stderr;
pub(super) mod streaming;

use std::fs::File;
use std::io::{ErrorKind, Read, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, ExitStatus, Stdio};
use std::thread;

use synod_io::sync::lock;
use synod_mapreduce_core::{Counters, Failure, Output, Phase};

use super::map::{MAX_LINE_BYTES, sizes};
use super::result_file::ResultFile;
use super::window::Window;
use super::{TaskContext, merged};
use crate::failure::{Try, bad_input, cannot_write};
use crate::hadoop::environment;
use crate::remote::Remote;
use crate::sort::run::Run;
use crate::sort::sorter::with_suffix;
use crate::sort::source::Source;
use crate::{Code, Spec};
use bisect::Selection;
use folder::WorkFolder;
use records::LineParser;
pub(super) use records::line_of;

const CHUNK_BYTES: usize = 256 << 10;

enum Fed {
    All,
    /// The program stopped reading after this many bytes.
    Part(u64),
}

struct Ran<T> {
    taken: T,
    counters: Counters,
}

/// Runs `command`: `feed` writes its input, `take` reads its output, both at once.
fn run<T>(
    context: &TaskContext<'_>,
    command: &str,
    stdout: Stdio,
    feed: impl FnOnce(&mut ChildStdin) -> Try<Fed> + Send,
    take: impl FnOnce(Option<ChildStdout>) -> Try<T>,
) -> Try<Ran<T>> {
    let folder = WorkFolder::create(context, command)?;
    let (mut child, stages) = start(context, command, &folder, stdout)?;
    context.progress.note_event();
    let (stdin, output, stderr) = (child.stdin.take(), child.stdout.take(), child.stderr.take());
    let (taken, fed, mut errors, status) = thread::scope(|scope| {
        let logger = scope.spawn(move || {
            stderr.map(|pipe| stderr::read(pipe, &context.log, context.progress, &stages))
        });
        let feeder = scope.spawn(move || match stdin {
            Some(mut stdin) => feed(&mut stdin),
            None => Ok(Fed::All),
        });
        let taken = take(output);
        if taken.is_err() {
            // The program's remaining output is not needed. It may have exited already.
            child.kill().ok();
            end_descendants(context);
        }
        let status = child.wait();
        let fed = feeder.join().expect("the input thread does not panic");
        let errors = logger.join().expect("the logging thread does not panic");
        (taken, fed, errors.unwrap_or_default(), status)
    });
    end_descendants(context);
    drop(folder);

    let counters = std::mem::take(&mut errors.counters);
    let failed = |what: String| Failure::Task(errors.explain(what));
    let (taken, fed) = (taken?, fed?);
    let status = status.map_err(|error| failed(format!("cannot wait for `{command}`: {error}")))?;
    let streaming = context.plan.spec.streaming.as_ref();
    let bad_end = match status.success() {
        _ if streaming.is_some_and(|streaming| streaming.ignores_exit_code) => None,
        true => errors.reports.failure.clone().map(|(stage, code)| {
            let what = format!(
                "`{stage}` ended with exit code {code} in the pipe `{command}` (if that is no \
                 failure, write `{{ {stage} || true; }}`)"
            );
            (what, Some(code))
        }),
        false => Some((format!("`{command}` {}", describe(status)), status.code())),
    };
    if let Some((what, code)) = bad_end {
        // A shell and `env` exit with these codes if this machine cannot run the program.
        let is_unfit = context.plan.is_on_cluster && matches!(code, Some(126 | 127));
        let failure = failed(what);
        return Err(if is_unfit { Failure::Fatal(failure.to_string()) } else { failure });
    }
    if let Fed::Part(bytes) = fed {
        let what = format!(
            "`{command}` exited after reading {bytes} bytes of its input, and there was more. Its \
             output would be incomplete; make it read all of its input"
        );
        return Err(Failure::Fatal(what));
    }
    Ok(Ran { taken, counters })
}

/// On a cluster, kills all that a program has left running. A local worker may be the user's own
/// program, with other children.
fn end_descendants(context: &TaskContext<'_>) {
    if context.plan.is_on_cluster {
        synod_sandbox::descendants::end();
    }
}

fn describe(status: ExitStatus) -> String {
    match (status.code(), std::os::unix::process::ExitStatusExt::signal(&status)) {
        (Some(code), _) => format!("ended with exit code {code}"),
        (None, Some(signal)) => format!("was ended by signal {signal}"),
        (None, None) => "ended in an unknown way".to_owned(),
    }
}

/// Starts a program. Also returns the stages of its pipes that report their exit codes.
fn start(
    context: &TaskContext<'_>,
    command: &str,
    folder: &WorkFolder,
    stdout: Stdio,
) -> Try<(Child, Vec<pipeline::Stage>)> {
    let plan = context.plan;
    let mut arguments =
        crate::command::arguments(&plan.spec, command, &folder.files, &folder.seen_as);
    let Some(stages) = pipeline::watch(&mut arguments) else {
        return Err(Failure::Fatal(format!(
            "cannot watch the pipes in `{command}`, and so would miss a failed stage; \
             correct its syntax, or put it into a script"
        )));
    };
    crate::command::choose_shell(plan, &mut arguments)
        .map_err(|error| Failure::Fatal(format!("cannot run `{command}`: {error}")))?;
    let Some((name, arguments)) = arguments.split_first() else {
        return Err(Failure::Fatal("a command is empty".into()));
    };
    let mut program = Command::new(name);
    program.args(arguments);
    program.stdin(Stdio::piped()).stdout(stdout).stderr(Stdio::piped());
    folder.enter(plan, &mut program)?;
    if !plan.spec.shipped_files.is_empty() {
        // Hadoop finds a shipped program by its bare name.
        let mut path = std::env::var_os("PATH").unwrap_or_default();
        path.push(":.");
        program.env("PATH", path);
    }
    program.envs(environment::of_attempt(plan, context.work.attempt));
    program.envs(plan.spec.env.iter().map(|(name, value)| (name, value)));

    let mut latest = lock(&context.progress.program);
    let child = program.spawn().map_err(|error| {
        let hint = match plan.isolation {
            Some(_) => "; programs run as a user without rights, and have their own /tmp",
            None => "",
        };
        Failure::Fatal(format!("cannot run `{command}`: {error}{hint}"))
    })?;
    *latest = Some(child.id());
    Ok((child, stages))
}

/// Feeds a program the input of its task, or only some records of it.
fn feed(
    context: &TaskContext<'_>,
    out: &mut dyn Write,
    selection: Option<&Selection<'_>>,
) -> Try<Fed> {
    if let Some(settings) = &context.plan.spec.streaming {
        return streaming::feed(context, settings, out, selection);
    }
    let mut out = ProgramInput { out, written_bytes: 0 };
    match context.work.attempt.task.phase {
        Phase::Map => feed_split(context, &mut out, selection),
        Phase::Reduce => {
            feed_sorted(&context.plan.spec, &mut merged::open(context)?, &mut out, selection)
        }
    }
}

/// A writer to a program that may stop reading.
struct ProgramInput<'a> {
    out: &'a mut dyn Write,
    written_bytes: u64,
}

impl ProgramInput<'_> {
    /// Writes bytes. Returns false if the program has stopped reading.
    fn write(&mut self, bytes: &[u8]) -> Try<bool> {
        match self.out.write_all(bytes) {
            Ok(()) => {
                self.written_bytes += bytes.len() as u64;
                Ok(true)
            }
            Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(false),
            Err(error) => Err(Failure::Task(format!("cannot write to a program: {error}"))),
        }
    }
}

/// Feeds a program the lines of a split.
fn feed_split(
    context: &TaskContext<'_>,
    out: &mut ProgramInput<'_>,
    selection: Option<&Selection<'_>>,
) -> Try<Fed> {
    let mut reader = context.plan.reader(context.work.attempt.task.number, &context.progress.read);
    let mut buffer = vec![0; CHUNK_BYTES];
    let mut line = 0;
    loop {
        let read = match reader.read(&mut buffer) {
            Ok(0) => return Ok(Fed::All),
            Ok(read) => &buffer[..read],
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Err(error) => return Err(bad_input(&error)),
        };
        let is_taken = match selection {
            None => out.write(read)?,
            Some(selection) => selection.lines(read, &mut line, |part| out.write(part))?,
        };
        if !is_taken {
            return Ok(Fed::Part(out.written_bytes));
        }
    }
}

/// Feeds a program sorted records as lines.
fn feed_sorted(
    spec: &Spec,
    source: &mut dyn Source,
    out: &mut ProgramInput<'_>,
    selection: Option<&Selection<'_>>,
) -> Try<Fed> {
    let mut buffer = Vec::with_capacity(CHUNK_BYTES * 2);
    let (mut key, mut number): (Option<Vec<u8>>, u64) = (None, 0);
    let mut is_more = true;
    while is_more {
        is_more = source.advance()?;
        if let Some(selection) = selection.filter(|_| is_more) {
            // The records of a reduce are keys with all of their values.
            let is_new = key.as_deref() != Some(source.key());
            number += u64::from(is_new && key.is_some());
            key = Some(source.key().to_vec());
            if !selection.has(number) {
                continue;
            }
        }
        if is_more {
            let (start, rest) = line_of(spec, source);
            buffer.extend_from_slice(start);
            buffer.extend_from_slice(rest);
            buffer.push(b'\n');
        }
        if buffer.len() >= CHUNK_BYTES || !is_more {
            if !out.write(&buffer)? {
                return Ok(Fed::Part(out.written_bytes));
            }
            buffer.clear();
        }
    }
    Ok(Fed::All)
}

/// Runs a map task: the program reads the split's lines, and its output is sorted.
pub(super) fn map(context: &TaskContext<'_>, command: &str, path: &Path) -> Try<Output> {
    if let Some(settings) = &context.plan.spec.streaming {
        return streaming::map(context, settings, command, path);
    }
    bisect::run_skipping_bad_records(context, command, |selection| {
        if context.plan.reduces == 0 {
            return straight_to_file(context, command, path, selection);
        }
        let combine = match &context.plan.spec.code {
            Code::Programs { combine, .. } => combine.as_deref(),
            _ => None,
        };
        let gathered = if combine.is_some() { with_suffix(path, "raw") } else { path.into() };
        let feed = |stdin: &mut ChildStdin| feed(context, stdin, selection);
        let parser = LineParser::for_mapper(&context.plan.spec, context.plan.reduces);
        let take = |output| take_lines(context, parser, output, &gathered);
        let Ran { taken: mut run, mut counters } =
            run(context, command, Stdio::piped(), feed, take)?;
        if let Some(combine) = combine {
            let more;
            (run, more) = self::combine(context, combine, &run, path)?;
            std::fs::remove_file(&gathered).map_err(cannot_write(&gathered))?;
            more.into_iter().for_each(|(name, count)| *counters.entry(name).or_default() += count);
        }
        Ok(Output { sizes: sizes(&run), counters })
    })
}

/// Sorts the lines that a program prints.
fn take_lines(
    context: &TaskContext<'_>,
    mut parser: LineParser<'_>,
    output: Option<ChildStdout>,
    path: &Path,
) -> Try<Run> {
    let plan = context.plan;
    let mut sorter = context.sorter(path, None);
    let Some(mut output) = output else { return sorter.finish() };
    let mut window = Window::default();
    loop {
        let read = window.read(&mut output);
        let read =
            read.map_err(|error| Failure::Task(format!("cannot read from a program: {error}")))?;
        let whole = if read == 0 { Some(window.text().len()) } else { window.whole_lines(read) };
        if let Some(whole) = whole {
            context.progress.sorting(|| parser.put_lines(&window.text()[..whole], &mut sorter))?;
            window.take(whole);
        } else if window.text().len() > MAX_LINE_BYTES {
            let what = format!(
                "`{}` printed {} MiB without a line end",
                plan.program(Phase::Map).unwrap_or_default(),
                MAX_LINE_BYTES >> 20
            );
            return Err(Failure::Fatal(what));
        }
        if read == 0 {
            return context.progress.sorting(|| sorter.finish());
        }
    }
}

/// Runs a combiner program over a map's sorted output, and writes the final run.
fn combine(
    context: &TaskContext<'_>,
    command: &str,
    run: &Run,
    path: &Path,
) -> Try<(Run, Counters)> {
    let feed = |stdin: &mut ChildStdin| {
        for part in 0..run.parts.len() {
            let cursor = run.read(part).map_err(crate::failure::cannot_read(&run.path))?;
            let mut cursor = cursor.counting(context.progress.events.clone());
            let mut out = ProgramInput { out: &mut *stdin, written_bytes: 0 };
            if let Fed::Part(bytes) = feed_sorted(&context.plan.spec, &mut cursor, &mut out, None)?
            {
                return Ok(Fed::Part(bytes));
            }
        }
        Ok(Fed::All)
    };
    let parser = LineParser::for_combiner(&context.plan.spec, context.plan.reduces);
    let take = |output| take_lines(context, parser, output, path);
    let ran = self::run(context, command, Stdio::piped(), feed, take)?;
    Ok((ran.taken, ran.counters))
}

/// Runs a reduce task: the program reads sorted lines, and its output is the result.
pub(super) fn reduce(context: &TaskContext<'_>, command: &str, path: &Path) -> Try<Output> {
    bisect::run_skipping_bad_records(context, command, |selection| {
        straight_to_file(context, command, path, selection)
    })
}

/// Runs the task's program with its output on standard output.
pub(super) fn show(context: &TaskContext<'_>, command: &str) -> Try<()> {
    let feed = |stdin: &mut ChildStdin| feed(context, stdin, None);
    run(context, command, Stdio::inherit(), feed, |_| Ok(())).map(drop)
}

fn has_no_room(file: &File) -> bool {
    const ROOM_BYTES: u64 = 64 << 10;
    rustix::fs::fstatvfs(file).is_ok_and(|disk| disk.f_bavail * disk.f_frsize < ROOM_BYTES)
}

/// Runs a program whose output is a part of the result as it is.
fn straight_to_file(
    context: &TaskContext<'_>,
    command: &str,
    path: &Path,
    selection: Option<&Selection<'_>>,
) -> Try<Output> {
    let feed = |stdin: &mut ChildStdin| feed(context, stdin, selection);
    if Remote::named(path).is_some() {
        let store = |output: Option<ChildStdout>| {
            let mut file = ResultFile::create(path)?;
            let mut buffer = vec![0; CHUNK_BYTES];
            let mut output = output.expect("the output is piped");
            loop {
                let read = output.read(&mut buffer)?;
                if read == 0 {
                    return file.finish();
                }
                // The timeout cannot see this file grow, because it is not on this machine.
                context.progress.note_event();
                file.write_all(&buffer[..read])?;
            }
        };
        let take = |output| store(output).map_err(cannot_write(path));
        let ran = run(context, command, Stdio::piped(), feed, take)?;
        return Ok(Output { sizes: vec![ran.taken], counters: ran.counters });
    }
    let file = File::create(path).map_err(cannot_write(path))?;
    let ours = file.try_clone().map_err(cannot_write(path))?;
    let ran = run(context, command, file.into(), feed, |_| Ok(()));
    let ran = ran.map_err(|failure| match failure {
        // The program hit a full disk, and may not have reported that.
        Failure::Task(what) if has_no_room(&ours) => {
            Failure::Fatal(format!("no room to write {}: {what}", path.display()))
        }
        failure => failure,
    })?;
    let size = ours.metadata().map_err(cannot_write(path))?.len();
    Ok(Output { sizes: vec![size], counters: ran.counters })
}
