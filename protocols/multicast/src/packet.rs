//! What travels at once: messages of one kind, or a piece of one; and ranges of the total order.

use alloc::vec::Vec;
use core::fmt;

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use crate::Order;

/// Bytes that a message among several takes beyond its payload: the payload's length.
pub(crate) const LENGTH_BYTES: usize = 2;

/// Some messages of one sender, numbered among all of its packets in a view.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Packet {
    /// From 1 in each view.
    pub number: u64,
    /// All members have the sender's packets up to this one.
    pub stable: u64,
    /// The number of the first message in it.
    pub first: u64,
    /// The order of its messages.
    pub order: Order,
    /// Whether everybody must have it before anybody delivers it. It is acknowledged at once.
    pub uniform: bool,
    /// What is in `content`.
    pub part: Part,
    /// Of causal messages: by place, the last causal packet of that member which the sender had delivered, if it
    /// has delivered one since its last causal packet. Of total-order messages: one entry, with the number of
    /// total-order packets that the sender had delivered in this view.
    pub causes: Vec<(u8, u64)>,
    /// Of the sequencer: the packets of these members up to these numbers are next in total order, as far as they
    /// ask for it; then its own, if they do.
    pub ranges: Vec<(u8, u64)>,
    /// The messages.
    pub content: Bytes,
}

/// What the content of a packet is.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Part {
    /// Messages, each behind its length in two bytes, the lower one first.
    Several,
    /// One message.
    One,
    /// A piece of a message, whose next one is in the next packet.
    Piece,
    /// The last piece of a message.
    Last,
}

impl Packet {
    /// Whether its messages are delivered when they come, whatever else is missing.
    pub(crate) fn goes_ahead(&self) -> bool {
        let is_whole = matches!(self.part, Part::Several | Part::One);
        self.order == Order::Unordered && is_whole && !self.uniform
    }
}

/// Payloads as one content, each behind its length.
pub(crate) fn join<'a>(payloads: impl Iterator<Item = &'a Bytes>, size_bytes: usize) -> Bytes {
    let mut content = BytesMut::with_capacity(size_bytes);
    for payload in payloads {
        content.put_u16_le(payload.len() as u16);
        content.extend_from_slice(payload);
    }
    content.freeze()
}

/// The payloads of a content. What a broken peer left at its end is no payload.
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
        if !content.is_empty() || *part != Part::Several {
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
    fn payloads_come_back_and_a_broken_end_is_left() {
        let payloads = [&b"one"[..], b"", b"three"].map(Bytes::from_static);
        let content = join(payloads.iter(), 14);
        assert_eq!(content.len(), 14);
        assert_eq!(split(content.clone()).collect::<Vec<_>>(), payloads);
        assert_eq!(split(content.slice(..13)).collect::<Vec<_>>(), payloads[..2]);
    }
}
