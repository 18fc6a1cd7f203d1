//! Keepalives and the timeout of a session.
//!
//! A connection can look healthy for minutes after the peer's machine died, the peer was paused, or
//! the network was cut in one direction. Each side therefore sends at least a keepalive a few times
//! per `link_timeout_ms`, and ends a session that is silent for that long. Idle groups need no
//! heartbeats of their own, since the link reports a lost peer.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use tokio::time::sleep;

use super::outbox::Outbox;

/// Number of keepalive intervals per timeout.
const BEATS: u32 = 4;

/// Whether a session received or sent data since the last keepalive interval.
#[derive(Debug, Default)]
pub(crate) struct Keepalive {
    received: AtomicBool,
    sent: AtomicBool,
    is_paused: AtomicBool,
    live_intervals: AtomicU32,
}

impl Keepalive {
    pub(crate) fn received(&self) {
        self.received.store(true, Ordering::Relaxed);
    }

    pub(crate) fn sent(&self) {
        self.sent.store(true, Ordering::Relaxed);
    }

    /// Sets whether reading is paused, in which case silence does not count.
    pub(crate) fn set_paused(&self, is_paused: bool) {
        self.is_paused.store(is_paused, Ordering::Relaxed);
    }

    /// The number of intervals in which data was received.
    pub(crate) fn live_intervals(&self) -> u32 {
        self.live_intervals.load(Ordering::Relaxed)
    }

    /// Sends keepalives, and fails after `timeout` without received data. Intervals are counted
    /// instead of elapsed time, so a node that was itself paused first reads what has arrived.
    pub(crate) async fn beat(
        &self,
        outbox: &Outbox,
        session: u64,
        timeout: Duration,
    ) -> io::Result<()> {
        let mut silent = 0;
        while silent < BEATS {
            sleep(timeout / BEATS).await;
            let received = self.received.swap(false, Ordering::Relaxed);
            self.live_intervals.fetch_add(received.into(), Ordering::Relaxed);
            silent =
                if received || self.is_paused.load(Ordering::Relaxed) { 0 } else { silent + 1 };
            let sent = self.sent.swap(false, Ordering::Relaxed);
            if !sent {
                outbox.beat(session);
            }
        }
        Err(io::Error::new(io::ErrorKind::TimedOut, format!("silent for {timeout:?}")))
    }
}

#[cfg(test)]
mod tests {
    use synod_codec::frame;

    use super::super::version::PeerVersion;
    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(80);

    fn opened() -> Outbox {
        let outbox = Outbox::new(1 << 10);
        outbox.open(1, PeerVersion::NEWEST);
        outbox
    }

    #[tokio::test]
    async fn a_silent_session_ends() {
        let (outbox, keepalive) = (opened(), Keepalive::default());
        let ended = keepalive.beat(&outbox, 1, TIMEOUT).await.unwrap_err();
        assert_eq!(ended.kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn a_session_continues_while_data_arrives_or_reading_is_paused() {
        let (outbox, keepalive) = (opened(), Keepalive::default());
        let listens = async {
            for _ in 0..20 {
                sleep(TIMEOUT / 8).await;
                keepalive.received();
            }
            keepalive.set_paused(true);
            sleep(3 * TIMEOUT).await;
        };
        tokio::select! {
            ended = keepalive.beat(&outbox, 1, TIMEOUT) => panic!("{ended:?}"),
            () = listens => {}
        }
    }

    #[tokio::test]
    async fn an_idle_session_sends_keepalives() {
        let (outbox, keepalive) = (opened(), Keepalive::default());
        let mut frames = Vec::new();
        tokio::select! {
            ended = keepalive.beat(&outbox, 1, TIMEOUT) => panic!("{ended:?}"),
            more = outbox.take(1, 50, &mut frames) => assert!(more),
        }
        assert_eq!(frames.len(), frame::OVERHEAD_BYTES);
        let _ended = keepalive.beat(&outbox, 1, TIMEOUT).await;
        assert!(!outbox.is_empty(), "what is being written counts");
    }
}
