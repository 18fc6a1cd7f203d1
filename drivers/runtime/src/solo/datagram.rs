//! The datagram format: one frame with an envelope and a message.
//!
//! The envelope names the receiver's cluster, node id, and incarnation as the sender knows it. Any
//! other receiver refuses it, because addresses get reused and directories get emptied.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use synod_codec::frame;
use synod_engine::{ClusterId, Incarnation, NodeId};

/// The kind of frame that holds a message of the engine.
const DATAGRAM: u8 = 1;

/// The kind of frame that holds the [shared number](crate::Endpoints::share_maximum).
const MAXIMUM: u8 = 2;

/// The sender and receiver of a datagram.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Envelope {
    pub(crate) cluster: ClusterId,
    pub(crate) from: NodeId,
    /// The sender's incarnation.
    pub(crate) incarnation: Incarnation,
    pub(crate) to: NodeId,
    /// The receiver's incarnation, if the sender knows it.
    pub(crate) met: Option<Incarnation>,
}

#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Content<M> {
    Message(M),
    /// The sender's shared number.
    Maximum(u64),
}

/// Writes a datagram over what `out` holds; false, and nothing to send, if it is longer than `max_bytes`.
pub(crate) fn write<M: Serialize>(
    envelope: &Envelope,
    message: &M,
    max_bytes: usize,
    out: &mut Vec<u8>,
) -> bool {
    out.clear();
    frame::write(DATAGRAM, 0, out, |out| synod_codec::encode(&(envelope, message), out));
    out.len() <= max_bytes
}

/// Writes a datagram with the shared number over what `out` holds.
pub(crate) fn write_maximum(envelope: &Envelope, maximum: u64, out: &mut Vec<u8>) {
    out.clear();
    frame::write(MAXIMUM, 0, out, |out| synod_codec::encode(&(envelope, maximum), out));
}

/// Reads a datagram; `None` if these bytes are not exactly one, or more than `max_bytes`.
pub(crate) fn read<M: DeserializeOwned>(
    bytes: &[u8],
    max_bytes: usize,
) -> Option<(Envelope, Content<M>)> {
    if bytes.len() > max_bytes {
        return None;
    }
    match frame::exactly(bytes)? {
        (DATAGRAM, 0, payload) => {
            let (envelope, message) = synod_codec::decode(payload).ok()?;
            Some((envelope, Content::Message(message)))
        }
        (MAXIMUM, 0, payload) => {
            let (envelope, maximum) = synod_codec::decode(payload).ok()?;
            Some((envelope, Content::Maximum(maximum)))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENVELOPE: Envelope = Envelope {
        cluster: ClusterId(7),
        from: NodeId(1),
        incarnation: Incarnation(11),
        to: NodeId(2),
        met: Some(Incarnation(12)),
    };

    #[test]
    fn a_datagram_round_trips_and_garbage_is_refused() {
        let mut bytes = Vec::new();
        assert!(write(&ENVELOPE, &"hello".to_owned(), 1_400, &mut bytes));
        let text = |bytes: &[u8]| read::<String>(bytes, 1_400);
        assert_eq!(text(&bytes), Some((ENVELOPE, Content::Message("hello".to_owned()))));
        assert_eq!(read::<u64>(&bytes, 1_400), None, "another message");
        assert_eq!(text(&bytes[..bytes.len() - 1]), None, "cut short");
        assert_eq!(text(&[&bytes[..], &[0]].concat()), None, "with something behind");
        for byte in 0..bytes.len() {
            let mut bad = bytes.clone();
            bad[byte] ^= 0x10;
            assert_eq!(text(&bad), None, "byte {byte} is wrong");
        }
    }

    #[test]
    fn an_oversized_datagram_is_not_sent() {
        let mut bytes = Vec::new();
        assert!(!write(&ENVELOPE, &"x".repeat(100), 100, &mut bytes));
        assert!(write(&ENVELOPE, &"x".repeat(100), 200, &mut bytes));
    }
}
