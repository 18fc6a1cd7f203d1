//! Keepalives and the timeout of a session.
//!
//! A connection can look healthy for minutes after the peer's machine died, the peer was paused, or
//! the network was cut in one direction. Each side therefore sends at least a keepalive a few times
//! per `link_timeout_ms`, and ends a session that is silent for that long. Idle groups need no
//! heartbeats of their own, since the link reports a lost peer.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::sleep;

use super::outbox::Outbox;

/// Number of keepalive intervals per timeout.
const BEATS: u32 = 4;

/// Whether a session received or sent data since the last keepalive interval.
#[derive(Default)]
pub(crate) struct Pulse {
    heard: AtomicBool,
    said: AtomicBool,
    is_deaf: AtomicBool,
}

impl Pulse {
    /// Records that data was received.
    pub(crate) fn heard(&self) {
        self.heard.store(true, Ordering::Relaxed);
    }

    /// Records that data was sent.
    pub(crate) fn said(&self) {
        self.said.store(true, Ordering::Relaxed);
    }

    /// Sets whether reading is paused, in which case silence does not count.
    pub(crate) fn deaf(&self, is_deaf: bool) {
        self.is_deaf.store(is_deaf, Ordering::Relaxed);
    }

    /// Sends keepalives, and fails after `patience` without received data. Intervals are counted
    /// instead of elapsed time, so a node that was itself paused first reads what has arrived.
    pub(crate) async fn beat(
        &self,
        outbox: &Outbox,
        session: u64,
        patience: Duration,
    ) -> io::Result<()> {
        let mut silent = 0;
        while silent < BEATS {
            sleep(patience / BEATS).await;
            let heard = self.heard.swap(false, Ordering::Relaxed);
            silent = if heard || self.is_deaf.load(Ordering::Relaxed) { 0 } else { silent + 1 };
            let said = self.said.swap(false, Ordering::Relaxed);
            if !said {
                outbox.beat(session);
            }
        }
        Err(io::Error::new(io::ErrorKind::TimedOut, format!("silent for {patience:?}")))
    }
}

#[cfg(test)]
mod tests {
    use synod_codec::frame;

    use super::super::outbox::Load;
    use super::super::version::PeerVersion;
    use super::*;

    const PATIENCE: Duration = Duration::from_millis(80);

    fn opened() -> Outbox {
        let outbox = Outbox::new(1 << 10);
        outbox.open(1, PeerVersion::NEWEST);
        outbox
    }

    #[tokio::test]
    async fn a_session_in_which_nothing_is_heard_ends() {
        let (outbox, pulse) = (opened(), Pulse::default());
        let ended = pulse.beat(&outbox, 1, PATIENCE).await.unwrap_err();
        assert_eq!(ended.kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn a_session_goes_on_while_something_is_heard_or_nobody_listens() {
        let (outbox, pulse) = (opened(), Pulse::default());
        let listens = async {
            for _ in 0..20 {
                sleep(PATIENCE / 8).await;
                pulse.heard();
            }
            pulse.deaf(true);
            sleep(3 * PATIENCE).await;
        };
        tokio::select! {
            ended = pulse.beat(&outbox, 1, PATIENCE) => panic!("{ended:?}"),
            () = listens => {}
        }
    }

    #[tokio::test]
    async fn who_has_nothing_to_say_says_that_it_is_there() {
        let (outbox, pulse) = (opened(), Pulse::default());
        let (mut load, mut written) = (Load::default(), 0);
        tokio::select! {
            ended = pulse.beat(&outbox, 1, PATIENCE) => panic!("{ended:?}"),
            more = outbox.take(1, &mut load, &mut written) => assert!(more),
        }
        assert_eq!(load.control.len(), frame::OVERHEAD_BYTES);
        let _ended = pulse.beat(&outbox, 1, PATIENCE).await;
        assert!(!outbox.is_empty(), "what is being written counts");
    }
}
