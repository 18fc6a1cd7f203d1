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

static BYTES: AtomicUsize = AtomicUsize::new(0);

/// The start of the write that is in progress.
static WRITING_SINCE: Mutex<Option<Instant>> = Mutex::new(None);

pub(crate) fn add(bytes: usize) {
    BYTES.fetch_add(bytes, Ordering::Relaxed);
}

/// Writes and flushes lines that were counted by `add`.
pub(crate) fn write(out: &mut impl Write, lines: &[u8]) -> io::Result<()> {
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
