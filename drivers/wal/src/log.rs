//! The write path of the log: one sync per batch. Opening a log is in [`crate::opening`].
//!
//! Start at [`Log::sync`], which the runtime's sync thread calls. Next: `disk.rs` or `direct.rs`,
//! which make the system calls.

mod reclaim;

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};

use synod_codec::hash;
use synod_engine::GroupId;
use synod_io::sync::lock;

use crate::batch::Batch;
use crate::copy::{Copier, Older};
use crate::disk::Disk;
use crate::error::SyncError;
use crate::format::{
    BATCH_HEADER_BYTES, BatchHeader, PAGE_BYTES, RawRecord, SECTOR_BYTES, SEGMENT_HEADER_BYTES,
    first_record, set_position,
};
use crate::horizon::HorizonWatch;
use crate::ledger::Ledger;
use crate::options::Options;
use crate::pace::Activity;
use crate::read_ahead::ReadAhead;
use crate::reader::Reader;
use crate::segment::{Segment, is_full};
use crate::supply::Supply;

/// Space reserved at the end of each segment for an empty batch. That batch records a new floor
/// when old segments must be freed to continue.
const FLOOR_BYTES: u64 = SECTOR_BYTES;

/// A write-ahead log, open for writing.
///
/// The log does not prevent a second process from opening the directory. The caller must lock it.
pub struct Log {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) log: u64,
    pub(crate) options: Options,
    pub(crate) supply: Supply,
    pub(crate) ledger: Arc<Mutex<Ledger>>,
    pub(crate) copier: Copier,
    pub(crate) read_ahead: ReadAhead,
    /// The segments before the current one, oldest first.
    pub(crate) older: VecDeque<Older>,
    pub(crate) current: Segment,
    /// The offset of the next batch in the current segment.
    pub(crate) offset: u64,
    /// The number of the next batch.
    pub(crate) number: u64,
    /// The checksum of the last header.
    pub(crate) previous: u64,
    /// Every batch up to this number has been synced.
    pub(crate) proven: u64,
    /// The floor (first needed segment) that the next batch records.
    pub(crate) floor: u64,
    /// The floor of the last batch that was written, and of the last that was synced.
    pub(crate) written_floor: u64,
    pub(crate) synced_floor: u64,
    pub(crate) poisoned: bool,
    /// Whether the last batch has no records.
    pub(crate) ends_empty: bool,
    /// The number of spare segments that the disk currently has room for.
    pub(crate) spared: usize,
    /// Whether spare segments count towards the size above which the log is trimmed.
    pub(crate) trims_spares: bool,
    /// The file and offset of each batch that recovery has corrected.
    pub(crate) corrected: Vec<(PathBuf, u64)>,
    pub(crate) horizon: HorizonWatch,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Space {
    /// Bytes of all files of the log.
    pub allocated_bytes: u64,
    pub live_bytes: u64,
    /// Bytes that can still be written without allocating disk space.
    pub room_bytes: u64,
    pub free_bytes: u64,
    /// Whether the next segment could not be created. If so, refuse all writes that can be refused,
    /// and keep `room_bytes` for those that cannot. Each [`Log::sync`] tries again, even with an
    /// empty batch.
    pub short: bool,
}

impl Log {
    /// An empty batch with this log's bounds.
    pub fn batch(&self) -> Batch {
        let max = usize::try_from(self.options.max_record_bytes).unwrap_or(usize::MAX);
        Batch::new(max)
    }

    /// Makes the records of `batch` durable, after all earlier ones, and empties it.
    ///
    /// # Errors
    /// [`SyncError::Full`] leaves the unwritten records in the batch. After any other error, the
    /// log accepts no more records.
    pub fn sync(&mut self, batch: &mut Batch) -> Result<(), SyncError> {
        if self.poisoned {
            return Err(SyncError::Poisoned);
        }

        let result = self.write_and_sync(batch);
        match result {
            // A full disk is noticed between two batches, so the caller may try again.
            Ok(()) | Err(SyncError::Full(_)) => {}
            // After a failed write or sync, the file's content is unknown. A second sync could
            // succeed without writing the pages that the first one failed on.
            Err(_) => self.poisoned = true,
        }
        result
    }

    /// The position of the last durable record of `group`; 0 if it has none.
    pub fn position(&self, group: GroupId) -> u64 {
        self.ledger().last(group)
    }

    /// Reads durable records back, from another thread, while this log is written.
    pub fn reader(&self) -> Reader {
        Reader::new(Arc::clone(&self.disk), self.log, Arc::clone(&self.ledger))
    }

    /// The log's activity, by which other writers on its disk can pace themselves.
    pub fn activity(&self) -> Activity {
        self.supply.activity().clone()
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        lock(&self.ledger)
    }

    /// The group with the most live bytes, and how many: where a checkpoint frees the most.
    pub fn largest_group(&self) -> Option<(GroupId, u64)> {
        self.ledger().largest()
    }

    /// The groups whose checkpoints would shorten the log: the largest ones that together hold
    /// three quarters of the live bytes, up to `most` groups. Empty while the log is small, or
    /// while copying forward is enough.
    pub fn crowding_groups(&self, most: usize) -> Vec<GroupId> {
        let used = self.used_bytes();
        let live = self.ledger().live_bytes();

        // While at least half of the log is dead, copying forward shortens it without a checkpoint.
        if !self.is_large(used) || live <= used / 2 {
            return Vec::new();
        }

        // A checkpoint is costly however little it frees, so small groups are left out.
        let by_size = self.ledger().by_size();
        let mut groups = Vec::new();
        let mut held_bytes = 0;
        for (size_bytes, group) in by_size.into_iter().take(most) {
            if held_bytes >= live / 4 * 3 {
                break;
            }
            held_bytes += size_bytes;
            groups.push(group);
        }
        groups
    }

    /// The groups whose checkpoints would free space on a nearly full disk, however short the log
    /// is. Empty if the disk had room at the last [`sync`](Self::sync), or if the log has no older
    /// segment to free.
    pub fn hoarding_groups(&self) -> Vec<GroupId> {
        if self.spared > 0 || self.older.is_empty() {
            return Vec::new();
        }

        // One live record of any group pins a segment, so all groups are listed.
        self.ledger().by_size().into_iter().map(|(_, group)| group).collect()
    }

    /// Bytes of the current and the older segments.
    fn used_bytes(&self) -> u64 {
        self.older.iter().map(|older| older.size_bytes).sum::<u64>() + self.current.size_bytes
    }

    fn is_large(&self, used: u64) -> bool {
        // A log that cannot grow is too large, whatever its size.
        used > self.options.copy_above_bytes || self.supply.is_short()
    }

    /// Returns the log's space usage.
    ///
    /// # Errors
    /// Any error from querying the disk's free space.
    pub fn space(&self) -> io::Result<Space> {
        Ok(Space {
            allocated_bytes: self.supply.allocated_bytes(),
            live_bytes: self.ledger().live_bytes(),
            room_bytes: self.left_bytes() + self.supply.ready_bytes(),
            free_bytes: self.disk.free_bytes()?,
            short: self.supply.is_short(),
        })
    }

    /// The file and offset of each batch in which recovery has corrected a changed byte.
    pub fn corrected(&self) -> &[(PathBuf, u64)] {
        &self.corrected
    }

    /// Bytes of all files of the log.
    pub fn allocated_bytes(&self) -> u64 {
        self.supply.allocated_bytes()
    }

    /// The bytes that can still be written, if the disk has no room for the next segment.
    pub fn last_room_bytes(&self) -> Option<u64> {
        self.supply.is_short().then(|| self.left_bytes())
    }

    /// Replaces [`Options::copy_above_bytes`], and from now on keeps the spare segments within it too.
    pub fn trim_above(&mut self, bytes: u64) {
        self.options.copy_above_bytes = bytes;
        self.trims_spares = true;
        self.supply.set_small(bytes < 3 * self.options.segment_bytes);
    }

    /// Writes and syncs a sector, to show that the disk still works. This also proves that the last
    /// records were synced, so that damage to them cannot pass for a torn write.
    ///
    /// # Errors
    /// As [`sync`](Self::sync).
    pub fn probe(&mut self) -> Result<(), SyncError> {
        if self.poisoned {
            return Err(SyncError::Poisoned);
        }
        let result = self.write_probe();
        self.poisoned = result.is_err();
        result
    }

    fn write_probe(&mut self) -> Result<(), SyncError> {
        // An idle log has no sync that would notice its next segment.
        self.supply
            .replenish()
            .map_err(|error| SyncError::Io { doing: "make the next segment", error })?;
        self.update_scrubber();

        // The last sector is kept for a new floor.
        if self.left_bytes() == 0 {
            if self.supply.ready_bytes() == 0 {
                return Ok(());
            }
            self.roll()?;
        }
        if !self.ends_empty {
            self.write_batch(&mut [0; BATCH_HEADER_BYTES], 0, 0)?;
            return self.make_durable();
        }

        // Zeros after the last batch do not make an idle log grow.
        let file = &self.current.file;
        let written = file.write_at(&[0; BATCH_HEADER_BYTES], self.offset);
        written
            .and_then(|()| file.sync())
            .map_err(|error| SyncError::Io { doing: "sync the log", error })
    }

    /// Like [`probe`](Self::probe), for a disk that may be full.
    ///
    /// # Errors
    /// As [`sync`](Self::sync).
    pub fn probe_low_disk(&mut self) -> Result<(), SyncError> {
        // On a full file system that copies on write, even an overwrite can fail.
        if self.poisoned || self.disk.free_bytes().is_ok_and(|bytes| bytes >= 4 << 20) {
            return self.probe();
        }
        let result = self.current.file.sync();
        self.poisoned = result.is_err();
        result.map_err(|error| SyncError::Io { doing: "sync the log", error })
    }

    /// Moves on until the damaged segments are behind, whenever the next one is ready.
    fn leave_damage(&mut self) -> Result<(), SyncError> {
        if self.damaged_segment() >= Some(self.current.sequence) && self.supply.ready_bytes() > 0 {
            self.roll()?;
        }
        Ok(())
    }

    fn write_and_sync(&mut self, batch: &mut Batch) -> Result<(), SyncError> {
        let size_bytes = batch.size_bytes();
        self.leave_damage()?;
        let result = self.write(batch);

        // These steps also run on a full disk, because they are the ones that free segments.
        if let Ok(()) | Err(SyncError::Full(_)) = result {
            // The copies share the sync of the new records. They must be durable before `reclaim`
            // raises the floor above the originals.
            let written = size_bytes - batch.size_bytes();
            self.copy_forward(written)?;
            self.make_durable()?;
            self.reclaim()?;
            self.prepare_copying(written);
        }
        result
    }

    /// Writes all records of `batch`, in as many pieces as it takes.
    fn write(&mut self, batch: &mut Batch) -> Result<(), SyncError> {
        while !batch.is_empty() {
            let piece = batch.piece(self.room());
            if piece.is_empty() {
                // Records never span segments. If this one does not fit an empty segment of the
                // full size, rolling would not help.
                let fresh = self.offset == SEGMENT_HEADER_BYTES
                    && self.current.size_bytes >= self.options.segment_bytes;
                assert!(!fresh, "a batch holds records within the bounds of the log that made it");
                self.roll()?;
                continue;
            }

            // Only the last piece is padded. In the buffer, the others are followed by records that
            // are still to be written.
            let last = batch.ends_with(&piece);
            let padding = if last { self.padding(piece.len()) } else { 0 };
            let bytes = batch.with_header(&piece, padding);

            // Positions are assigned here, because a batch is filled without access to the ledger.
            let records = &mut bytes[BATCH_HEADER_BYTES..][..piece.len()];
            let count = number_records(&self.ledger, self.current.sequence, records);
            self.write_batch(bytes, piece.len(), count)?;
            batch.written(&piece, count as usize);
            self.supply.activity().add(piece.len());
        }
        Ok(())
    }

    /// Bytes of records that the current segment can take.
    fn left_bytes(&self) -> u64 {
        let used = self.offset + BATCH_HEADER_BYTES as u64 + FLOOR_BYTES;
        self.current.size_bytes.saturating_sub(used)
    }

    /// Bytes of records that the next batch can take.
    fn room(&self) -> usize {
        let room = self.left_bytes().min(self.options.max_batch_bytes);
        usize::try_from(room).unwrap_or(usize::MAX)
    }

    /// Bytes from the end of a batch to the end of its page: a page that is written whole need not be
    /// read first.
    fn padding(&self, records_bytes: usize) -> usize {
        let end = self.offset + (BATCH_HEADER_BYTES + records_bytes) as u64;
        let page_end = end.next_multiple_of(PAGE_BYTES).min(self.current.size_bytes);
        usize::try_from(page_end - end).expect("less than a page")
    }

    /// Writes a batch: `bytes` is the room for its header, its records, and padding.
    fn write_batch(
        &mut self,
        bytes: &mut [u8],
        records_bytes: usize,
        records: u32,
    ) -> Result<(), SyncError> {
        let end = self.offset + bytes.len() as u64;
        assert!(end <= self.current.size_bytes, "a batch fits its segment");
        assert!(self.offset.is_multiple_of(SECTOR_BYTES), "a batch header lies within one sector");

        // `proven` lets recovery distinguish a torn batch from a damaged one. `previous` prevents a
        // stale batch with the right number from continuing the chain.
        let body = &bytes[BATCH_HEADER_BYTES..][..records_bytes];
        let header = BatchHeader {
            body: hash(body),
            sequence: self.current.sequence,
            number: self.number,
            proven: self.proven,
            previous: self.previous,
            floor: self.floor,
            length: u32::try_from(records_bytes).expect("batches are bounded below 4 GiB"),
            crc: crc32c::crc32c(body),
        };
        let (header_bytes, checksum) = header.encode(self.log);
        bytes[..BATCH_HEADER_BYTES].copy_from_slice(&header_bytes);

        let written = self.current.file.write_at(bytes, self.offset);
        written.map_err(|error| SyncError::Io { doing: "write to the log", error })?;

        // The offset advances to the next sector, not to the end of the padding. The next batch
        // overwrites the rest of the padding.
        self.number += 1;
        self.ends_empty = records == 0;
        self.previous = checksum;
        self.offset += header.extent();
        self.written_floor = self.floor;
        Ok(())
    }

    /// Switches to the next segment. The current segment is synced first, so that only one segment
    /// can hold batches that are not proven synced.
    fn roll(&mut self) -> Result<(), SyncError> {
        self.make_durable()?;
        let next = self.supply.take().map_err(|error| {
            if is_full(&error) {
                SyncError::Full(error)
            } else {
                SyncError::Io { doing: "make the next segment", error }
            }
        })?;

        let next = next.into_current();
        let Segment { sequence, size_bytes, .. } = std::mem::replace(&mut self.current, next);
        self.older.push_back(Older { sequence, size_bytes, end: self.offset });
        self.offset = SEGMENT_HEADER_BYTES;
        Ok(())
    }

    fn make_durable(&mut self) -> Result<(), SyncError> {
        // `roll` has synced all earlier segments, so only the current one may need a sync.
        let has_unsynced_batches = self.proven + 1 < self.number;
        if has_unsynced_batches {
            let synced = self.current.file.sync();
            synced.map_err(|error| SyncError::Io { doing: "sync the log", error })?;
            self.proven = self.number - 1;
            // The loss of an empty batch is harmless, and must not count as damage.
            if !self.ends_empty {
                self.horizon.advance(self.proven);
            }
            self.synced_floor = self.written_floor;
            self.update_scrubber();
        }
        Ok(())
    }
}

/// Gives each of `records` its position.
fn number_records(ledger: &Mutex<Ledger>, segment: u64, mut records: &mut [u8]) -> u32 {
    let mut ledger = lock(ledger);
    let mut count = 0;
    while let Some(record) = first_record(records) {
        let size = record.size_bytes();
        let position = ledger.append(record.group, record.kind, segment, size as u64);
        ledger.remember(&RawRecord { position, ..record });
        set_position(records, position);
        records = &mut records[size..];
        count += 1;
    }
    count
}
