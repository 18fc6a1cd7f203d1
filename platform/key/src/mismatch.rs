//! Explains to both sides why their datagrams are dropped.
//!
//! A process answers a datagram that it cannot open with a *refusal* of four bytes. A refusal cannot
//! be authenticated, so its only effect is a message.

use std::fmt;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

const WARNING_INTERVAL: Duration = Duration::from_secs(10);
const REFUSAL_INTERVAL: Duration = Duration::from_millis(100);

/// The start of a refusal. One more byte says whether its sender has a key.
const REFUSAL: &[u8] = b"\xf9no";

/// The reason why another process cannot take part. Its text is a message for the user.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Mismatch {
    peer: SocketAddr,
    cause: Cause,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Cause {
    OtherKey,
    NoKeyThere,
    NoKeyHere,
    Clock,
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self.cause {
            Cause::OtherKey => "uses another key: compare `synod key show FILE` on both machines",
            Cause::NoKeyThere => "uses no key: start it with the same --key-file",
            Cause::NoKeyHere => {
                "uses a key, and this process has none: give the group's --key-file"
            }
            Cause::Clock => {
                "sends a time that is far from this machine's: with a key, a silent receiver needs \
                 clocks that agree within 30 s"
            }
        };
        write!(f, "{} {text}", self.peer)
    }
}

/// The last mismatch, and the rate limits of warnings and refusals.
#[derive(Default)]
pub(crate) struct Mismatches {
    pub(crate) last: Option<Mismatch>,
    warned_at: Option<Instant>,
    refused_at: Option<Instant>,
}

impl Mismatches {
    pub(crate) fn record(&mut self, peer: SocketAddr, cause: Cause, now: Instant) {
        let mismatch = Mismatch { peer, cause };
        self.last = Some(mismatch);
        if is_due(&mut self.warned_at, WARNING_INTERVAL, now) {
            tracing::warn!("{mismatch}");
        }
    }

    /// The refusal of `datagram`, unless one was just sent.
    pub(crate) fn refuse(
        &mut self,
        datagram: &[u8],
        has_key: bool,
        now: Instant,
    ) -> Option<Vec<u8>> {
        let refusal = [REFUSAL, &[has_key.into()]].concat();
        // Only a longer datagram is refused, so refusals neither amplify traffic nor answer each other.
        let is_longer = datagram.len() > refusal.len();
        (is_longer && is_due(&mut self.refused_at, REFUSAL_INTERVAL, now)).then_some(refusal)
    }
}

/// If `datagram` is a refusal: whether its sender has a key.
pub(crate) fn read_refusal(datagram: &[u8]) -> Option<bool> {
    match datagram.strip_prefix(REFUSAL)? {
        [has_key] => Some(*has_key != 0),
        _ => None,
    }
}

/// Whether `interval` has passed since `last`. If so, the interval starts again.
pub(crate) fn is_due(last: &mut Option<Instant>, interval: Duration, now: Instant) -> bool {
    let is_due = last.is_none_or(|last| now >= last + interval);
    if is_due {
        *last = Some(now);
    }
    is_due
}
