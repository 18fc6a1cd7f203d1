//! Notices that this node was stopped or cut off, so that it pops nothing for clients that gave up.
//!
//! The requests of such clients arrive late: from the kernel's buffers after a stop, and as
//! retransmissions after a partition. The node answers the leader's probes again by then. A closed
//! sending side alone does not show that a client has left, because it may still read its replies.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use synod_io::sync::lock;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use crate::connection::{departure, has_left};

/// A tick that is late by this much shows that the data thread has not run.
const MIN_STALL: Duration = Duration::from_millis(350);
/// Time after a stall in which new connections may come from the listener's backlog.
const BACKLOG_TIME: Duration = Duration::from_secs(1);
/// Time for which a pop waits for the end of its connection, which follows a retransmitted request
/// by one round trip.
const CLOSE_DELAY: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Default)]
struct Times {
    tick_due: Option<Instant>,
    /// The end of the last stall.
    stall: Option<Instant>,
    /// The last change of the leader, or end of a partition.
    reconnection: Option<Instant>,
}

#[derive(Default)]
pub(in crate::durable) struct Absence {
    times: Mutex<Times>,
    cut_offs: AtomicU64,
    gaps: AtomicU64,
}

impl Absence {
    /// A connection may run before the late tick does, so each reader looks for a stall.
    fn times(&self, now: Instant) -> Times {
        let mut times = lock(&self.times);
        if times.tick_due.take_if(|due| now > *due + MIN_STALL).is_some() {
            times.stall = Some(now);
        }
        *times
    }

    /// Reports a tick, and the longest pause before the next.
    pub(super) fn note_tick(&self, pause: Duration) {
        let now = Instant::now();
        self.times(now);
        lock(&self.times).tick_due = Some(now + pause);
    }

    /// A node that is cut off loses its leader, and finds one afterwards.
    pub(super) fn note_leader_change(&self) {
        lock(&self.times).reconnection = Some(Instant::now());
    }

    /// Takes the server's counts, which also have the partitions that are too short to lose the leader.
    pub(super) fn note_counts(&self, cut_offs: u64, gaps: u64) {
        if self.gaps.load(Ordering::Relaxed) != gaps {
            self.gaps.store(gaps, Ordering::Relaxed);
            self.cut_offs.store(cut_offs, Ordering::Relaxed);
            self.note_leader_change();
        }
    }

    pub(in crate::durable) fn cut_offs(&self) -> u64 {
        self.cut_offs.load(Ordering::Relaxed)
    }

    /// Whether a request pops, and its client has probably left during an absence. `last_write` is the
    /// time of the connection's previous write or of its start, and is updated.
    pub(in crate::durable) async fn is_orphaned_pop(
        &self,
        last_write: &mut Instant,
        socket: &TcpStream,
        has_pop: impl FnOnce() -> bool,
    ) -> bool {
        let now = Instant::now();
        let Times { stall, reconnection, .. } = self.times(now);
        if stall.max(reconnection) > Some(std::mem::replace(last_write, now)) {
            return has_pop()
                && Box::pin(timeout(CLOSE_DELAY, departure(socket, Duration::ZERO))).await.is_ok();
        }
        stall.is_some_and(|stall| now < stall + BACKLOG_TIME) && has_left(socket) && has_pop()
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_closed_sending_side_counts_only_for_the_first_pop_after_an_absence() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (socket, _) = listener.accept().await.unwrap();
        let absence = Absence::default();
        let opened = Instant::now() - BACKLOG_TIME;
        let mut last_write = opened;

        absence.note_leader_change();
        assert!(!absence.is_orphaned_pop(&mut last_write, &socket, || true).await);

        client.shutdown().await.unwrap();
        departure(&socket, Duration::ZERO).await;
        assert!(!absence.is_orphaned_pop(&mut last_write, &socket, || true).await);
        for has_pop in [false, true] {
            last_write = opened;
            let is_orphaned = absence.is_orphaned_pop(&mut last_write, &socket, || has_pop).await;
            assert_eq!(is_orphaned, has_pop);
        }
    }
}
