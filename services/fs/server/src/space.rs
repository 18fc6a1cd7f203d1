//! The free space of a chunk directory, and the writes that are about to use it.

use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use synod_fs_client::wire::{DiskSpace, fault};
use synod_fs_namespace::chunks::Fault;
use synod_runtime::DiskReserve;

/// The size of a chunk file beside its contents.
pub(crate) const HEADER_BYTES: u64 = 12 << 10;
/// A server with less room is full. The master refuses commands once the disk lacks room for their part
/// of a snapshot, and the trash must be emptied then, although no chunk was refused.
const MIN_ROOM_BYTES: u64 = 256 << 10;

/// The space that a write may use.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Allowance {
    /// The service's room.
    Room,
    /// Any free space: see `pressure`.
    Overdraft,
}

pub(crate) struct Space {
    dir: PathBuf,
    pub(crate) reserve: DiskReserve,
    /// The sum of all [`Booking`]s.
    booked_bytes: AtomicU64,
    /// The size of the last refused write. The server reports itself as full until that would fit,
    /// so that the master sends the chunk elsewhere.
    refused_bytes: AtomicU64,
}

/// Space for a write in progress, which the file system does not count as used yet.
pub(crate) struct Booking<'a> {
    space: &'a Space,
    bytes: u64,
}

impl Space {
    pub(crate) fn new(dir: &Path, reserve: DiskReserve) -> Self {
        let (booked_bytes, refused_bytes) = Default::default();
        Self { dir: dir.to_owned(), reserve, booked_bytes, refused_bytes }
    }

    pub(crate) fn book(&self, bytes: u64) -> Result<Booking<'_>, Fault> {
        let booked_bytes = self.booked_bytes.fetch_add(bytes, Relaxed) + bytes;
        let booking = Booking { space: self, bytes };
        if bytes > 0 && self.reserve.available(&self.dir).map_err(fault)? < booked_bytes {
            self.refused_bytes.fetch_max(bytes, Relaxed);
            return Err(Fault::Full);
        }
        Ok(booking)
    }

    pub(crate) fn measure(&self) -> Result<DiskSpace, Fault> {
        let system = rustix::fs::statvfs(&self.dir).map_err(|error| fault(error.into()))?;
        let available_bytes = self.reserve.available(&self.dir).map_err(fault)?;
        Ok(DiskSpace {
            size_bytes: system.f_blocks.saturating_mul(system.f_frsize),
            available_bytes,
        })
    }

    pub(crate) fn is_full(&self) -> bool {
        let needed_bytes = self.refused_bytes.load(Relaxed).max(MIN_ROOM_BYTES);
        let is_full = self.reserve.available(&self.dir).is_ok_and(|bytes| bytes < needed_bytes);
        if !is_full {
            self.refused_bytes.store(0, Relaxed);
        }
        is_full
    }
}

impl Drop for Booking<'_> {
    fn drop(&mut self) {
        self.space.booked_bytes.fetch_sub(self.bytes, Relaxed);
    }
}
