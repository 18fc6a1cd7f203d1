//! Explains to both sides why their datagrams are dropped.
//!
//! A process answers a datagram that it cannot open with a *refusal* of four bytes. A refusal cannot
//! be authenticated, so its only effect is a message.

use std::fmt;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use synod_tls::Source;

const WARNING_INTERVAL: Duration = Duration::from_secs(10);
const REFUSAL_INTERVAL: Duration = Duration::from_millis(100);

/// The start of a refusal. The byte after it is a [`Refusal`].
const REFUSAL: &[u8] = b"\xf9no";

/// The statement of a refusal about its sender.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Refusal {
    HasNoKey = 0,
    HasKey = 1,
    /// The sender has no key, and does not serve the receiver's user.
    Stranger = 2,
}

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
    /// This process does not serve the peer.
    StrangerThere(Source),
    /// The peer does not serve this process.
    StrangerHere,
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
            Cause::StrangerThere(source) => &format!(
                "is {source}, and without a key only this process's own user and root are served: \
                 give each process the same --key-file, name the user in --local-users, or serve \
                 everyone with --insecure"
            ),
            Cause::StrangerHere => {
                "has no key, and does not serve this user: give each process the same --key-file, \
                 or name this user in the other's --local-users"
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
        refusal: Refusal,
        now: Instant,
    ) -> Option<Vec<u8>> {
        let refusal = [REFUSAL, &[refusal as u8]].concat();
        // Only a longer datagram is refused, so refusals neither amplify traffic nor answer each other.
        let is_longer = datagram.len() > refusal.len();
        (is_longer && is_due(&mut self.refused_at, REFUSAL_INTERVAL, now)).then_some(refusal)
    }
}

pub(crate) fn read_refusal(datagram: &[u8]) -> Option<Refusal> {
    match datagram.strip_prefix(REFUSAL)? {
        [0] => Some(Refusal::HasNoKey),
        [2] => Some(Refusal::Stranger),
        [_] => Some(Refusal::HasKey),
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
