//! Segment files, and the pool that creates and reuses them.
//!
//! `0000000000000007.wal` is the segment with sequence number 7. A file gets that name only once it
//! has its full length, every block written and a durable header. An unneeded segment stays
//! unchanged until its file is reused, which rewrites the header first and then renames it.
//! [`crate::supply`] prepares segments ahead of need.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::disk::{Disk, DiskFile};
use crate::format::{PAGE_BYTES, SEGMENT_HEADER_BYTES, SegmentHeader};
use crate::options::Options;
use crate::pace::{Activity, Step};

/// The file name of a segment that is being created.
pub(crate) const UNFINISHED: &str = "unfinished.tmp";

/// New segments are written and synced in pieces of this size, so that other syncs get through.
const FILL_BYTES: u64 = 1 << 20;

/// The size of one write to a new segment while the log is in use.
const SMALL_FILL_BYTES: u64 = 128 << 10;

pub(crate) fn name(sequence: u64) -> String {
    format!("{sequence:016x}.wal")
}

pub(crate) fn sequence(file: &str) -> Option<u64> {
    let digits = file.strip_suffix(".wal")?;
    let sequence = u64::from_str_radix(digits, 16).ok()?;

    // Parsing also accepts upper case and other lengths, but segments are opened by `name`.
    (name(sequence) == file).then_some(sequence)
}

/// Whether the error means that the disk or the quota is full.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// A segment that is ready to be written.
pub(crate) struct Segment {
    pub(crate) sequence: u64,
    pub(crate) size_bytes: u64,
    pub(crate) file: Box<dyn DiskFile>,
}

impl Segment {
    /// Makes this the segment that takes new batches. All earlier writes to it must be synced.
    pub(crate) fn into_current(self) -> Self {
        Self { file: self.file.for_appending().unwrap_or(self.file), ..self }
    }
}

/// Creates segments from spare files or new ones.
pub(crate) struct Pool {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) log: u64,
    pub(crate) options: Options,
    /// Unneeded segments kept for reuse. All have the configured length.
    pub(crate) spares: VecDeque<u64>,
    pub(crate) shared: Arc<Shared>,
}

/// The state that the pool shares with other threads.
#[derive(Default)]
pub(crate) struct Shared {
    /// Bytes of all files of the log.
    pub(crate) allocated_bytes: AtomicU64,
    /// Whether the log is trimmed at so few bytes that new segments must be short.
    pub(crate) is_small: AtomicBool,
    /// Set when the log is closed, to abort the creation of a segment.
    pub(crate) closed: AtomicBool,
    pub(crate) activity: Activity,
}

impl Pool {
    /// Creates the segment with this sequence number.
    ///
    /// A failure, including a full disk, leaves existing data intact.
    pub(crate) fn prepare(&mut self, sequence: u64) -> io::Result<Segment> {
        // A spare needs no clearing: its old batches carry another sequence number, and are
        // ignored.
        let (file, from, size_bytes) = match self.spares.front().map(|spare| name(*spare)) {
            Some(spare) => (self.disk.open(&spare)?, spare, self.options.segment_bytes),
            None => {
                let mut size_bytes = self.options.new_segment_bytes(sequence);
                // On a nearly full disk, a short segment still takes the records that free space.
                let short_bytes = self.options.new_segment_bytes(1);
                let is_small = self.shared.is_small.load(Ordering::Relaxed);
                if short_bytes < size_bytes && (is_small || self.disk.free_bytes()? < size_bytes) {
                    size_bytes = short_bytes;
                }
                (self.allocate(size_bytes)?, UNFINISHED.to_owned(), size_bytes)
            }
        };

        let header = SegmentHeader { log: self.log, sequence, size_bytes };
        let mut bytes = vec![0; SEGMENT_HEADER_BYTES as usize];
        let encoded = header.encode();
        bytes[..encoded.len()].copy_from_slice(&encoded);

        // The header is durable before the rename, because recovery refuses a needed segment whose
        // header contradicts its name. Under its old name, recovery does not read the file.
        file.write_at(&bytes, 0)?;
        file.sync()?;
        self.disk.rename(&from, &name(sequence))?;
        self.spares.pop_front();

        // Records in the file would not survive a crash unless its new name does.
        self.disk.sync()?;
        Ok(Segment { sequence, size_bytes, file })
    }

    /// A file with every block written: a sync of such blocks changes no metadata.
    fn allocate(&self, size_bytes: u64) -> io::Result<Box<dyn DiskFile>> {
        let allocated = self.shared.allocated_bytes.load(Ordering::Relaxed);
        if allocated + size_bytes > self.options.max_log_bytes {
            return Err(io::Error::new(
                io::ErrorKind::StorageFull,
                format!("the log may take {} bytes", self.options.max_log_bytes),
            ));
        }

        // An attempt that must fail would briefly take the last free bytes from other writers.
        if self.disk.free_bytes()? < size_bytes {
            return Err(io::Error::new(
                io::ErrorKind::StorageFull,
                format!("fewer than {size_bytes} bytes are free"),
            ));
        }

        let file = self.disk.create(UNFINISHED)?;
        if let Err(error) = self.fill(&*file, size_bytes) {
            // The partial file is closed and removed, so that its blocks are free again.
            drop(file);
            self.disk.remove(UNFINISHED)?;
            return Err(error);
        }
        self.shared.allocated_bytes.fetch_add(size_bytes, Ordering::Relaxed);
        Ok(file)
    }

    fn fill(&self, file: &dyn DiskFile, size_bytes: u64) -> io::Result<()> {
        file.allocate(size_bytes)?;

        // Direct I/O needs a buffer at an aligned address.
        let length = FILL_BYTES.min(size_bytes) as usize;
        let buffer = vec![0; length + PAGE_BYTES as usize];
        let aligned = buffer.as_ptr().align_offset(PAGE_BYTES as usize);
        let zeros = &buffer[aligned..aligned + length];

        let mut pacer = self.shared.activity.pacer();
        let mut step_bytes = FILL_BYTES;
        let mut offset = 0;
        while offset < size_bytes {
            if self.shared.closed.load(Ordering::Relaxed) {
                return Err(io::Error::new(io::ErrorKind::Interrupted, "the log was closed"));
            }
            let sync_at = (offset + 1).next_multiple_of(FILL_BYTES).min(size_bytes);
            let length = (sync_at - offset).min(step_bytes);
            file.fill_at(&zeros[..length as usize], offset)?;
            offset += length;
            if offset == sync_at {
                file.sync()?;
            }

            step_bytes = match pacer.end_step(offset) {
                Step::Small => SMALL_FILL_BYTES,
                Step::Large => FILL_BYTES,
            };
        }
        Ok(())
    }

    /// Sets the maximum number of spare segments and removes the excess.
    pub(crate) fn keep_spares(&mut self, most: usize) -> io::Result<()> {
        self.options.max_spare_segments = most;
        while self.spares.len() > most
            && let Some(sequence) = self.spares.pop_front()
        {
            self.remove(sequence, self.options.segment_bytes)?;
        }
        Ok(())
    }

    /// Takes back a segment that is no longer needed.
    pub(crate) fn retire(&mut self, sequence: u64, size_bytes: u64) -> io::Result<()> {
        // A segment of another size is not reused, because `prepare` does not resize.
        let is_too_long = self.shared.is_small.load(Ordering::Relaxed)
            && size_bytes > self.options.new_segment_bytes(1);
        let wanted = size_bytes == self.options.segment_bytes
            && !is_too_long
            && self.spares.len() < self.options.max_spare_segments;
        if wanted {
            self.spares.push_back(sequence);
            return Ok(());
        }
        self.remove(sequence, size_bytes)
    }

    pub(crate) fn remove(&self, sequence: u64, size_bytes: u64) -> io::Result<()> {
        match self.disk.remove(&name(sequence)) {
            // Some file systems need free space to remove a file. The next start removes it.
            Err(error) if is_full(&error) => return Ok(()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            removed => removed?,
        }
        self.shared.allocated_bytes.fetch_sub(size_bytes, Ordering::Relaxed);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_segments_are_read_as_such() {
        assert_eq!(sequence(&name(0x1f)), Some(0x1f));
        for other in ["1f.wal", "000000000000001F.wal", "unfinished.tmp", "00000000000000001f.wal"]
        {
            assert_eq!(sequence(other), None, "{other}");
        }
    }
}
