//! Packs outgoing messages into frames.
//!
//! Queued messages of all groups share a frame, each prefixed with its group and length. A thousand
//! idle groups then cost one frame and checksum per turn. [`split`] unpacks a frame.

use std::mem;

use bytes::{Buf, Bytes};
use synod_codec::frame;
use synod_engine::GroupId;

use super::error::ProtocolError;
use super::{NO_GROUP, kind};

/// Size at which a frame is closed to further messages.
const FRAME_BYTES: usize = 64 << 10;

/// Size of a message's prefix in a shared frame: group and length, both 32 bits, little endian.
const PREFIX_BYTES: usize = 8;

/// Frames, the last of which may take more messages.
#[derive(Default)]
pub(crate) struct FrameLane {
    bytes: Vec<u8>,
    /// The offset of the open frame.
    open: Option<usize>,
}

impl FrameLane {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Appends a message. A frame of several has at most `max_bytes` of them.
    pub(crate) fn push(&mut self, group: GroupId, max_bytes: usize, message: &[u8]) {
        if let Some(start) = self.open {
            let payload_bytes = self.bytes.len() - start - frame::OVERHEAD_BYTES;
            let fits = payload_bytes + PREFIX_BYTES + message.len() <= max_bytes;
            if payload_bytes >= FRAME_BYTES || !fits {
                self.close();
            }
        }
        self.open.get_or_insert_with(|| frame::begin(kind::MESSAGES, NO_GROUP, &mut self.bytes));

        let length = u32::try_from(message.len()).expect("a message is below 4 GiB");
        self.bytes.extend_from_slice(&group.0.to_le_bytes());
        self.bytes.extend_from_slice(&length.to_le_bytes());
        self.bytes.extend_from_slice(message);
    }

    /// Appends an empty keepalive frame.
    pub(crate) fn beat(&mut self) {
        self.push_frame(kind::BEAT, NO_GROUP, |_| {});
    }

    /// Appends a frame that takes no further messages.
    pub(crate) fn push_frame(&mut self, kind: u8, group: u32, write: impl FnOnce(&mut Vec<u8>)) {
        self.close();
        frame::write(kind, group, &mut self.bytes, write);
    }

    /// Closes the open frame and swaps all frames into `other`, which must be empty.
    pub(crate) fn swap(&mut self, other: &mut Vec<u8>) {
        self.close();
        mem::swap(&mut self.bytes, other);
    }

    fn close(&mut self) {
        if let Some(start) = self.open.take() {
            frame::end(start, &mut self.bytes);
        }
    }
}

/// The longest payload of a frame, where messages have at most `max_message_bytes`.
pub(crate) fn max_payload_bytes(max_message_bytes: usize) -> usize {
    max_message_bytes.saturating_add(PREFIX_BYTES)
}

/// The messages in the payload of a frame, each with its group.
/// Errors: a malformed payload yields an error as the last item.
pub(crate) fn split(
    mut payload: Bytes,
) -> impl Iterator<Item = Result<(GroupId, Bytes), ProtocolError>> {
    std::iter::from_fn(move || {
        if payload.is_empty() {
            return None;
        }
        Some(take_message(&mut payload).inspect_err(|_| payload.clear()))
    })
}

fn take_message(payload: &mut Bytes) -> Result<(GroupId, Bytes), ProtocolError> {
    if payload.len() < PREFIX_BYTES {
        return Err(ProtocolError::NoPrefix);
    }
    let group = GroupId(payload.get_u32_le());
    let length = payload.get_u32_le() as usize;
    if length > payload.len() {
        return Err(ProtocolError::TooLong { bytes: length, max_bytes: payload.len() });
    }
    Ok((group, payload.split_to(length)))
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use synod_codec::frame::Frame;

    use super::*;

    const MAX: usize = 200_000;

    /// Pushes messages of these groups and lengths; returns the frames.
    fn frames(messages: &[(u32, usize)]) -> Vec<Frame> {
        let mut lane = FrameLane::default();
        for (group, length) in messages {
            lane.push(GroupId(*group), MAX, &vec![*group as u8; *length]);
        }
        let mut bytes = Vec::new();
        lane.swap(&mut bytes);
        assert_eq!(lane.bytes(), 0);
        let mut bytes = BytesMut::from(&bytes[..]);
        let next = || frame::read(&mut bytes, max_payload_bytes(MAX)).unwrap();
        std::iter::from_fn(next).collect()
    }

    fn messages(frames: Vec<Frame>) -> Vec<(u32, usize)> {
        let messages = frames.into_iter().flat_map(|frame| split(frame.payload));
        let shape = |message: Result<(GroupId, Bytes), ProtocolError>| {
            let (group, bytes) = message.unwrap();
            assert!(bytes.iter().all(|byte| *byte == group.0 as u8));
            (group.0, bytes.len())
        };
        messages.map(shape).collect()
    }

    #[test]
    fn messages_come_out_as_they_went_in() {
        let sent = [(1, 7), (2, 0), (3, MAX), (1, 40_000), (1, 40_000), (9, 90_000), (9, 120_000)];
        let frames = frames(&sent);
        assert_eq!(frames.len(), 5);
        assert_eq!(messages(frames), sent);
    }

    /// The released encoding: two messages, then a keepalive.
    #[test]
    fn the_released_bytes_stay() {
        let mut lane = FrameLane::default();
        lane.push(GroupId(7), MAX, b"one");
        lane.push(GroupId(0x0102_0304), MAX, b"other");
        lane.beat();
        let mut bytes = Vec::new();
        lane.swap(&mut bytes);
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(
            hex,
            "2600000036e9b747b0a3839001120000000007000000030000006f6e6504030201050000006f746865720e000000c5fdd067f247a19a011100000000"
        );
    }

    #[test]
    fn a_malformed_frame_is_refused() {
        let refused = |payload| split(Bytes::from_static(payload)).last().unwrap().is_err();
        assert!(refused(&[1, 0, 0, 0, 5, 0, 0, 0, 7]), "too short");
        assert!(refused(&[1, 0, 0, 0, 0]), "not even a prefix");
    }
}
