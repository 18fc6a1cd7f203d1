//! A folder of backups that share their unchanged parts.
//!
//! | file | contents |
//! |---|---|
//! | `TIME.list` | one backup: a [`Summary`], and the [`Extent`]s that add up to its bytes |
//! | `packs/ID.pack` | parts of backups, and an index of them: see [`pack`] |
//! | `lock` | held by the only writer |
//!
//! No file is ever changed. A list is written after its packs are durable, and deleted before them,
//! so a crash leaves at most packs that no list needs.

mod pack;
#[cfg(test)]
mod tests;
mod writer;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::saved::Saved;
use pack::Packs;
pub(crate) use writer::Writer;

/// The first bytes of a list, with the number of its format.
pub(crate) const MAGIC: &[u8; 8] = b"synodls1";
const EXTENSION: &str = "list";

/// The facts that decide when a backup is due, and which ones are kept. Part of the stored format.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Summary {
    pub(crate) cluster: String,
    /// The incarnations in the manifest, and in earlier backups of the same founding.
    incarnations: BTreeSet<String>,
    pub(crate) taken_ms: u64,
    /// The last log index of each service whose replicated state the backup has.
    indexes: BTreeMap<String, u64>,
    /// The services whose external data the backup has.
    copied: Vec<String>,
    /// The number of items that could not be read.
    pub(crate) missing: u64,
}

impl Summary {
    pub(crate) fn of(saved: &Saved) -> Self {
        let services = saved.manifest.services.iter();
        Self {
            cluster: saved.manifest.cluster.clone(),
            incarnations: saved.manifest.incarnations.clone(),
            taken_ms: saved.manifest.taken_ms,
            indexes: services.map(|held| (held.name.clone(), held.index)).collect(),
            copied: saved.manifest.copied.clone(),
            missing: saved.missing.len() as u64,
        }
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.missing == 0
    }

    /// Whether both backups are of one cluster, and it has not started empty between them.
    pub(crate) fn is_same_founding(&self, other: &Self) -> bool {
        self.cluster == other.cluster && self.has_any(&other.incarnations)
    }

    /// Whether the backup is of the founding that has one of these ids: its own, or the incarnation
    /// of a member.
    pub(crate) fn has_any(&self, ids: &BTreeSet<String>) -> bool {
        !self.incarnations.is_disjoint(ids)
    }

    /// Whether this backup is of the same founding as `other`, and leaves out no service that it has.
    fn covers(&self, other: &Self) -> bool {
        self.is_same_founding(other)
            && other.indexes.keys().all(|name| self.indexes.contains_key(name))
            && other.copied.iter().all(|name| self.copied.contains(name))
    }

    /// Whether `other` has a later state of some service, in the same founding.
    fn is_behind(&self, other: &Self) -> bool {
        self.is_same_founding(other)
            && self.indexes.iter().any(|(name, index)| other.indexes.get(name) > Some(index))
    }
}

/// A run of bytes in a pack. Part of the stored format.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Extent {
    pack: u64,
    offset: u32,
    length: u32,
}

#[derive(Serialize, Deserialize)]
struct List {
    summary: Summary,
    extents: Vec<Extent>,
}

impl List {
    fn encode(&self) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        synod_codec::encode(self, &mut bytes);
        let checksum = synod_codec::hash(&bytes);
        bytes.extend(checksum.to_le_bytes());
        bytes
    }

    fn read(path: &Path) -> io::Result<Self> {
        let bytes = fs::read(path)?;
        let list = bytes
            .split_last_chunk()
            .filter(|(body, checksum)| synod_codec::hash(body) == u64::from_le_bytes(**checksum))
            .and_then(|(body, _)| synod_codec::decode(body.strip_prefix(MAGIC)?).ok());
        list.ok_or_else(|| io::Error::other("the list is damaged, or a newer version wrote it"))
    }
}

pub(crate) struct Backup {
    pub(crate) path: PathBuf,
    pub(crate) summary: Summary,
    /// The number of bytes that the backup needs of each pack.
    needs: BTreeMap<u64, u64>,
}

impl Backup {
    /// Greater for a backup that was written later, even under a wrong clock. Pack ids only grow, and
    /// each backup stores at least its manifest in a new pack.
    pub(crate) fn rank(&self) -> (Option<u64>, u64) {
        (self.needs.keys().next_back().copied(), self.summary.taken_ms)
    }
}

/// The lists in a folder.
#[derive(Default)]
pub(crate) struct Contents {
    /// The newest first.
    pub(crate) backups: Vec<Backup>,
    /// A message for each list that cannot be read.
    pub(crate) damage: Vec<String>,
}

impl Contents {
    pub(crate) fn read(dir: &Path) -> io::Result<Self> {
        let mut contents = Self::default();
        for entry in fs::read_dir(dir)? {
            let path = entry?.path();
            if path.extension().is_none_or(|extension| extension != EXTENSION) {
                continue;
            }
            match List::read(&path) {
                Ok(List { summary, extents }) => {
                    let mut needs = BTreeMap::<u64, u64>::new();
                    for Extent { pack, length, .. } in extents {
                        *needs.entry(pack).or_default() += u64::from(length);
                    }
                    contents.backups.push(Backup { path, summary, needs });
                }
                // Readers take no lock, so the writer may have deleted the list just now.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => contents.damage.push(format!(
                    "{}: {error}; no space is freed while that file is there",
                    path.display()
                )),
            }
        }
        contents.backups.sort_by_key(|backup| Reverse(backup.rank()));
        Ok(contents)
    }

    /// The backups of each founding. Foundings and backups are sorted with the newest first.
    pub(crate) fn by_founding(&self) -> Vec<Vec<&Backup>> {
        let mut foundings = Vec::<Vec<&Backup>>::new();
        for backup in &self.backups {
            let is_related = |newer: &&Backup| newer.summary.is_same_founding(&backup.summary);
            match foundings.iter_mut().find(|backups| backups.iter().any(is_related)) {
                Some(backups) => backups.push(backup),
                None => foundings.push(vec![backup]),
            }
        }
        foundings
    }

    /// Moves the backups that lack a pack to `damage`. Call it after the lists were read, since a
    /// list is written after its packs.
    pub(crate) fn require_packs(&mut self, dir: &Path) -> io::Result<()> {
        let packs = match Packs::of(dir).ids() {
            Err(error) if error.kind() == ErrorKind::NotFound => BTreeSet::new(),
            ids => BTreeSet::from_iter(ids?),
        };
        let lacks_pack = |backup: &mut Backup| backup.needs.keys().any(|id| !packs.contains(id));
        for Backup { path, .. } in self.backups.extract_if(.., lacks_pack) {
            // The writer may have deleted the list and its packs just now.
            if path.exists() {
                self.damage.push(format!("{}: a pack of this backup is missing", path.display()));
            }
        }
        Ok(())
    }
}

/// A message for each list in the folder that cannot be read.
pub(crate) fn damage(dir: &Path) -> Vec<String> {
    Contents::read(dir).map_or_else(|error| vec![error.to_string()], |contents| contents.damage)
}

/// The bytes of one backup. The checksums in them detect a damaged pack.
pub(crate) struct Reader {
    packs: Packs,
    unread: VecDeque<Extent>,
}

impl Reader {
    pub(crate) fn open(list: &Path) -> io::Result<Self> {
        let packs = Packs::of(list.parent().unwrap_or(Path::new(".")));
        Ok(Self { packs, unread: List::read(list)?.extents.into() })
    }
}

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(next) = self.unread.front_mut() else { return Ok(0) };
        let count = buffer.len().min(next.length as usize);
        self.packs.read(next.pack, next.offset, &mut buffer[..count])?;
        next.offset = next.offset.saturating_add(count as u32);
        next.length -= count as u32;
        if next.length == 0 {
            self.unread.pop_front();
        }
        Ok(count)
    }
}
