//! The protocol between a node and its watchdog: one line of JSON per message, over a socket pair.

use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};

/// A message from the watchdog to the node. The serialized names are fixed: after an upgrade of the
/// binary, a running node starts watchdogs of the new version.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Notice {
    /// The command runs, in this process group.
    #[serde(rename = "Runs")]
    Running(u32),
    /// The watchdog is stopping the command, which did not end by itself.
    #[serde(rename = "Stops")]
    Stopping,
    /// The command switched to another user and cannot be signalled.
    #[serde(rename = "Defies")]
    Unstoppable,
    /// All processes of the command have exited. Holds the raw wait status.
    Ended(i32),
}

/// A message from the node to the watchdog.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum Order {
    /// The command may run until this time.
    Run(MonotonicTime),
    /// The command must begin to stop, and may take until this time. Further orders extend it.
    Drain { drain_until: MonotonicTime },
}

/// A time that two processes on one machine share: nanoseconds of the monotonic clock. The node
/// sends the command's deadline in this form.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct MonotonicTime(pub(crate) u64);

impl MonotonicTime {
    /// Converts an instant. A delay during the conversion can only make the result earlier.
    pub(crate) fn of(instant: Instant) -> Self {
        let now = clock();
        let left = instant.saturating_duration_since(Instant::now());
        Self(now.saturating_add(u64::try_from(left.as_nanos()).unwrap_or(u64::MAX)))
    }

    /// Converts to an instant. A delay during the conversion can only make the result earlier.
    pub(crate) fn instant(self) -> Instant {
        let now = Instant::now();
        // Cap at about a hundred years, so that the addition cannot overflow.
        let left = self.0.saturating_sub(clock()).min(3_000_000_000_000_000_000);
        now + Duration::from_nanos(left)
    }
}

fn clock() -> u64 {
    let now = clock_gettime(ClockId::Monotonic);
    now.tv_sec.unsigned_abs() * 1_000_000_000 + now.tv_nsec.unsigned_abs()
}

/// The receiving half. `next` returns `None` once the peer is gone, and is safe to cancel.
pub(crate) struct Receiver(Lines<BufReader<OwnedReadHalf>>);

pub(crate) struct Sender(OwnedWriteHalf);

/// Splits one end of the socket pair into its two halves.
pub(crate) fn split(stream: std::os::unix::net::UnixStream) -> std::io::Result<(Receiver, Sender)> {
    stream.set_nonblocking(true)?;
    let (read, write) = UnixStream::from_std(stream)?.into_split();
    Ok((Receiver(BufReader::new(read).lines()), Sender(write)))
}

impl Receiver {
    pub(crate) async fn next<T: for<'de> Deserialize<'de>>(&mut self) -> Option<T> {
        let line = self.0.next_line().await.ok()??;
        serde_json::from_str(&line).ok()
    }
}

impl Sender {
    /// Sends a message. Returns false if the peer is gone.
    pub(crate) async fn send(&mut self, message: impl Serialize) -> bool {
        let line = serde_json::to_string(&message).expect("it is plain data") + "\n";
        self.0.write_all(line.as_bytes()).await.is_ok()
    }
}
