//! The wire format of a group: one frame per datagram, with the sender's identity and then the
//! message.
//!
//! A datagram names no receiver, since it may be for all. A member has a new incarnation
//! at each start, which reveals two processes that run as the same member.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use synod_codec::frame;
use synod_runtime::udp::{Framing, MAX_DATAGRAM_BYTES};

/// The identity of a datagram's sender.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct From {
    /// A hash of the group's name.
    pub(crate) group: u64,
    pub(crate) member: u32,
    pub(crate) incarnation: u64,
}

pub(crate) const FRAMING: Framing =
    Framing { message: 10, notice: 11, max_bytes: MAX_DATAGRAM_BYTES };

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

#[cfg(test)]
mod tests {
    use synod_runtime::udp::Content;

    use super::*;

    const FROM: From = From { group: u64::MAX, member: u32::MAX, incarnation: u64::MAX };

    #[test]
    fn the_longest_message_fits_a_packet_and_nothing_longer_is_read() {
        let read = |bytes: &[u8]| FRAMING.read::<From, String, Notice>(bytes);
        let mut out = Vec::new();
        // The string's length prefix takes two bytes.
        let mut longest = "x".repeat(MAX_MESSAGE_BYTES - 2);
        assert!(FRAMING.write(&FROM, &longest, &mut out), "{}", out.len());
        assert_eq!(read(&out), Some((FROM, Content::Message(longest.clone()))));
        longest.push('x');
        assert!(!FRAMING.write(&FROM, &longest, &mut out));
        assert_eq!(read(&out), None);
        let taken = Notice::Taken { incarnation: 7, by: ([127, 0, 0, 1], 1).into() };
        assert_eq!(read(&FRAMING.notice(&FROM, &taken)), Some((FROM, Content::Notice(taken))));
        assert_eq!(read(b"hello"), None);
    }
}
