//! A background thread that writes lines, so that callers neither block on the reader nor fail with
//! the device.
//!
//! The queue is bounded. Lines that overflow it or cannot be written are dropped and counted, and
//! the count is logged later. The writer of tracing-appender does not count write failures, and at
//! exit prints to standard output, which may block forever.
//!
//! Next: [`repeats`], which keeps a repeated line from filling a disk.

use std::io::{self, ErrorKind};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use prometheus_client::metrics::counter::Counter;
use synod_io::sync;

mod repeats;

use repeats::Repeats;

/// Maximum size of the queued lines.
const MAX_BYTES: usize = 4 << 20;

/// Pause before a write to a non-blocking device is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// The line queue of a background writer. Clones share it.
#[derive(Clone, Debug)]
pub struct BackgroundWriter {
    queue: Arc<Queue>,
    lost: Counter,
}

#[derive(Debug, Default)]
struct Queue {
    waiting: Mutex<Waiting>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Waiting {
    lines: Lines,
    is_writing: bool,
    /// Whether a flush was requested, including the counts of repeated lines.
    is_ending: bool,
}

/// Lines in one buffer.
#[derive(Debug, Default)]
struct Lines {
    bytes: Vec<u8>,
    /// The end offset of each line, and whether its repeats may be suppressed.
    ends: Vec<(usize, bool)>,
}

impl Lines {
    fn push(&mut self, line: &[u8], may_repeat: bool) {
        self.bytes.extend_from_slice(line);
        self.ends.push((self.bytes.len(), may_repeat));
    }

    fn clear(&mut self) {
        self.bytes.clear();
        self.ends.clear();
    }

    fn iter(&self) -> impl Iterator<Item = (&[u8], bool)> {
        let begins = [0].into_iter().chain(self.ends.iter().map(|(end, _)| *end));
        let ends = begins.zip(&self.ends);
        ends.map(|(begin, (end, may_repeat))| (&self.bytes[begin..*end], *may_repeat))
    }

    /// The number of lines not fully within the first `written` bytes.
    fn beyond(&self, written: usize) -> usize {
        self.ends.len() - self.ends.partition_point(|(end, _)| *end <= written)
    }
}

impl BackgroundWriter {
    /// Starts the thread, which passes the lines to `write`. `name` names the thread and appears in
    /// warnings.
    pub fn start(
        name: &'static str,
        write: impl FnMut(&[u8]) -> io::Result<usize> + Send + 'static,
    ) -> io::Result<Self> {
        let writer = Self { queue: Arc::default(), lost: Counter::default() };
        let (queue, lost) = (writer.queue.clone(), writer.lost.clone());
        let sink = Sink { name, write, lost, reported: 0, error: None, is_torn: false };
        thread::Builder::new().name(format!("synod-{name}")).spawn(move || run(&queue, sink))?;
        Ok(writer)
    }

    /// Queues a line, including its newline. With `may_repeat`, frequent repeats are counted
    /// instead of written.
    pub fn put(&self, line: &[u8], may_repeat: bool) {
        let mut waiting = self.queue.lock();
        if waiting.lines.bytes.len() + line.len() > MAX_BYTES {
            self.lost.inc();
            return;
        }
        waiting.lines.push(line, may_repeat);
        drop(waiting);
        self.queue.changed.notify_all();
    }

    /// The number of lost lines.
    pub fn lost(&self) -> &Counter {
        &self.lost
    }

    /// Waits until everything is written, for at most `timeout`.
    pub fn finish(&self, timeout: Duration) {
        let mut waiting = self.queue.lock();
        waiting.is_ending = true;
        self.queue.changed.notify_all();
        let is_busy = |waiting: &mut Waiting| waiting.is_ending || waiting.is_writing;
        drop(self.queue.changed.wait_timeout_while(waiting, timeout, is_busy));
    }
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, Waiting> {
        sync::lock(&self.waiting)
    }

    /// Waits for lines, at most until `due`, and moves them to the empty `lines`. Returns whether a
    /// flush was requested.
    fn next(&self, lines: &mut Lines, due: Option<Instant>) -> bool {
        let mut waiting = self.lock();
        waiting.is_writing = false;
        self.changed.notify_all();
        while waiting.lines.ends.is_empty() && !waiting.is_ending {
            let Some(due) = due else {
                waiting = sync::wait(&self.changed, waiting);
                continue;
            };
            let rest = due.saturating_duration_since(Instant::now());
            if rest.is_zero() {
                break;
            }
            let woken = self.changed.wait_timeout(waiting, rest);
            waiting = woken.unwrap_or_else(PoisonError::into_inner).0;
        }
        std::mem::swap(&mut waiting.lines, lines);
        waiting.is_writing = true;
        std::mem::take(&mut waiting.is_ending)
    }
}

/// The loop of the writer thread, which runs until the process exits.
fn run(queue: &Queue, mut sink: Sink<impl FnMut(&[u8]) -> io::Result<usize>>) {
    let (mut lines, mut out, mut repeats) =
        (Lines::default(), Lines::default(), Repeats::default());
    loop {
        let is_ending = queue.next(&mut lines, repeats.due());
        let now = Instant::now();
        for (line, may_repeat) in lines.iter() {
            if !may_repeat || repeats.pass(now, line) {
                out.push(line, false);
            }
        }
        repeats.emit_counts(now, is_ending, |line| out.push(line, false));
        sink.write_all(&out);
        lines.clear();
        out.clear();
    }
}

/// Writes lines to the device and counts those that are lost.
struct Sink<W> {
    name: &'static str,
    write: W,
    lost: Counter,
    /// The number of lost lines already reported.
    reported: u64,
    /// The last write error.
    error: Option<io::Error>,
    /// The last line was written in part.
    is_torn: bool,
}

impl<W: FnMut(&[u8]) -> io::Result<usize>> Sink<W> {
    fn write_all(&mut self, lines: &Lines) {
        if lines.ends.is_empty() {
            return;
        }
        if self.is_torn && self.write_bytes(b"\n").1.is_ok() {
            self.is_torn = false;
        }
        let (written, result) = self.write_bytes(&lines.bytes);
        self.lost.inc_by(lines.beyond(written) as u64);
        if written > 0 {
            self.is_torn = lines.bytes[written - 1] != b'\n';
        }
        match result {
            Ok(()) => self.report_losses(),
            Err(error) => self.error = Some(error),
        }
    }

    /// Returns the number of bytes written, and the error that stopped the write.
    fn write_bytes(&mut self, bytes: &[u8]) -> (usize, io::Result<()>) {
        let mut written = 0;
        while written < bytes.len() {
            match (self.write)(&bytes[written..]) {
                Ok(0) => return (written, Err(ErrorKind::WriteZero.into())),
                Ok(count) => written += count,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => thread::sleep(RETRY_PAUSE),
                Err(error) => return (written, Err(error)),
            }
        }
        (written, Ok(()))
    }

    /// Logs the number of lost lines after a successful write. That line may itself be lost and
    /// counted.
    fn report_losses(&mut self) {
        let lost = self.lost.get();
        let lines = lost - std::mem::replace(&mut self.reported, lost);
        if lines > 0 {
            let why = self
                .error
                .take()
                .map_or("the queue was full".to_owned(), |error| error.to_string());
            tracing::warn!(
                since_start = lost,
                "{lines} lines of the {} were lost: {why}",
                self.name
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    const FLUSH_TIMEOUT: Duration = Duration::from_secs(60);

    /// The bytes written so far.
    type Output = Arc<Mutex<Vec<u8>>>;

    fn text(output: &Output) -> String {
        String::from_utf8(output.lock().unwrap().clone()).unwrap()
    }

    #[test]
    fn a_blocked_reader_does_not_block_callers() {
        let output = Output::default();
        let (go, stuck) = channel::<()>();
        let to = output.clone();
        let write = move |bytes: &[u8]| {
            stuck.recv().ok();
            to.lock().unwrap().extend_from_slice(bytes);
            Ok(bytes.len())
        };
        let writer = BackgroundWriter::start("stuck", write).unwrap();
        let line = [vec![b'x'; 1023], vec![b'\n']].concat();
        let total = 3 * MAX_BYTES / line.len();
        (0..total).for_each(|_| writer.put(&line, false));
        assert!(writer.lost().get() as usize >= total / 3);
        writer.finish(Duration::from_millis(1));
        drop(go);
        writer.finish(FLUSH_TIMEOUT);
        assert_eq!(text(&output).lines().count() as u64 + writer.lost().get(), total as u64);
    }

    #[test]
    fn failed_lines_are_counted_and_a_torn_line_is_terminated() {
        let output = Output::default();
        let room = Arc::new(Mutex::new(6));
        let (to, left) = (output.clone(), room.clone());
        let write = move |bytes: &[u8]| {
            let mut left = left.lock().unwrap();
            let count = bytes.len().min(*left);
            if count == 0 {
                return Err(ErrorKind::StorageFull.into());
            }
            *left -= count;
            to.lock().unwrap().extend_from_slice(&bytes[..count]);
            Ok(count)
        };
        let writer = BackgroundWriter::start("full", write).unwrap();
        for line in ["one\n", "two\n", "three\n"] {
            writer.put(line.as_bytes(), false);
            writer.finish(FLUSH_TIMEOUT);
        }
        assert_eq!((text(&output).as_str(), writer.lost().get()), ("one\ntw", 2));
        *room.lock().unwrap() = 100;
        writer.put(b"four\n", false);
        writer.finish(FLUSH_TIMEOUT);
        assert_eq!((text(&output).as_str(), writer.lost().get()), ("one\ntw\nfour\n", 2));
    }
}
