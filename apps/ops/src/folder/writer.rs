//! Adds a backup to a folder, and deletes those that are no longer kept.

use std::cmp::Reverse;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind};
use std::num::NonZeroUsize;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use synod_io::clock;
use synod_io::file::sync_dir;
use synod_runtime::DiskReserve;

use super::pack::{Index, Packs, write_file};
use super::{Contents, EXTENSION, Extent, List, Summary};

/// Size at which a pack is written. Each costs two syncs, and is freed only as a whole.
const PACK_BYTES: usize = 16 << 20;
/// A pack is reused while some backup needs at least one in this many of its bytes.
const MAX_SPARSENESS: u64 = 4;

/// A part that an earlier backup has stored. Among equal parts, the newest sorts first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Known {
    hash: u64,
    pack: Reverse<u64>,
    offset: u32,
}

/// The exclusive writer of a folder. Dropping it deletes the packs that no backup needs.
pub(crate) struct Writer {
    dir: PathBuf,
    keep: NonZeroUsize,
    /// The reserve of a node whose data is on the same disk.
    reserve: Option<DiskReserve>,
    packs: Packs,
    /// Sorted.
    known: Vec<Known>,
    extents: Vec<Extent>,
    /// The id, the parts and the index of the pack that is being filled.
    pack: u64,
    parts: Vec<u8>,
    index: Index,
    _lock: File,
}

impl Writer {
    /// Locks the folder, and creates it if its parent exists. Fails with [`ErrorKind::WouldBlock`]
    /// if it has a writer.
    pub(crate) fn open(
        dir: &Path,
        keep: NonZeroUsize,
        reserve: Option<DiskReserve>,
    ) -> io::Result<Self> {
        // A missing parent is not created, since it is probably a volume that is not mounted.
        let packs = Packs::of(dir);
        for level in [dir, packs.dir.as_path()] {
            match DirBuilder::new().mode(0o700).create(level) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                made => made.and_then(|()| sync_dir(&level.join("..")))?,
            }
        }
        let lock = File::options().append(true).create(true).open(dir.join("lock"))?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => {
                io::Error::new(ErrorKind::WouldBlock, "another backup is being written there")
            }
            TryLockError::Error(error) => error,
        })?;

        // Ids follow the clock, so that a mirror of the folder never sees one name for two packs.
        let highest = packs.ids()?.into_iter().max().unwrap_or(0);
        let mut writer = Self {
            dir: dir.to_owned(),
            keep,
            reserve,
            packs,
            known: Vec::new(),
            extents: Vec::new(),
            pack: clock::now_us().max(highest + 1),
            parts: Vec::new(),
            index: Index::new(),
            _lock: lock,
        };
        // The packs of a killed backup may fill the disk.
        writer.delete_unneeded_packs()?;
        writer.load_indexes()?;
        Ok(writer)
    }

    fn load_indexes(&mut self) -> io::Result<()> {
        let backups = Contents::read(&self.dir)?.backups;
        for id in self.packs.ids()? {
            let Some((size_bytes, index)) = self.packs.index(id) else { continue };

            // One unchanged part must not keep a whole pack for ever. The remaining parts of a
            // sparse pack are stored again, and the pack goes with the backups that need it.
            let needed_bytes = backups.iter().filter_map(|backup| backup.needs.get(&id)).max();
            if needed_bytes.is_some_and(|bytes| bytes * MAX_SPARSENESS >= u64::from(size_bytes)) {
                let pack = Reverse(id);
                self.known.extend(index.into_iter().map(|(hash, offset)| Known {
                    hash,
                    pack,
                    offset,
                }));
            }
        }
        self.known.sort_unstable();
        Ok(())
    }

    /// Appends a part to the backup, and stores it unless the folder has it.
    pub(crate) fn add(&mut self, part: &[u8]) -> io::Result<()> {
        if part.is_empty() {
            return Ok(());
        }
        let hash = synod_codec::hash(part);
        let extent = self.find(hash, part).unwrap_or_else(|| {
            let offset = self.parts.len() as u32;
            self.index.push((hash, offset));
            self.parts.extend_from_slice(part);
            Extent { pack: self.pack, offset, length: part.len() as u32 }
        });

        // A run of unchanged parts takes one extent, so the list grows only with the changes.
        match self.extents.last_mut() {
            Some(last)
                if last.pack == extent.pack && last.offset + last.length == extent.offset =>
            {
                last.length += extent.length;
            }
            _ => self.extents.push(extent),
        }
        if self.parts.len() >= PACK_BYTES { self.write_pack() } else { Ok(()) }
    }

    fn find(&mut self, hash: u64, part: &[u8]) -> Option<Extent> {
        let first = self.known.partition_point(|known| known.hash < hash);
        let known = self.known.get(first).filter(|known| known.hash == hash)?;
        let extent = Extent { pack: known.pack.0, offset: known.offset, length: part.len() as u32 };

        // The bytes are compared, so that neither a hash collision nor a pack that has decayed can
        // damage the new backup.
        let mut stored = vec![0; part.len()];
        self.packs.read(extent.pack, extent.offset, &mut stored).ok()?;
        (stored == part).then_some(extent)
    }

    fn write_pack(&mut self) -> io::Result<()> {
        if let Some(reserve) = &self.reserve {
            reserve.check(&self.dir, self.parts.len() as u64)?;
        }
        self.packs.write(self.pack, &self.parts, &self.index)?;
        self.pack += 1;
        self.parts.clear();
        self.index.clear();
        Ok(())
    }

    /// Discards the parts that were added.
    pub(crate) fn clear(&mut self) {
        self.extents.clear();
        self.parts.clear();
        self.index.clear();
    }

    /// Makes the backup durable, deletes the oldest ones, and returns the path of its list.
    pub(crate) fn commit(mut self, mut summary: Summary) -> io::Result<PathBuf> {
        // Directories that were rolled back keep their founding, so their backups would displace
        // those with the later writes.
        let earlier = Contents::read(&self.dir)?.backups;
        if let Some(ahead) = earlier.iter().find(|old| summary.is_behind(&old.summary)) {
            return Err(io::Error::other(format!(
                "the cluster has lost writes that {} has; restore that backup, or use another folder",
                ahead.path.display()
            )));
        }

        // Members are replaced one by one, so an old backup may be related only through later ones.
        for old in &earlier {
            if summary.is_same_founding(&old.summary) {
                summary.incarnations.extend(old.summary.incarnations.iter().cloned());
            }
        }

        self.write_pack()?;
        let taken = SystemTime::UNIX_EPOCH + Duration::from_millis(summary.taken_ms);
        // Some network file systems refuse a colon.
        let time = humantime::format_rfc3339_millis(taken).to_string().replace(':', "");
        let mark = if summary.is_complete() { "" } else { ".incomplete" };
        let path = self.dir.join(format!("{time}{mark}.{EXTENSION}"));
        if path.exists() {
            return Err(io::Error::other("the folder has a backup with the same time"));
        }
        let list = List { summary, extents: std::mem::take(&mut self.extents) };
        write_file(&path, &[&list.encode()])?;

        // The new backup counts as the newest, whatever the clocks say. Backups that it does not
        // cover may hold the last copy of some data, and are left to the operator.
        let mut kept = vec![&list.summary];
        for old in earlier.iter().filter(|old| list.summary.covers(&old.summary)) {
            let is_last_complete = old.summary.is_complete()
                && !kept.iter().any(|newer| newer.is_complete() && newer.covers(&old.summary));
            if kept.len() < self.keep.get() || is_last_complete {
                kept.push(&old.summary);
            } else {
                fs::remove_file(&old.path)?;
            }
        }
        Ok(path)
    }

    fn delete_unneeded_packs(&self) -> io::Result<()> {
        // A deleted list must not come back without its packs after a power loss.
        sync_dir(&self.dir)?;
        let Contents { backups, damage } = Contents::read(&self.dir)?;
        // A list that cannot be read now may need any pack.
        if !damage.is_empty() {
            return Ok(());
        }
        for id in self.packs.ids()? {
            if !backups.iter().any(|backup| backup.needs.contains_key(&id)) {
                fs::remove_file(self.packs.path(id))?;
            }
        }
        Ok(())
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        // The next writer repeats this step, and reports its failure.
        self.delete_unneeded_packs().ok();
    }
}
