//! The wire format of a group: one frame per datagram, with the sender's identity and then the
//! message.
//!
//! A datagram names no receiver, since it may be for all. A member has a new incarnation
//! at each start, which reveals two processes that run as the same member.

use std::net::SocketAddr;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use synod_codec::frame;

use crate::socket::MAX_DATAGRAM_BYTES;

/// The identity of a datagram's sender.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct From {
    /// A hash of the group's name.
    pub(crate) group: u64,
    pub(crate) member: u32,
    pub(crate) incarnation: u64,
}

/// Kinds of frames.
const MESSAGE: u8 = 10;
const NOTICE: u8 = 11;

/// Maximum size of the frame overhead and the sender's identity.
const ENVELOPE_BYTES: usize = frame::OVERHEAD_BYTES + 10 + 5 + 10;

/// Maximum size of an engine message.
pub(crate) const MAX_MESSAGE_BYTES: usize = MAX_DATAGRAM_BYTES - ENVELOPE_BYTES;

/// A transport-level message, which the engine does not see.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Notice {
    /// Sent to the multicast address to find out which members it reaches.
    Probe,
    /// The reply to a probe.
    Reached,
    /// The receiver's incarnation `incarnation` is rejected: another process, at address `by`, is
    /// that member.
    Taken { incarnation: u64, by: SocketAddr },
    /// The sender delays or drops its datagrams on purpose, and may seem silent for this long.
    Lossy { silence_ms: u32 },
}

/// A decoded datagram.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Datagram<M> {
    Message(M),
    Notice(Notice),
}

/// Encodes a message into `out`, replacing its contents. Returns whether it fits a datagram.
pub(crate) fn message<M: Serialize>(from: &From, message: &M, out: &mut Vec<u8>) -> bool {
    out.clear();
    frame::write(MESSAGE, 0, out, |out| synod_codec::encode(&(from, message), out));
    out.len() <= MAX_DATAGRAM_BYTES
}

/// A notice as a datagram.
pub(crate) fn notice(from: &From, notice: &Notice) -> Vec<u8> {
    let mut out = Vec::new();
    frame::write(NOTICE, 0, &mut out, |out| synod_codec::encode(&(from, notice), out));
    out
}

/// Decodes a datagram. `None` if it is not a valid group datagram.
pub(crate) fn read<M: DeserializeOwned>(datagram: &[u8]) -> Option<(From, Datagram<M>)> {
    if datagram.len() > MAX_DATAGRAM_BYTES {
        return None;
    }
    match frame::exactly(datagram)? {
        (MESSAGE, _, payload) => {
            let (from, message) = synod_codec::decode(payload).ok()?;
            Some((from, Datagram::Message(message)))
        }
        (NOTICE, _, payload) => {
            let (from, notice) = synod_codec::decode(payload).ok()?;
            Some((from, Datagram::Notice(notice)))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FROM: From = From { group: u64::MAX, member: u32::MAX, incarnation: u64::MAX };

    #[test]
    fn the_longest_message_fits_a_packet_and_nothing_longer_is_read() {
        let mut out = Vec::new();
        // The string's length prefix takes two bytes.
        let mut longest = "x".repeat(MAX_MESSAGE_BYTES - 2);
        assert!(message(&FROM, &longest, &mut out), "{}", out.len());
        assert_eq!(read(&out), Some((FROM, Datagram::Message(longest.clone()))));
        longest.push('x');
        assert!(!message(&FROM, &longest, &mut out));
        assert_eq!(read::<String>(&out), None);
        let taken = Notice::Taken { incarnation: 7, by: ([127, 0, 0, 1], 1).into() };
        assert_eq!(read::<String>(&notice(&FROM, &taken)), Some((FROM, Datagram::Notice(taken))));
        assert_eq!(read::<String>(b"hello"), None);
    }
}
