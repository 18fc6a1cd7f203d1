//! The files that hold the parts of backups.
//!
//! ```text
//!  part │ part │ … │ index: the hash and the offset of each part │ offset of the index: u32
//! ```
//!
//! Only writers read the index, and only as a hint. It therefore needs no checksum.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use synod_io::file::{PRIVATE_MODE, Replacement};

/// Bounds the memory for a damaged index. A real one is smaller than its pack.
const MAX_INDEX_BYTES: u64 = 64 << 20;

/// The hash and the offset of each part in a pack.
pub(super) type Index = Vec<(u64, u32)>;

pub(super) struct Packs {
    pub(super) dir: PathBuf,
    /// The pack that was read last.
    open: Option<(u64, File)>,
}

impl Packs {
    pub(super) fn of(folder: &Path) -> Self {
        Self { dir: folder.join("packs"), open: None }
    }

    pub(super) fn path(&self, id: u64) -> PathBuf {
        self.dir.join(format!("{id:016x}.pack"))
    }

    /// The ids of all packs, in no order.
    pub(super) fn ids(&self) -> io::Result<Vec<u64>> {
        let mut ids = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            let path = entry?.path();
            let id = path.file_stem().and_then(|stem| u64::from_str_radix(stem.to_str()?, 16).ok());
            ids.extend(id.filter(|id| self.path(*id) == path));
        }
        Ok(ids)
    }

    /// Writes a pack durably.
    pub(super) fn write(&self, id: u64, parts: &[u8], index: &Index) -> io::Result<()> {
        let mut tail = synod_codec::to_vec(index);
        tail.extend((parts.len() as u32).to_le_bytes());
        write_file(&self.path(id), &[parts, &tail])
    }

    /// The size of a pack's parts in bytes, and its index. Returns `None` if the pack is damaged.
    pub(super) fn index(&mut self, id: u64) -> Option<(u32, Index)> {
        let end = self.path(id).metadata().ok()?.len().checked_sub(4)?;
        let mut start = [0; 4];
        self.read(id, end.try_into().ok()?, &mut start).ok()?;
        let start = u32::from_le_bytes(start);

        let length = end.checked_sub(start.into()).filter(|length| *length <= MAX_INDEX_BYTES)?;
        let mut index = vec![0; length as usize];
        self.read(id, start, &mut index).ok()?;
        Some((start, synod_codec::decode(&index).ok()?))
    }

    /// Fills `buffer` from a pack. The error names the file.
    pub(super) fn read(&mut self, id: u64, offset: u32, buffer: &mut [u8]) -> io::Result<()> {
        let cached = self.open.take().filter(|(open, _)| *open == id);
        let file = cached.map_or_else(|| File::open(self.path(id)), |(_, file)| Ok(file));
        let read = file
            .and_then(|file| self.open.insert((id, file)).1.read_exact_at(buffer, offset.into()));
        read.map_err(|error| io::Error::other(format!("{}: {error}", self.path(id).display())))
    }
}

/// Creates a private file atomically and durably.
pub(super) fn write_file(path: &Path, contents: &[&[u8]]) -> io::Result<()> {
    // With one temporary name, the next write removes the file that a killed writer has left.
    let mut file = Replacement::create(&path.with_file_name(".synod"), PRIVATE_MODE)?;
    contents.iter().try_for_each(|bytes| file.write_all(bytes))?;
    file.set_target(path);
    file.commit().map(drop)
}
