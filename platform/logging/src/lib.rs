//! The log of a process that others rely on: what [`tracing`] is told, written to standard error.
//!
//! A thread of its own writes it ([`Aside`]): a full disk, a closed pipe and a pipe that nobody reads cost lines, and
//! nothing else. Lost lines are counted ([`lost`], a metric), and a line that comes again and again fills no disk. Where
//! standard error is a file, it is opened anew under its name after [`hang_up`], as those expect who rotate logs. What
//! panics say is in the log, too.
//!
//! ```no_run
//! use synod_logging::Format;
//!
//! # fn main() -> std::io::Result<()> {
//! // SYNOD_LOG=debug in the environment asks for more.
//! synod_logging::start(Format::Json, "info")?;
//! tracing::info!(node = 1, "serving");
//! // Before the process ends: the last lines may be on their way.
//! synod_logging::finish();
//! # Ok(())
//! # }
//! ```

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use tracing::{Level, Metadata};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::prelude::*;

mod aside;

pub use aside::Aside;

/// How lines look.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Format {
    /// For people.
    Text,
    /// An object each.
    Json,
}

/// How long a command that ends waits for its last lines to be written.
const PATIENCE: Duration = Duration::from_secs(1);

/// The log of this process, if it has one.
static LOG: OnceLock<Aside> = OnceLock::new();

/// Whether the file is to be opened anew before the next line.
static IS_MOVED: AtomicBool = AtomicBool::new(false);

/// Writes to standard error what SYNOD_LOG asks for, or else what is at least of this `level`; what panics say, too.
///
/// # Errors
/// If the system gives it no thread.
///
/// # Panics
/// If something else takes what this process tells [`tracing`].
pub fn start(format: Format, level: &str) -> io::Result<()> {
    let (path, mut file) = (path(), None);
    let write = move |bytes: &[u8]| {
        if IS_MOVED.swap(false, Ordering::Relaxed) {
            file = path.as_deref().and_then(reopen).or(file.take());
        }
        match &mut file {
            Some(file) => file.write(bytes),
            None => io::stderr().write(bytes),
        }
    };
    let log = Aside::start("log", write)?;
    let lines = Lines(LOG.get_or_init(|| log));
    let wished = std::env::var("SYNOD_LOG").ok().and_then(|wished| wished.parse::<Targets>().ok());
    let told = wished.or_else(|| level.parse().ok()).unwrap_or_default();
    let log = tracing_subscriber::registry().with(told);
    let lines = tracing_subscriber::fmt::layer().with_writer(lines);
    match format {
        Format::Text => log.with(lines.with_ansi(false)).init(),
        Format::Json => log.with(lines.json().flatten_event(true)).init(),
    }
    std::panic::set_hook(Box::new(|panic| {
        let (thread, trace) = (std::thread::current(), Backtrace::capture());
        let trace = match trace.status() {
            BacktraceStatus::Captured => format!("\n{trace}"),
            _ => String::new(),
        };
        tracing::error!("{} {panic}{trace}", thread.name().unwrap_or("a thread"));
    }));
    Ok(())
}

/// Writes a line behind the log, if there is one; whether there is.
pub fn put(line: &str) -> bool {
    let log = LOG.get();
    log.inspect(|log| log.put(line.as_bytes(), false)).is_some()
}

/// How many lines of the log were lost.
#[must_use]
pub fn lost() -> Counter {
    LOG.get().map(|log| log.lost().clone()).unwrap_or_default()
}

/// Waits until the log is written, but not for ever.
pub fn finish() {
    LOG.get().into_iter().for_each(|log| log.finish(PATIENCE));
}

/// SIGHUP came. From a terminal it says that nobody sees any more what happens here: `true`. Else it comes from those
/// who have moved the log, or changed the configuration, which is read at the start only.
#[must_use]
pub fn hang_up() -> bool {
    if io::stderr().is_terminal() {
        return true;
    }
    IS_MOVED.store(true, Ordering::Relaxed);
    tracing::info!(
        "SIGHUP: the log goes on under its name; the configuration is read at the start only"
    );
    false
}

/// Where standard error goes, if that is a file.
fn path() -> Option<PathBuf> {
    let path = std::fs::read_link("/proc/self/fd/2").ok()?;
    path.is_file().then_some(path)
}

/// The file that now has this name.
fn reopen(path: &Path) -> Option<File> {
    let file = File::options().append(true).create(true).open(path);
    let say = |error: &io::Error| {
        tracing::warn!(
            "{} cannot be opened anew, the log goes on where it was: {error}",
            path.display()
        );
    };
    file.inspect_err(say).ok()
}

/// Takes the lines that tracing formats.
#[derive(Clone, Copy)]
struct Lines(&'static Aside);

/// Takes one, which is given whole.
struct Line {
    log: &'static Aside,
    may_repeat: bool,
}

impl<'a> MakeWriter<'a> for Lines {
    type Writer = Line;

    fn make_writer(&'a self) -> Line {
        Line { log: self.0, may_repeat: false }
    }

    /// Who asks for more than the usual wants to see every step.
    fn make_writer_for(&'a self, metadata: &Metadata<'_>) -> Line {
        Line { log: self.0, may_repeat: *metadata.level() <= Level::INFO }
    }
}

impl Write for Line {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.log.put(line, self.may_repeat);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
