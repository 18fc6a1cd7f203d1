//! Logging for server processes: writes [`tracing`] events and panic messages to standard error.
//!
//! A background thread writes the log ([`BackgroundWriter`]), so a full disk or a closed or unread
//! pipe only loses lines. Lost lines are counted ([`lost`], a metric), and repeated lines are
//! suppressed. If standard error is a file, it is reopened by name after [`hang_up`], as log
//! rotation expects.
//!
//! ```no_run
//! use synod_logging::Format;
//!
//! # fn main() -> std::io::Result<()> {
//! // SYNOD_LOG=debug in the environment asks for more.
//! synod_logging::start(Format::Json, "info")?;
//! tracing::info!(node = 1, "serving");
//! // Flush before the process exits: the last lines may still be queued.
//! synod_logging::finish();
//! # Ok(())
//! # }
//! ```

use std::io::{self, IsTerminal, Write};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use tracing::{Level, Metadata};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::prelude::*;

mod output;
mod panics;
mod writer;

use output::Device;
pub use output::Output;
pub use panics::exit_on_panic;
pub use writer::BackgroundWriter;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Format {
    Text,
    /// One JSON object per line.
    Json,
}

/// Time to wait at exit for the last lines to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The log of this process, if it has one.
static LOG: OnceLock<BackgroundWriter> = OnceLock::new();

/// Whether to reopen the file before the next line.
static IS_MOVED: AtomicBool = AtomicBool::new(false);

/// Starts logging events and panics to standard error. SYNOD_LOG overrides `level`.
/// Fails if the writer thread cannot be started.
///
/// # Panics
/// If a global [`tracing`] subscriber is already set.
pub fn start(format: Format, level: &str) -> io::Result<()> {
    start_with(format, level, &[Output::Stderr])
}

/// Like [`start`], and writes every line to all of `outputs`.
/// Fails if a file cannot be opened, or the writer thread cannot be started.
///
/// # Panics
/// If a global [`tracing`] subscriber is already set.
pub fn start_with(format: Format, level: &str, outputs: &[Output]) -> io::Result<()> {
    let mut devices = outputs.iter().map(Device::open).collect::<io::Result<Vec<_>>>()?;
    let write = move |bytes: &[u8]| {
        if IS_MOVED.swap(false, Ordering::Relaxed) {
            devices.iter_mut().for_each(Device::reopen);
        }
        output::write(&mut devices, bytes)
    };
    let log = BackgroundWriter::start("log", write)?;
    let lines = Lines(LOG.get_or_init(|| log));
    let configured =
        std::env::var("SYNOD_LOG").ok().and_then(|configured| configured.parse::<Targets>().ok());
    let mut filter = configured.or_else(|| level.parse().ok()).unwrap_or_default();
    // This library logs each refused request as an error, and whole requests with their signatures.
    if filter.iter().all(|(target, _)| !target.starts_with("s3s")) {
        filter = filter.with_target("s3s", LevelFilter::OFF);
    }
    let filter = filter.with_target(panics::TARGET, LevelFilter::ERROR);
    let log = tracing_subscriber::registry().with(filter);
    let lines = tracing_subscriber::fmt::layer().with_writer(lines);
    match format {
        Format::Text => log.with(lines.with_ansi(false)).init(),
        Format::Json => log.with(lines.json().flatten_event(true)).init(),
    }
    std::panic::set_hook(Box::new(panics::hook));
    Ok(())
}

/// Queues a raw line in the log. Returns false if logging was not started.
pub fn put(line: &str) -> bool {
    let log = LOG.get();
    log.inspect(|log| log.put(line.as_bytes(), false)).is_some()
}

/// The number of lost log lines.
pub fn lost() -> Counter {
    LOG.get().map(|log| log.lost().clone()).unwrap_or_default()
}

/// Waits until the log is written, for at most one second.
pub fn finish() {
    flush();
    panics::yield_to_panic();
}

fn flush() {
    LOG.get().into_iter().for_each(|log| log.finish(FLUSH_TIMEOUT));
}

/// Handles SIGHUP. Returns `true` if standard error is a terminal, which has then been closed.
/// Otherwise reopens the log file. The configuration is not reloaded.
pub fn hang_up() -> bool {
    if io::stderr().is_terminal() {
        return true;
    }
    IS_MOVED.store(true, Ordering::Relaxed);
    tracing::info!("SIGHUP: reopening the log file; the configuration is only read at startup");
    false
}

/// Passes the lines that `tracing` formats to the background writer.
#[derive(Clone, Copy)]
struct Lines(&'static BackgroundWriter);

/// The writer for one line, which arrives in a single write.
struct Line {
    log: &'static BackgroundWriter,
    may_repeat: bool,
}

impl<'a> MakeWriter<'a> for Lines {
    type Writer = Line;

    fn make_writer(&'a self) -> Line {
        Line { log: self.0, may_repeat: false }
    }

    /// Debug and trace lines are never suppressed.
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
