//! The datagram format: one frame with an envelope and a message.
//!
//! The envelope names the receiver's cluster, node id, and incarnation as the sender knows it. Any
//! other receiver refuses it, because addresses get reused and directories get emptied.

use serde::{Deserialize, Serialize};
use synod_engine::{ClusterId, Incarnation, NodeId};

use crate::udp::Framing;

/// The notice of a solo node is its [shared number](crate::Endpoints::share_maximum).
pub(crate) fn framing(max_bytes: usize) -> Framing {
    Framing { message: 1, notice: 2, max_bytes }
}

/// The sender and receiver of a datagram.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Envelope {
    pub(crate) cluster: ClusterId,
    pub(crate) from: NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) to: NodeId,
    /// The receiver's incarnation, if the sender knows it.
    pub(crate) met: Option<Incarnation>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::udp::Content;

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
        assert!(framing(1_400).write(&ENVELOPE, &"hello", &mut bytes));
        let text = |bytes: &[u8]| framing(1_400).read::<Envelope, String, u64>(bytes);
        assert_eq!(text(&bytes), Some((ENVELOPE, Content::Message("hello".to_owned()))));
        assert_eq!(framing(1_400).read::<Envelope, u64, u64>(&bytes), None, "another message");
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
        assert!(!framing(100).write(&ENVELOPE, &"x".repeat(100), &mut bytes));
        assert!(framing(200).write(&ENVELOPE, &"x".repeat(100), &mut bytes));
    }
}
