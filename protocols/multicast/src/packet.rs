//! The packet: messages of one kind or a fragment of one message, and ranges of the total order.

use alloc::vec::Vec;
use core::fmt;

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use crate::Order;

/// Size of the length prefix of each message in a packet with several messages.
pub(crate) const LENGTH_BYTES: usize = 2;

/// A numbered batch of messages from one sender.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Packet {
    /// The sequence number among the sender's packets, from 1 in each view.
    pub number: u64,
    /// All members have the sender's packets up to this one.
    pub stable: u64,
    /// The number of the first message in the packet.
    pub first: u64,
    /// The delivery order of the packet's messages.
    pub order: Order,
    /// Whether all members must have the packet before any delivers it. Such a packet is
    /// acknowledged at once.
    pub uniform: bool,
    /// The layout of `content`.
    pub part: Framing,
    /// The causal dependencies. For causal messages: a member's index and its last causal packet
    /// that the sender had delivered, for each member where this changed since the sender's last
    /// causal packet. For total-order messages: one entry, with the number of total-order packets
    /// that the sender had delivered in this view.
    pub causes: Vec<(u8, u64)>,
    /// Set by the sequencer: pairs of member index and packet number. These members' total-order
    /// packets up to these numbers come next in the total order, followed by this packet if it
    /// requests total order.
    pub ranges: Vec<(u8, u64)>,
    /// The messages.
    pub content: Bytes,
}

/// The layout of a packet's content.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Framing {
    /// Several messages, each prefixed with its length in two little-endian bytes.
    Several,
    /// A single whole message.
    One,
    /// A fragment of a message that continues in the next packet.
    Piece,
    /// The last fragment of a message.
    Last,
}

impl Packet {
    /// Whether the packet is delivered on arrival, even if earlier packets are missing.
    pub(crate) fn goes_ahead(&self) -> bool {
        let is_whole = matches!(self.part, Framing::Several | Framing::One);
        self.order == Order::Unordered && is_whole && !self.uniform
    }
}

/// Concatenates payloads, each prefixed with its length.
pub(crate) fn join<'a>(payloads: impl Iterator<Item = &'a Bytes>, size_bytes: usize) -> Bytes {
    let mut content = BytesMut::with_capacity(size_bytes);
    for payload in payloads {
        content.put_u16_le(payload.len() as u16);
        content.extend_from_slice(payload);
    }
    content.freeze()
}

/// Splits a packet's content into payloads. A truncated payload at the end is ignored.
pub(crate) fn split(mut content: Bytes) -> impl Iterator<Item = Bytes> {
    core::iter::from_fn(move || {
        let length = content.first_chunk::<LENGTH_BYTES>()?;
        let end = LENGTH_BYTES + usize::from(u16::from_le_bytes(*length));
        if end > content.len() {
            return None;
        }
        let payload = content.slice(LENGTH_BYTES..end);
        content = content.slice(end..);
        Some(payload)
    })
}

impl fmt::Display for Packet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { number, first, order, part, ranges, content, .. } = self;
        write!(f, "{number}")?;
        if !content.is_empty() || *part != Framing::Several {
            write!(f, " ({} bytes, {order}, from message {first})", content.len())?;
        }
        for (of, through) in ranges {
            write!(f, ", orders place {of} through {through}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn payloads_round_trip_and_a_truncated_end_is_ignored() {
        let payloads = [&b"one"[..], b"", b"three"].map(Bytes::from_static);
        let content = join(payloads.iter(), 14);
        assert_eq!(content.len(), 14);
        assert_eq!(split(content.clone()).collect::<Vec<_>>(), payloads);
        assert_eq!(split(content.slice(..13)).collect::<Vec<_>>(), payloads[..2]);
    }
}
