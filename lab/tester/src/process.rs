//! The process of one node, with pipes that never block the lab.

#[cfg(unix)]
mod polled_pipes;
#[cfg(any(test, not(unix)))]
mod threaded_pipes;

use std::collections::VecDeque;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, ErrorKind, PipeReader, Read, Write};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use synod_io::process::{BlockingGroup, describe_exit};

#[cfg(unix)]
use self::polled_pipes as pipes;
#[cfg(not(unix))]
use self::threaded_pipes as pipes;
use crate::problem::{Problem, clip};

const MAX_LINE_BYTES: usize = 4 << 20;
/// Limit on the input that a process has not read yet.
const MAX_UNREAD_BYTES: usize = 16 << 20;
/// The capacity of a pipe on Linux, so that one read empties it.
const READ_BYTES: usize = 64 << 10;
/// Linux reads this much of the first line of a script.
const MAX_FIRST_LINE_BYTES: u64 = 256;
const LOG_LINE_CHARS: usize = 300;
/// Number of log lines in a message about the process. A short stack trace fits.
const LOG_TAIL_LINES: usize = 12;

/// The name of the problem of a process that has ended, usually by an uncaught exception.
pub(crate) const EXITS: &str = "the program exits";

/// The program under test.
#[derive(Clone, Debug)]
pub(crate) struct Program {
    pub(crate) path: PathBuf,
    pub(crate) arguments: Vec<OsString>,
}

impl Program {
    /// Explains why the system cannot start this program, if that is visible in its first line.
    pub(crate) fn defect(&self) -> Option<&'static str> {
        // A bare name is looked up in PATH, even if a folder has the same name.
        if self.path.is_dir() && self.path.file_name() != Some(self.path.as_os_str()) {
            return Some("it is a folder; --bin takes the program itself");
        }
        let mut start = Vec::new();
        let file = File::open(Some(&self.path).filter(|path| path.is_file())?).ok()?;
        file.take(MAX_FIRST_LINE_BYTES).read_to_end(&mut start).ok()?;
        let line = start.split(|byte| *byte == b'\n').next()?;
        if encoding_rs::Encoding::for_bom(line).is_some() {
            Some("it starts with a byte order mark; save it as UTF-8 without BOM")
        } else if line.starts_with(b"#!") && line.ends_with(b"\r") {
            Some("it has the line ends of Windows (CRLF); save it with LF")
        } else {
            None
        }
    }
}

pub(crate) struct Process {
    node: usize,
    group: BlockingGroup,
    stdin: pipes::Writer,
    unread: VecDeque<u8>,
    stdout: Lines,
    stderr: Lines,
    buffer: Vec<u8>,
    log_tail: VecDeque<String>,
    /// The part of the wait for processors that no longer counts.
    starved_before: Duration,
}

/// The complete lines that a process has printed since the last read.
#[derive(Default)]
pub(crate) struct Output {
    pub(crate) lines: Vec<Vec<u8>>,
    pub(crate) log: Vec<String>,
}

struct Lines {
    pipe: pipes::Reader,
    partial: Vec<u8>,
    is_closed: bool,
}

impl Lines {
    fn new(pipe: PipeReader) -> io::Result<Self> {
        Ok(Self { pipe: pipes::reader(pipe)?, partial: Vec::new(), is_closed: false })
    }

    /// Reads once, so that a process that prints without end cannot keep the lab here.
    fn read(&mut self, buffer: &mut [u8]) -> Vec<Vec<u8>> {
        let length = match self.pipe.read(buffer) {
            Err(error)
                if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) =>
            {
                return Vec::new();
            }
            Ok(0) | Err(_) => {
                self.is_closed = true;
                // The last line needs no line end.
                buffer[0] = b'\n';
                1
            }
            Ok(length) => length,
        };
        let mut lines = Vec::new();
        for piece in buffer[..length].split_inclusive(|byte| *byte == b'\n') {
            self.partial.extend_from_slice(piece);
            if piece.ends_with(b"\n") {
                self.partial.truncate(self.partial.trim_ascii_end().len());
                lines.push(std::mem::take(&mut self.partial));
            }
        }
        lines.retain(|line| !line.is_empty());
        lines
    }
}

impl Process {
    pub(crate) fn spawn(program: &Program, node: usize) -> io::Result<Self> {
        let (input, stdin) = io::pipe()?;
        let (stdout, output) = io::pipe()?;
        let (stderr, log) = io::pipe()?;
        let stdin = pipes::writer(stdin)?;

        // Python orders sets of strings by a random hash seed, which would prevent exact replay.
        let mut command = Command::new(&program.path);
        command.args(&program.arguments).env("PYTHONHASHSEED", "0");
        Ok(Self {
            node,
            group: BlockingGroup::spawn(command.stdin(input).stdout(output).stderr(log))?,
            stdin,
            unread: VecDeque::new(),
            stdout: Lines::new(stdout)?,
            stderr: Lines::new(stderr)?,
            buffer: vec![0; READ_BYTES],
            log_tail: VecDeque::new(),
            starved_before: Duration::ZERO,
        })
    }

    /// The longest total time for which a thread of the process could run, but had no processor.
    /// Only Linux reports it.
    pub(crate) fn starved(&self) -> Duration {
        let threads = fs::read_dir(format!("/proc/{}/task", self.group.pid()));
        let waits_ns = threads.into_iter().flatten().flatten().filter_map(|thread| {
            let statistics = fs::read_to_string(thread.path().join("schedstat")).ok()?;
            statistics.split(' ').nth(1)?.parse().ok()
        });
        Duration::from_nanos(waits_ns.max().unwrap_or(0)).saturating_sub(self.starved_before)
    }

    pub(crate) fn forget_starvation(&mut self) {
        self.starved_before += self.starved();
    }

    /// Stops or continues the process. Windows has no such signal, so there it only gets no messages.
    #[cfg_attr(windows, expect(unused_variables))]
    pub(crate) fn set_paused(&self, is_paused: bool) {
        #[cfg(unix)]
        {
            use synod_io::process::Signal;

            self.group.signal(if is_paused { Signal::STOP } else { Signal::CONT });
        }
    }

    pub(crate) fn send(&mut self, line: &str) -> Result<(), Box<Problem>> {
        self.unread.extend(line.as_bytes());
        self.flush();
        if self.unread.len() > MAX_UNREAD_BYTES {
            let text =
                format!("has not read the last {} MiB of its input.", MAX_UNREAD_BYTES >> 20);
            return Err(self.problem("the program hangs", &text));
        }
        Ok(())
    }

    fn flush(&mut self) {
        while !self.unread.is_empty() {
            match self.stdin.write(self.unread.as_slices().0) {
                Ok(length) => drop(self.unread.drain(..length)),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                // The process has exited. The end of its output reports that.
                Err(_) => self.unread.clear(),
            }
        }
    }

    /// Writes pending input and reads what is available, without waiting.
    pub(crate) fn exchange(&mut self) -> Result<Output, Box<Problem>> {
        self.flush();
        // The log is read last, so that it includes all that was written before these lines.
        let lines = self.stdout.read(&mut self.buffer);
        let log = self.read_log();
        if self.stdout.partial.len() > MAX_LINE_BYTES {
            let text =
                format!("printed more than {} MiB without a line end.", MAX_LINE_BYTES >> 20);
            return Err(self.problem("the program floods", &text));
        }
        if self.stdout.is_closed && lines.is_empty() {
            return Err(self.exit_problem());
        }
        if lines.is_empty() {
            self.check_running()?;
        }
        Ok(Output { lines, log })
    }

    /// Reports an exit that the pipes do not show, because a child of the process keeps them open.
    pub(crate) fn check_running(&mut self) -> Result<(), Box<Problem>> {
        match self.group.has_exited() {
            Ok(true) => Err(self.exit_problem()),
            Ok(false) | Err(_) => Ok(()),
        }
    }

    fn read_log(&mut self) -> Vec<String> {
        let lines = self.stderr.read(&mut self.buffer);
        // A character has at most four bytes.
        self.stderr.partial.truncate(4 * LOG_LINE_CHARS + 1);
        let text = |line: &Vec<u8>| clip(&String::from_utf8_lossy(line), LOG_LINE_CHARS);
        let log: Vec<_> = lines.iter().map(text).collect();
        // The last frames of a backtrace are the runtime's, and would crowd out the panic's message.
        self.log_tail.extend(log.iter().filter(|line| !is_rust_frame(line)).cloned());
        self.log_tail.drain(..self.log_tail.len().saturating_sub(LOG_TAIL_LINES));
        log
    }

    fn exit_problem(&mut self) -> Box<Problem> {
        // A runtime may close its output before it prints the error and exits.
        for _ in 0..100 {
            if self.stderr.is_closed {
                break;
            }
            std::thread::sleep(Duration::from_millis(10));
            self.read_log();
        }
        let status = self.group.kill().map_or_else(|error| error.to_string(), describe_exit);
        let text = format!("ended ({status}). A node must read its input until the lab stops it.");
        self.problem(EXITS, &text)
    }

    /// A problem with this process. `text` continues a sentence that starts with the node's name.
    pub(crate) fn problem(&self, name: &'static str, text: &str) -> Box<Problem> {
        let mut problem = Problem::program(name, format!("n{} {text}", self.node));
        if !self.stdout.partial.is_empty() {
            let partial = clip(&String::from_utf8_lossy(&self.stdout.partial), 100);
            problem.text += &format!(" Its output ends without a line end: `{partial}`");
        }
        problem.log = self.log_tail.iter().cloned().collect();
        problem
    }

    pub(crate) fn clear_log(&mut self) {
        self.log_tail.clear();
    }
}

/// Whether a line belongs to a frame of a Rust backtrace: `  12: main`, or the place below it.
fn is_rust_frame(line: &str) -> bool {
    let is_number = |text: &str| text.len() == 4 && text.trim_start().parse::<u8>().is_ok();
    line.starts_with("             at ")
        || line.split_once(": ").is_some_and(|(start, _)| is_number(start))
}

/// Waits until a process has output or takes pending input. Returns the nodes of these processes.
pub(crate) fn wait<'a>(
    processes: impl IntoIterator<Item = &'a Process>,
    timeout: Duration,
) -> io::Result<Vec<usize>> {
    let mut awaited = Vec::new();
    let mut owners = Vec::new();
    for process in processes {
        awaited.push(pipes::readable(&process.stdout.pipe));
        if !process.stderr.is_closed {
            awaited.push(pipes::readable(&process.stderr.pipe));
        }
        if !process.unread.is_empty() {
            awaited.push(pipes::writable(&process.stdin));
        }
        owners.resize(awaited.len(), process.node);
    }
    let ready = pipes::wait(&mut awaited, timeout)?.into_iter().zip(owners);
    let mut nodes: Vec<_> = ready.filter_map(|(is_ready, node)| is_ready.then_some(node)).collect();
    nodes.dedup();
    Ok(nodes)
}
