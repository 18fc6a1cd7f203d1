//! What a node and the watchdog of its command say to each other: a line of JSON each, over a pair of sockets.

use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};

/// What the watchdog says.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Word {
    /// The command runs, in this process group.
    Runs(i32),
    /// The command is told to stop, and did not end by itself.
    Stops,
    /// It became another user, and cannot be told anything.
    Defies,
    /// Nothing of the command is left; it ended with this status, as the system words it.
    Ended(i32),
}

/// A moment that two processes of one machine agree on: nanoseconds of the monotonic clock. The node says until
/// when the command may run.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Moment(pub(crate) u64);

impl Moment {
    /// Not later than `instant`, however long this takes.
    pub(crate) fn of(instant: Instant) -> Self {
        let now = clock();
        let left = instant.saturating_duration_since(Instant::now());
        Self(now.saturating_add(u64::try_from(left.as_nanos()).unwrap_or(u64::MAX)))
    }

    /// Not later than it is, however long this takes.
    pub(crate) fn instant(self) -> Instant {
        let now = Instant::now();
        // A hundred years are enough, and no clock ends before.
        let left = self.0.saturating_sub(clock()).min(3_000_000_000_000_000_000);
        now + Duration::from_nanos(left)
    }
}

fn clock() -> u64 {
    let now = clock_gettime(ClockId::Monotonic);
    now.tv_sec.unsigned_abs() * 1_000_000_000 + now.tv_nsec.unsigned_abs()
}

/// What the other side says; `None` once it is gone. Nothing is lost if nobody waits any more.
pub(crate) struct Hearing(Lines<BufReader<OwnedReadHalf>>);

/// What is said to the other side.
pub(crate) struct Saying(OwnedWriteHalf);

/// One end of the pair.
pub(crate) fn ends(stream: std::os::unix::net::UnixStream) -> std::io::Result<(Hearing, Saying)> {
    stream.set_nonblocking(true)?;
    let (read, write) = UnixStream::from_std(stream)?.into_split();
    Ok((Hearing(BufReader::new(read).lines()), Saying(write)))
}

impl Hearing {
    pub(crate) async fn next<T: for<'de> Deserialize<'de>>(&mut self) -> Option<T> {
        let line = self.0.next_line().await.ok()??;
        serde_json::from_str(&line).ok()
    }
}

impl Saying {
    /// Whether the other side is still there.
    pub(crate) async fn say(&mut self, word: impl Serialize) -> bool {
        let line = serde_json::to_string(&word).expect("it is plain data") + "\n";
        self.0.write_all(line.as_bytes()).await.is_ok()
    }
}
