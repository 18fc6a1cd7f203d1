//! The progress of the reader of standard output, after [`make_nonblocking`](crate::output::make_nonblocking).

use std::io::{self, Write};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use synod_io::sync::lock;

use crate::exit::{Exit, Failure};
use crate::note;

/// A reader that takes nothing for this long is reported.
pub const WARN_AFTER: Duration = Duration::from_secs(5);

/// Maximum size of one write. A pipe frees its space in pages, so a slow reader shows progress in such steps.
const WRITE_BYTES: usize = 4_096;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Pause between attempts to write into a full pipe that does not block.
const RETRY_PAUSE: Duration = Duration::from_millis(5);

static BYTES: AtomicUsize = AtomicUsize::new(0);

/// The start of the write that is in progress.
static WRITING_SINCE: Mutex<Option<Instant>> = Mutex::new(None);

pub(crate) fn add(bytes: usize) {
    BYTES.fetch_add(bytes, Ordering::Relaxed);
}

/// Writes and flushes lines that were counted by `add`.
pub(crate) fn write(out: &mut impl Write, lines: &[u8]) -> io::Result<()> {
    let mut out = Blocking(out);
    let result = lines.chunks(WRITE_BYTES).try_for_each(|chunk| {
        *lock(&WRITING_SINCE) = Some(Instant::now());
        out.write_all(chunk).and_then(|()| out.flush())
    });
    *lock(&WRITING_SINCE) = None;
    // Lines that fail do not wait for the reader. The caller records the error.
    let subtract = |bytes: usize| Some(bytes.saturating_sub(lines.len()));
    BYTES.fetch_update(Ordering::Relaxed, Ordering::Relaxed, subtract).ok();
    result
}

/// Waits for a full pipe that another program has set to non-blocking. `write_all` would fail there
/// without saying how much it has written.
struct Blocking<W>(W);

impl<W: Write> Write for Blocking<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        wait_for_room(|| self.0.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        wait_for_room(|| self.0.flush())
    }
}

fn wait_for_room<T>(mut attempt: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match attempt() {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                std::thread::sleep(RETRY_PAUSE);
            }
            result => return result,
        }
    }
}

/// The size of the lines that are not written yet, including those that a full queue has dropped.
pub fn bytes() -> usize {
    BYTES.load(Ordering::Relaxed)
}

/// The time for which lines have waited while the reader took nothing.
pub fn stalled_for() -> Duration {
    lock(&WRITING_SINCE).map_or(Duration::ZERO, |since| since.elapsed())
}

/// Warns of each stall of the reader, and completes when one has lasted for `timeout`.
pub async fn stalled(timeout: Option<Duration>) -> Failure {
    let mut has_warned = false;
    loop {
        let time = stalled_for();
        if let Some(timeout) = timeout.filter(|timeout| time >= *timeout) {
            let what = format!(
                "the reader of standard output took nothing for {timeout:?} (--stall-timeout); \
                 this member has stopped, and lines are lost"
            );
            return Failure::new(Exit::Untold, what);
        }
        if time >= WARN_AFTER && !has_warned {
            note!("the reader of standard output has taken nothing for {WARN_AFTER:?}");
        }
        has_warned = time >= WARN_AFTER;

        // An idle process need not wake up often.
        let factor = if bytes() == 0 { 10 } else { 1 };
        tokio::time::sleep(CHECK_INTERVAL * factor).await;
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn an_output_that_does_not_block_gets_each_line_once() {
        let (mut out, mut reader) = UnixStream::pair().unwrap();
        out.set_nonblocking(true).unwrap();
        let lines = String::from_iter((0..200_000).map(|number| format!("{number}\n")));

        let reading = std::thread::spawn(move || {
            // The lines exceed the socket's buffer, which fills meanwhile.
            std::thread::sleep(Duration::from_millis(100));
            let mut text = String::new();
            reader.read_to_string(&mut text).map(|_| text)
        });
        write(&mut out, lines.as_bytes()).unwrap();
        drop(out);
        assert!(reading.join().unwrap().unwrap() == lines);
    }
}
