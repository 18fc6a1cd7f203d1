//! The steps of a sync that free old segments.

use std::io;

use synod_io::sync::lock;

use super::{FLOOR_BYTES, Log};
use crate::copy::{Gathered, Older, Step};
use crate::error::SyncError;
use crate::format::{BATCH_HEADER_BYTES, first_record};
use crate::read_ahead::Wait;

impl Log {
    /// The oldest segment, if it has live records and copying them would free needed space, or if
    /// the log is damaged.
    fn segment_to_copy(&self) -> Option<Older> {
        let oldest = *self.older.front()?;

        // Copying a mostly live log would write more bytes than it frees.
        let (used, live) = (self.used_bytes(), self.ledger().live_bytes());
        let shortens_large_log = self.is_large(used) && live <= used / 2;

        // On a nearly full disk, a few old records must not pin even a small log. A caller that sets
        // the size of the log lowers that size instead.
        let is_disk_nearly_full = self.spared == 0 && !self.trims_spares;
        let frees_disk = is_disk_nearly_full && live <= (used - self.current.size_bytes) / 2;
        if !shortens_large_log && !frees_disk && self.damaged_segment().is_none() {
            return None;
        }

        // A segment without live records only waits for a durable floor above it.
        (self.ledger().oldest_segment() == Some(oldest.sequence)).then_some(oldest)
    }

    /// Starts the read that the next sync needs to copy records forward.
    pub(super) fn prepare_copying(&mut self, written: usize) {
        if let Some(oldest) = self.segment_to_copy() {
            let step = Step { read_ahead: &self.read_ahead, written, wait: Wait::Never };
            self.copier.prepare(oldest, step);
        }
    }

    /// Copies some live records of the oldest segment to the end, if that is due.
    pub(super) fn copy_forward(&mut self, written: usize) -> Result<(), SyncError> {
        let Some(oldest) = self.segment_to_copy() else { return Ok(()) };

        // Copies never wait for a new segment. Usually the next records start one, but an idle log
        // must do so itself.
        if written == 0 && self.copier.lacks_room && self.supply.ready_bytes() > 0 {
            self.roll()?;
        }

        // A log that cannot grow must not get ahead of its reads. New records would take the room
        // that the copies need, and no segment could ever be freed.
        let wait = if self.supply.is_short() { Wait::UntilRead } else { Wait::Never };
        let step = Step { read_ahead: &self.read_ahead, written, wait };
        let room = self.room();
        let mut copier = std::mem::take(&mut self.copier);
        let gathered = {
            let ledger = lock(&self.ledger);
            copier.gather(oldest, &ledger, room, step)?
        };

        // A copy keeps its position. The ledger counts both copy and original until the old segment
        // is abandoned.
        if copier.records > 0 {
            let mut ledger = lock(&self.ledger);
            let mut rest = &copier.copied[BATCH_HEADER_BYTES..];
            while let Some(record) = first_record(rest) {
                let size = record.size_bytes();
                ledger.add(record.group, record.position, self.current.sequence, size as u64);
                rest = &rest[size..];
            }
            drop(ledger);

            let records_bytes = copier.copied.len() - BATCH_HEADER_BYTES;
            self.write_batch(&mut copier.copied, records_bytes, copier.records)?;
        }

        match gathered {
            Gathered::Part => {}
            Gathered::Group(group) => self.ledger().abandon_group(oldest.sequence, group),
            Gathered::All => self.ledger().abandon(oldest.sequence),
            Gathered::Salvaged(found) => self.ledger().abandon_readable(oldest.sequence, &found),
        }
        self.copier = copier;
        Ok(())
    }

    /// Retires the segments below the durable floor, and ensures that the next segment is prepared.
    pub(super) fn reclaim(&mut self) -> Result<(), SyncError> {
        assert_eq!(self.proven + 1, self.number, "the floor is computed from durable records only");
        let io = |doing| move |error| SyncError::Io { doing, error };

        // The floor normally reaches the disk in the header of the next batch, at no extra cost.
        let needed = self.ledger().oldest_segment();
        let needed = needed.unwrap_or(self.current.sequence);
        self.floor = self.floor.max(needed.min(self.current.sequence));

        self.spare_the_disk().map_err(io("check the free space for the log"))?;
        let is_frugal = self.spared < self.options.max_spare_segments.max(1);
        let is_urgent = self.supply.is_short() || is_frugal || self.damaged_segment().is_some();
        let fits_empty_batch = self.offset + FLOOR_BYTES <= self.current.size_bytes;
        if is_urgent && self.floor > self.synced_floor && fits_empty_batch {
            // Another batch may not come, so record the new floor now.
            self.write_batch(&mut [0; BATCH_HEADER_BYTES], 0, 0)?;
            self.make_durable()?;
        }

        // Recovery requires every segment from the floor on disk onwards. A segment that was
        // retired before the new floor is durable would be reported as missing after a crash.
        while let Some(oldest) = self.older.front()
            && oldest.sequence < self.synced_floor
        {
            // A damaged file may lie on bad sectors, so it is not reused.
            let retired = match &self.copier.scrub {
                Some(scrub) if scrub.retire(oldest.sequence) => {
                    self.supply.remove(oldest.sequence, oldest.size_bytes)
                }
                _ => self.supply.retire(oldest.sequence, oldest.size_bytes),
            };
            retired.map_err(io("retire a segment"))?;
            self.copier.close(oldest.sequence);
            self.older.pop_front();
        }

        // Retiring comes first, so that the next segment can reuse one of those files.
        self.supply.replenish().map_err(io("make the next segment"))
    }

    /// Limits the spare segments so that `reserve_bytes` of the disk stay free.
    fn spare_the_disk(&mut self) -> io::Result<()> {
        // If the free space is unknown, the previous limit stays. That is no reason to fail a sync.
        let Ok(free) = self.disk.free_bytes() else { return Ok(()) };

        // The existing spares count as free space. Otherwise removing one would raise the limit
        // again.
        let taken = self.used_bytes() + self.supply.ready_bytes();
        let kept = self.supply.allocated_bytes().saturating_sub(taken);
        let mut room = free.saturating_add(kept).saturating_sub(self.options.reserve_bytes);
        if self.trims_spares {
            // Segments below the floor are about to become spares.
            let needed = self.older.iter().filter(|older| older.sequence >= self.floor);
            let needed_bytes = needed.map(|older| older.size_bytes).sum();
            let unused_bytes = self.options.copy_above_bytes.saturating_sub(needed_bytes);
            room = room.min(unused_bytes.max(self.options.segment_bytes));
        }
        let spared = usize::try_from(room / self.options.segment_bytes).unwrap_or(usize::MAX);
        let before = std::mem::replace(&mut self.spared, spared);

        // Keep one spare, which may be needed before there is room for a new file.
        let keeps = |spared: usize| spared.max(1).min(self.options.max_spare_segments);
        if keeps(spared) == keeps(before) {
            return Ok(());
        }
        self.supply.keep_spares(keeps(spared))
    }
}
