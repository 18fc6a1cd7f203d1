//! Cuts a long message into frames between which other messages can pass, and joins them again.
//!
//! A piece begins with the number of the message's bytes in later pieces: 32 bits, little endian.
//! Each group has at most one unfinished message.

use bytes::Bytes;
use synod_engine::{GroupId, SmallMap};

use super::error::ProtocolError;
use super::lane::FrameLane;
use super::{SLICE_BYTES, kind};

/// Appends the first piece of `rest` to `lane`, and returns the number of bytes taken.
pub(super) fn push(lane: &mut FrameLane, group: GroupId, rest: &[u8]) -> usize {
    let (piece, later) = rest.split_at(rest.len().min(SLICE_BYTES));
    let later_bytes = u32::try_from(later.len()).expect("a message is below 4 GiB");
    lane.push_frame(kind::PIECE, group.0, |out| {
        out.extend_from_slice(&later_bytes.to_le_bytes());
        out.extend_from_slice(piece);
    });
    piece.len()
}

/// The unfinished messages of one session, each with its final length.
#[derive(Default)]
pub(super) struct Unfinished(SmallMap<GroupId, (Vec<u8>, usize)>);

impl Unfinished {
    /// Adds a piece, and returns the message if it is complete.
    /// Fails if the piece is malformed, or the message is longer than `max_bytes`.
    pub(super) fn join(
        &mut self,
        group: GroupId,
        payload: &[u8],
        max_bytes: usize,
    ) -> Result<Option<Bytes>, ProtocolError> {
        let (prefix, piece) = payload.split_first_chunk().ok_or(ProtocolError::NoPrefix)?;
        let later_bytes = u32::from_le_bytes(*prefix) as usize;
        let rest_bytes = later_bytes.saturating_add(piece.len());
        if rest_bytes > max_bytes {
            return Err(ProtocolError::TooLong { bytes: rest_bytes, max_bytes });
        }

        let begin = || (Vec::with_capacity(rest_bytes), rest_bytes);
        let (message, length) = self.0.entry(group).or_insert_with(begin);
        if message.len() + rest_bytes != *length {
            return Err(ProtocolError::StrayPiece(group));
        }
        message.extend_from_slice(piece);
        if later_bytes > 0 {
            return Ok(None);
        }
        Ok(self.0.remove(&group).map(|(message, _)| message.into()))
    }

    pub(super) fn discard(&mut self, group: GroupId) {
        self.0.remove(&group);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_are_joined_and_malformed_ones_are_refused() {
        let mut unfinished = Unfinished::default();
        let mut join = |group, payload: &[u8]| unfinished.join(GroupId(group), payload, 5);
        assert_eq!(join(1, b"\x02\0\0\0one"), Ok(None));
        assert_eq!(join(2, b"\x01\0\0\0two"), Ok(None));
        assert_eq!(join(1, b"\0\0\0\0ab"), Ok(Some("oneab".into())));
        assert!(join(2, b"\0\0\0\0ab").is_err(), "longer than announced");
        assert!(join(3, b"\x03\0\0\0one").is_err(), "longer than allowed");
        assert!(join(3, b"\0").is_err(), "no prefix");
    }
}
