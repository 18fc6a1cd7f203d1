//! Tasks run by an external program, as with Hadoop Streaming. Lines go to its standard input and
//! come from its standard output. Standard error is logged, except for `reporter:` lines.

mod hunt;
mod listen;
mod records;

use std::fs::File;
use std::io::{ErrorKind, Read, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, ExitStatus, Stdio};
use std::thread;

use synod_jobs::{Counters, Failure, Output, Phase};

use super::map::{MAX_LINE_BYTES, sizes};
use super::window::Window;
use super::{Desk, merged};
use crate::failure::{Try, bad_input, cannot_write};
use crate::sort::run::Run;
use crate::sort::sorter::{Sorter, beside};
use crate::sort::source::Source;
use crate::{Code, Spec};
use hunt::Ration;
use records::LineParser;
pub(super) use records::line_of;

const CHUNK_BYTES: usize = 256 << 10;

/// Whether a program took all of its input.
enum Fed {
    All,
    /// The program stopped reading after this many bytes.
    Part(u64),
}

/// The result of running a program.
struct Ran<T> {
    taken: T,
    counters: Counters,
}

/// Runs `command`: `feed` writes its input, `take` reads its output, both at once.
fn run<T>(
    desk: &Desk<'_>,
    command: &str,
    stdout: Stdio,
    feed: impl FnOnce(&mut ChildStdin) -> Try<Fed> + Send,
    take: impl FnOnce(Option<ChildStdout>) -> Try<T>,
) -> Try<Ran<T>> {
    let mut child = start(desk, command, stdout)?;
    desk.progress.note_event();
    let (stdin, output, stderr) = (child.stdin.take(), child.stdout.take(), child.stderr.take());
    let (taken, fed, heard, status) = thread::scope(|scope| {
        let listener = scope
            .spawn(move || stderr.map(|stderr| listen::listen(stderr, &desk.log, desk.progress)));
        let feeder = scope.spawn(move || match stdin {
            Some(mut stdin) => feed(&mut stdin),
            None => Ok(Fed::All),
        });
        let taken = take(output);
        if taken.is_err() {
            // The program's remaining output is not needed. It may have exited already.
            child.kill().ok();
        }
        let status = child.wait();
        let fed = feeder.join().expect("feeding does not panic");
        let heard = listener.join().expect("listening does not panic");
        (taken, fed, heard.unwrap_or_default(), status)
    });
    let failed = |what: String| {
        let last = heard.last.trim_end();
        Failure::Task(if last.is_empty() { what } else { format!("{what}; it printed:\n{last}") })
    };
    let (taken, fed) = (taken?, fed?);
    let status = status.map_err(|error| failed(format!("cannot wait for `{command}`: {error}")))?;
    if !status.success() {
        return Err(failed(format!("`{command}` {}", how(status))));
    }
    if let Fed::Part(bytes) = fed {
        let what = format!(
            "`{command}` ended after it had read {bytes} bytes of its input, and there was more: what \
             it printed would be half a result; let it read to the end"
        );
        return Err(Failure::Fatal(what));
    }
    Ok(Ran { taken, counters: heard.counters })
}

fn how(status: ExitStatus) -> String {
    match (status.code(), std::os::unix::process::ExitStatusExt::signal(&status)) {
        (Some(code), _) => format!("ended with exit code {code}"),
        (None, Some(signal)) => format!("was ended by signal {signal}"),
        (None, None) => "ended in an unknown way".to_owned(),
    }
}

fn start(desk: &Desk<'_>, command: &str, stdout: Stdio) -> Try<Child> {
    let Desk { plan, work, .. } = desk;
    let task = work.attempt.task;
    let mut program = if crate::command::is_plain(command) {
        let mut words = command.split_whitespace();
        let mut program = Command::new(words.next().unwrap_or_default());
        program.args(words);
        program
    } else {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", command]);
        shell
    };
    let folder = plan.work_folder.as_ref().unwrap_or(&plan.cwd);
    program.current_dir(folder).stdin(Stdio::piped()).stdout(stdout).stderr(Stdio::piped());
    if !plan.spec.shipped_files.is_empty() {
        // Hadoop finds a shipped program by its bare name.
        let mut path = std::env::var_os("PATH").unwrap_or_default();
        path.push(":.");
        program.env("PATH", path);
    }
    // Set the environment variables that Hadoop sets.
    program.env("mapreduce_job_id", &plan.id);
    program.env("mapreduce_task_id", task.to_string());
    program.env("mapreduce_task_attempt_id", work.attempt.to_string());
    program.env("mapreduce_task_partition", task.number.to_string());
    program.env("mapreduce_task_ismap", (task.phase == Phase::Map).to_string());
    program.env("mapreduce_job_reduces", plan.reduces.to_string());
    if task.phase == Phase::Map
        && let Some(piece) = plan.splits[task.number as usize].first()
    {
        let file = &plan.files[piece.file as usize].path;
        program.env("mapreduce_map_input_file", file).env("map_input_file", file);
        program.env("mapreduce_map_input_start", piece.offset.to_string());
    }
    program.envs(plan.spec.env.iter().map(|(name, value)| (name, value)));
    program.spawn().map_err(|error| Failure::Fatal(format!("cannot run `{command}`: {error}")))
}

/// Feeds a program the input of its task, or only some records of it.
fn feed(desk: &Desk<'_>, out: &mut dyn Write, ration: Option<&Ration<'_>>) -> Try<Fed> {
    let mut out = Offer { out, offered: 0 };
    match desk.work.attempt.task.phase {
        Phase::Map => feed_split(desk, &mut out, ration),
        Phase::Reduce => feed_sorted(&desk.plan.spec, &mut merged::open(desk)?, &mut out, ration),
    }
}

/// A writer to a program that may stop reading.
struct Offer<'a> {
    out: &'a mut dyn Write,
    offered: u64,
}

impl Offer<'_> {
    /// Writes bytes. Returns false if the program has stopped reading.
    fn offer(&mut self, bytes: &[u8]) -> Try<bool> {
        match self.out.write_all(bytes) {
            Ok(()) => {
                self.offered += bytes.len() as u64;
                Ok(true)
            }
            Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(false),
            Err(error) => Err(Failure::Task(format!("cannot write to a program: {error}"))),
        }
    }
}

/// Feeds a program the lines of a split.
fn feed_split(desk: &Desk<'_>, out: &mut Offer<'_>, ration: Option<&Ration<'_>>) -> Try<Fed> {
    let mut reader = desk.plan.reader(desk.work.attempt.task.number, &desk.progress.read);
    let mut buffer = vec![0; CHUNK_BYTES];
    let mut line = 0;
    loop {
        let read = match reader.read(&mut buffer) {
            Ok(0) => return Ok(Fed::All),
            Ok(read) => &buffer[..read],
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Err(error) => return Err(bad_input(&error)),
        };
        let is_taken = match ration {
            None => out.offer(read)?,
            Some(ration) => ration.lines(read, &mut line, |part| out.offer(part))?,
        };
        if !is_taken {
            return Ok(Fed::Part(out.offered));
        }
    }
}

/// Feeds a program sorted records as lines.
fn feed_sorted(
    spec: &Spec,
    source: &mut dyn Source,
    out: &mut Offer<'_>,
    ration: Option<&Ration<'_>>,
) -> Try<Fed> {
    let mut buffer = Vec::with_capacity(CHUNK_BYTES * 2);
    let (mut key, mut number): (Option<Vec<u8>>, u64) = (None, 0);
    let mut is_more = true;
    while is_more {
        is_more = source.advance()?;
        if let Some(ration) = ration.filter(|_| is_more) {
            // The records of a reduce are keys with all of their values.
            let is_new = key.as_deref() != Some(source.key());
            number += u64::from(is_new && key.is_some());
            key = Some(source.key().to_vec());
            if !ration.has(number) {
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
            if !out.offer(&buffer)? {
                return Ok(Fed::Part(out.offered));
            }
            buffer.clear();
        }
    }
    Ok(Fed::All)
}

/// Runs a map task: the program reads the split's lines, and its output is sorted.
pub(super) fn map(desk: &Desk<'_>, command: &str, path: &Path) -> Try<Output> {
    hunt::or_without(desk, command, |ration| {
        if desk.plan.reduces == 0 {
            return straight_to_file(desk, command, path, ration);
        }
        let combine = match &desk.plan.spec.code {
            Code::Programs { combine, .. } => combine.as_deref(),
            _ => None,
        };
        let gathered = if combine.is_some() { beside(path, "raw") } else { path.into() };
        let feed = |stdin: &mut ChildStdin| feed(desk, stdin, ration);
        let parser = LineParser::for_mapper(&desk.plan.spec, desk.plan.reduces);
        let take = |output| take_lines(desk, parser, output, &gathered);
        let Ran { taken: mut run, mut counters } = run(desk, command, Stdio::piped(), feed, take)?;
        if let Some(combine) = combine {
            let more;
            (run, more) = self::combine(desk, combine, &run, path)?;
            std::fs::remove_file(&gathered).map_err(cannot_write(&gathered))?;
            more.into_iter().for_each(|(name, count)| *counters.entry(name).or_default() += count);
        }
        Ok(Output { sizes: sizes(&run), counters })
    })
}

/// Sorts the lines that a program prints.
fn take_lines(
    desk: &Desk<'_>,
    mut parser: LineParser<'_>,
    output: Option<ChildStdout>,
    path: &Path,
) -> Try<Run> {
    let plan = desk.plan;
    let mut sorter = Sorter::new(path, plan.reduces as usize, desk.memory(), None);
    let Some(mut output) = output else { return sorter.finish() };
    let mut window = Window::default();
    loop {
        let read = window.read(&mut output);
        let read =
            read.map_err(|error| Failure::Task(format!("cannot read from a program: {error}")))?;
        let whole = if read == 0 { Some(window.text().len()) } else { window.whole_lines(read) };
        if let Some(whole) = whole {
            desk.progress.sorting(|| parser.put_lines(&window.text()[..whole], &mut sorter))?;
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
            return desk.progress.sorting(|| sorter.finish());
        }
    }
}

/// Runs a combiner program over a map's sorted output, and writes the final run.
fn combine(desk: &Desk<'_>, command: &str, run: &Run, path: &Path) -> Try<(Run, Counters)> {
    let feed = |stdin: &mut ChildStdin| {
        for part in 0..run.parts.len() {
            let cursor = run.read(part).map_err(crate::failure::cannot_read(&run.path))?;
            let mut cursor = cursor.counting(desk.progress.events.clone());
            let mut out = Offer { out: &mut *stdin, offered: 0 };
            if let Fed::Part(bytes) = feed_sorted(&desk.plan.spec, &mut cursor, &mut out, None)? {
                return Ok(Fed::Part(bytes));
            }
        }
        Ok(Fed::All)
    };
    let parser = LineParser::for_combiner(&desk.plan.spec, desk.plan.reduces);
    let take = |output| take_lines(desk, parser, output, path);
    let ran = self::run(desk, command, Stdio::piped(), feed, take)?;
    Ok((ran.taken, ran.counters))
}

/// Runs a reduce task: the program reads sorted lines, and its output is the result.
pub(super) fn reduce(desk: &Desk<'_>, command: &str, path: &Path) -> Try<Output> {
    hunt::or_without(desk, command, |ration| straight_to_file(desk, command, path, ration))
}

/// Runs the task's program with its output on standard output.
pub(super) fn show(desk: &Desk<'_>, command: &str) -> Try<()> {
    let feed = |stdin: &mut ChildStdin| feed(desk, stdin, None);
    run(desk, command, Stdio::inherit(), feed, |_| Ok(())).map(drop)
}

/// Whether the disk that a file is on is full.
fn has_no_room(file: &File) -> bool {
    const ROOM_BYTES: u64 = 64 << 10;
    rustix::fs::fstatvfs(file).is_ok_and(|disk| disk.f_bavail * disk.f_frsize < ROOM_BYTES)
}

/// Runs a program whose output is a part of the result as it is.
fn straight_to_file(
    desk: &Desk<'_>,
    command: &str,
    path: &Path,
    ration: Option<&Ration<'_>>,
) -> Try<Output> {
    let file = File::create(path).map_err(cannot_write(path))?;
    let ours = file.try_clone().map_err(cannot_write(path))?;
    let feed = |stdin: &mut ChildStdin| feed(desk, stdin, ration);
    let ran = run(desk, command, file.into(), feed, |_| Ok(()));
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
