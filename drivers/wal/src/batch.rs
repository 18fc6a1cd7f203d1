//! A buffer of records to be written to the log.
//!
//! A producer fills a [`Batch`] and passes it to [`Log::sync`](crate::Log::sync), which may run on
//! another thread. One batch can be filled while another is synced. The buffer is reused, so
//! nothing is allocated per record.

use std::ops::Range;

use synod_engine::GroupId;
use thiserror::Error;

use crate::format::{BATCH_HEADER_BYTES, Kind, begin_record, end_record, first_record};

/// Maximum buffer capacity that an emptied batch retains.
const KEPT_BYTES: usize = 4 << 20;

/// Records to be made durable together, in order.
#[derive(Debug)]
pub struct Batch {
    /// Room for a batch header, then records, each with position 0.
    bytes: Vec<u8>,
    /// The offset of the first record that is not yet written.
    start: usize,
    records: usize,
    max_record_bytes: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error(
    "a record of {size_bytes} bytes where at most {max_bytes} are allowed; nothing was appended"
)]
pub struct RecordTooLarge {
    pub size_bytes: usize,
    /// The bound: [`Options::max_record_bytes`](crate::Options::max_record_bytes).
    pub max_bytes: usize,
}

impl Batch {
    pub(crate) fn new(max_record_bytes: usize) -> Self {
        let bytes = vec![0; BATCH_HEADER_BYTES];
        Self { bytes, start: BATCH_HEADER_BYTES, records: 0, max_record_bytes }
    }

    /// Appends a record.
    ///
    /// # Errors
    /// [`RecordTooLarge`]; nothing was appended.
    pub fn append(
        &mut self,
        group: GroupId,
        kind: Kind,
        payload: &[u8],
    ) -> Result<(), RecordTooLarge> {
        self.append_with(group, kind, |out| out.extend_from_slice(payload))
    }

    /// Appends a record whose payload is what `write` appends.
    ///
    /// # Errors
    /// [`RecordTooLarge`]; nothing was appended.
    pub fn append_with(
        &mut self,
        group: GroupId,
        kind: Kind,
        write: impl FnOnce(&mut Vec<u8>),
    ) -> Result<(), RecordTooLarge> {
        let start = self.bytes.len();
        begin_record(&mut self.bytes, group, 0, kind);
        let payload = self.bytes.len();
        write(&mut self.bytes);

        // The payload is encoded in place to save a copy, so its size can be checked only now.
        let size_bytes = self.bytes.len() - payload;
        if size_bytes > self.max_record_bytes {
            self.bytes.truncate(start);
            return Err(RecordTooLarge { size_bytes, max_bytes: self.max_record_bytes });
        }

        end_record(&mut self.bytes, size_bytes);
        self.records += 1;
        Ok(())
    }

    pub fn records(&self) -> usize {
        self.records
    }

    /// Whether there is nothing to sync.
    pub fn is_empty(&self) -> bool {
        self.records == 0
    }

    /// The size of the batch's records in the log, in bytes.
    pub fn size_bytes(&self) -> usize {
        self.bytes.len() - self.start
    }

    /// The range of the next records that fit in `room` bytes together. Space for a header precedes
    /// it. Empty if not even one record fits.
    pub(crate) fn piece(&self, room: usize) -> Range<usize> {
        // Usually everything fits, and no record needs to be parsed.
        if self.size_bytes() <= room {
            return self.start..self.bytes.len();
        }

        let mut end = self.start;
        while let Some(record) = first_record(&self.bytes[end..]) {
            let next_end = end + record.size_bytes();
            if next_end - self.start > room {
                break;
            }
            end = next_end;
        }
        self.start..end
    }

    /// Whether this piece is the last.
    pub(crate) fn ends_with(&self, piece: &Range<usize>) -> bool {
        piece.end == self.bytes.len()
    }

    /// Returns space for a header, the records of a piece, and `padding` zero bytes. Only the last
    /// piece has padding. The header overwrites the end of earlier pieces.
    pub(crate) fn with_header(&mut self, piece: &Range<usize>, padding: usize) -> &mut [u8] {
        assert!(padding == 0 || self.ends_with(piece), "only the last piece is padded");
        self.bytes.resize(self.bytes.len() + padding, 0);
        &mut self.bytes[piece.start - BATCH_HEADER_BYTES..piece.end + padding]
    }

    /// Marks a piece with this many records as written.
    pub(crate) fn written(&mut self, piece: &Range<usize>, records: usize) {
        assert_eq!(piece.start, self.start, "pieces are written in order");
        self.start = piece.end;
        self.records -= records;

        // The buffer is reused, but one large batch must not hold its memory forever.
        if self.records == 0 {
            self.bytes.truncate(BATCH_HEADER_BYTES);
            self.bytes.shrink_to(KEPT_BYTES);
            self.start = BATCH_HEADER_BYTES;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::RECORD_HEADER_BYTES;

    #[test]
    fn a_record_beyond_the_bound_leaves_the_batch_as_it_was() {
        let mut batch = Batch::new(3);
        batch.append(GroupId(1), Kind::Fact, b"abc").unwrap();
        let size = batch.size_bytes();
        let error = batch.append(GroupId(1), Kind::Fact, b"abcd").unwrap_err();
        assert_eq!(error, RecordTooLarge { size_bytes: 4, max_bytes: 3 });
        assert_eq!((batch.size_bytes(), batch.records()), (size, 1));
    }

    #[test]
    fn pieces_end_between_records() {
        let mut batch = Batch::new(10);
        for _ in 0..3 {
            batch.append(GroupId(1), Kind::Fact, b"abc").unwrap();
        }
        let one = RECORD_HEADER_BYTES + 3;
        assert_eq!(batch.piece(one - 1).len(), 0);
        assert_eq!(batch.piece(2 * one + 1).len(), 2 * one);
        assert_eq!(batch.piece(3 * one).len(), 3 * one);
    }
}
