//! The load generator for both implementations. Each client is an async task that writes, waits for
//! the response, and repeats until the run ends.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use rustix::time::{ClockId, clock_gettime};

use crate::tally::Tally;

/// The parameters of one run.
#[derive(Clone, Copy)]
pub(crate) struct Shape {
    pub(crate) clients: usize,
    pub(crate) value_bytes: usize,
    pub(crate) warm_up: Duration,
    pub(crate) measured: Duration,
    pub(crate) by: By,
}

/// The clock against which throughput is measured.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum By {
    /// Elapsed real time.
    Wall,
    /// CPU time of this process. Varies less on a busy machine, but is comparable only between
    /// single-threaded runs.
    Cpu,
}

impl By {
    fn now(self) -> Duration {
        let clock = match self {
            Self::Wall => ClockId::Monotonic,
            Self::Cpu => ClockId::ProcessCPUTime,
        };
        clock_gettime(clock).try_into().expect("clocks do not run before 0")
    }
}

/// The result of one run.
pub(crate) struct Found {
    /// Acknowledged commits per second, excluding the warm-up.
    pub(crate) per_second: f64,
    /// Number of acknowledged commits, including the warm-up.
    pub(crate) answered: u64,
    /// The state machines of the three nodes, after each has applied all commands.
    pub(crate) states: Vec<Tally>,
}

/// The phase of the run (warm-up, measurement or stopped), shared with the clients.
pub(crate) struct Clock {
    measuring: AtomicBool,
    stop: AtomicBool,
}

impl Clock {
    /// Whether the client should write once more.
    pub(crate) fn runs(&self) -> bool {
        !self.stop.load(Ordering::Relaxed)
    }
}

/// Runs `shape.clients` tasks that `spawn` starts. Returns the commits per second and the total
/// number of commits. Each task writes as long as [`Clock::runs`], and returns its numbers of
/// responses during and after the warm-up.
pub(crate) async fn measure<T>(
    shape: Shape,
    mut spawn: impl FnMut(usize, Arc<Clock>) -> T,
) -> (f64, u64)
where
    T: Future<Output = (u64, u64)>,
{
    let clock = Arc::new(Clock { measuring: AtomicBool::new(false), stop: AtomicBool::new(false) });
    let clients: Vec<_> = (0..shape.clients).map(|client| spawn(client, clock.clone())).collect();
    tokio::time::sleep(shape.warm_up).await;
    clock.measuring.store(true, Ordering::Relaxed);
    let begin = shape.by.now();
    tokio::time::sleep(shape.measured).await;
    clock.stop.store(true, Ordering::Relaxed);
    let (mut warm, mut counted) = (0, 0);
    for client in clients {
        let (before, after) = client.await;
        (warm, counted) = (warm + before, counted + after);
    }
    // Each client's last response arrives after the stop, so the elapsed time includes that wait.
    (counted as f64 / (shape.by.now() - begin).as_secs_f64(), warm + counted)
}

/// Runs one client until the run ends. Returns its numbers of responses during and after the
/// warm-up.
pub(crate) async fn client<W>(
    client: usize,
    value_bytes: usize,
    clock: Arc<Clock>,
    mut write: impl FnMut(Bytes) -> W,
) -> (u64, u64)
where
    W: Future<Output = ()>,
{
    let mut answers = [0, 0];
    let mut value = vec![client as u8; value_bytes];
    while clock.runs() {
        let count = answers[0] + answers[1];
        value.iter_mut().zip(u64::to_le_bytes(count)).for_each(|(place, byte)| *place = byte);
        // Allocate a buffer per write, as a server that reads from a socket would.
        write(Bytes::copy_from_slice(&value)).await;
        answers[usize::from(clock.measuring.load(Ordering::Relaxed))] += 1;
    }
    (answers[0], answers[1])
}
