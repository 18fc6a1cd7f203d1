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

mod repeats;

use repeats::Repeats;

/// Bytes of lines that may wait.
const MAX_BYTES: usize = 4 << 20;

/// Pause before a write to a non-blocking device is retried.
const REST: Duration = Duration::from_millis(10);

/// The line queue of a background writer. Clones share it.
#[derive(Clone, Debug)]
pub struct Aside {
    desk: Arc<Desk>,
    lost: Counter,
}

#[derive(Debug, Default)]
struct Desk {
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

impl Aside {
    /// Starts the thread, which passes the lines to `write`. `name` names the thread and appears in
    /// warnings.
    ///
    /// # Errors
    /// If the thread cannot be started.
    pub fn start(
        name: &'static str,
        write: impl FnMut(&[u8]) -> io::Result<usize> + Send + 'static,
    ) -> io::Result<Self> {
        let aside = Self { desk: Arc::default(), lost: Counter::default() };
        let (desk, lost) = (aside.desk.clone(), aside.lost.clone());
        let writer = Writer { name, write, lost, told: 0, error: None, is_torn: false };
        thread::Builder::new().name(format!("synod-{name}")).spawn(move || run(&desk, writer))?;
        Ok(aside)
    }

    /// Queues a line, including its newline. With `may_repeat`, frequent repeats are counted
    /// instead of written.
    pub fn put(&self, line: &[u8], may_repeat: bool) {
        let mut waiting = self.desk.lock();
        if waiting.lines.bytes.len() + line.len() > MAX_BYTES {
            self.lost.inc();
            return;
        }
        waiting.lines.push(line, may_repeat);
        drop(waiting);
        self.desk.changed.notify_all();
    }

    /// The number of lost lines.
    #[must_use]
    pub fn lost(&self) -> &Counter {
        &self.lost
    }

    /// Waits until everything is written, for at most `patience`.
    pub fn finish(&self, patience: Duration) {
        let mut waiting = self.desk.lock();
        waiting.is_ending = true;
        self.desk.changed.notify_all();
        let is_busy = |waiting: &mut Waiting| waiting.is_ending || waiting.is_writing;
        drop(self.desk.changed.wait_timeout_while(waiting, patience, is_busy));
    }
}

impl Desk {
    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for lines, until `due` at most, and moves them to `lines`, which is empty; whether nothing is to be held
    /// back.
    fn next(&self, lines: &mut Lines, due: Option<Instant>) -> bool {
        let mut waiting = self.lock();
        waiting.is_writing = false;
        self.changed.notify_all();
        while waiting.lines.ends.is_empty() && !waiting.is_ending {
            let Some(due) = due else {
                waiting = self.changed.wait(waiting).unwrap_or_else(PoisonError::into_inner);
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

/// The thread; it ends with the process.
fn run(desk: &Desk, mut writer: Writer<impl FnMut(&[u8]) -> io::Result<usize>>) {
    let (mut lines, mut out, mut repeats) =
        (Lines::default(), Lines::default(), Repeats::default());
    loop {
        let is_ending = desk.next(&mut lines, repeats.due());
        let now = Instant::now();
        for (line, may_repeat) in lines.iter() {
            if !may_repeat || repeats.pass(now, line) {
                out.push(line, false);
            }
        }
        repeats.tell(now, is_ending, |line| out.push(line, false));
        writer.write_all(&out);
        lines.clear();
        out.clear();
    }
}

/// Writes, and keeps count of what is lost.
struct Writer<W> {
    name: &'static str,
    write: W,
    lost: Counter,
    /// The number of lost lines already reported.
    told: u64,
    /// The last write error.
    error: Option<io::Error>,
    /// The last line was written in part.
    is_torn: bool,
}

impl<W: FnMut(&[u8]) -> io::Result<usize>> Writer<W> {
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
            Ok(()) => self.tell_losses(),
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
                Err(error) if error.kind() == ErrorKind::WouldBlock => thread::sleep(REST),
                Err(error) => return (written, Err(error)),
            }
        }
        (written, Ok(()))
    }

    /// Logs the number of lost lines after a successful write. That line may itself be lost and
    /// counted.
    fn tell_losses(&mut self) {
        let lost = self.lost.get();
        let lines = lost - std::mem::replace(&mut self.told, lost);
        if lines > 0 {
            let why = self
                .error
                .take()
                .map_or("they came too fast".to_owned(), |error| error.to_string());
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

    const PATIENCE: Duration = Duration::from_secs(60);

    /// The bytes written so far.
    type Page = Arc<Mutex<Vec<u8>>>;

    fn text(page: &Page) -> String {
        String::from_utf8(page.lock().unwrap().clone()).unwrap()
    }

    #[test]
    fn who_tells_something_does_not_wait_for_who_reads_it() {
        let page = Page::default();
        let (go, stuck) = channel::<()>();
        let to = page.clone();
        let write = move |bytes: &[u8]| {
            stuck.recv().ok();
            to.lock().unwrap().extend_from_slice(bytes);
            Ok(bytes.len())
        };
        let aside = Aside::start("stuck", write).unwrap();
        let line = [vec![b'x'; 1023], vec![b'\n']].concat();
        let told = 3 * MAX_BYTES / line.len();
        (0..told).for_each(|_| aside.put(&line, false));
        assert!(aside.lost().get() as usize >= told / 3);
        aside.finish(Duration::from_millis(1));
        drop(go);
        aside.finish(PATIENCE);
        assert_eq!(text(&page).lines().count() as u64 + aside.lost().get(), told as u64);
    }

    #[test]
    fn lines_that_cannot_be_written_are_counted_and_the_next_begins_anew() {
        let page = Page::default();
        let room = Arc::new(Mutex::new(6));
        let (to, left) = (page.clone(), room.clone());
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
        let aside = Aside::start("full", write).unwrap();
        for line in ["one\n", "two\n", "three\n"] {
            aside.put(line.as_bytes(), false);
            aside.finish(PATIENCE);
        }
        assert_eq!((text(&page).as_str(), aside.lost().get()), ("one\ntw", 2));
        *room.lock().unwrap() = 100;
        aside.put(b"four\n", false);
        aside.finish(PATIENCE);
        assert_eq!((text(&page).as_str(), aside.lost().get()), ("one\ntw\nfour\n", 2));
    }
}
