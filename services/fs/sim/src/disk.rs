//! A directory of chunk files with tiny blocks. A crash tears unsynced bytes and names.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::{DerefMut, Range};
use std::rc::Rc;

use bytes::Bytes;
use synod_engine::Without;
use synod_fs_core::Sizes;
use synod_fs_core::server::Inventory;
use synod_fs_core::server::replicas::{Directory, Mode};
use synod_fs_namespace::chunks::{Chunk, Fault, Handle, Medium, Replica, Stamp};
use synod_sim::Rng;

use crate::checker::CELL_BYTES;
use crate::server::ChunkServer;

pub(crate) const CHUNK_BYTES: u32 = 64;

/// Reads are split between cells only, since two parts of a read may see different states.
pub(crate) const SIZES: Sizes =
    Sizes { block_bytes: 4 * CELL_BYTES, inline_bytes: CELL_BYTES, transfer_bytes: 8 * CELL_BYTES };

/// The size of a replica's two headers, after which the chunk's bytes and their shadows follow.
const HEADERS_BYTES: usize = 2 * 12 * ChunkFile::BLOCKS;

type Files = BTreeMap<Handle, Rc<RefCell<Contents>>>;

#[derive(Default)]
pub(crate) struct Disk {
    files: Files,
    /// The directory as of its last sync.
    durable_files: Files,
    journal: Rc<RefCell<Contents>>,
    /// Whether the server is about to crash. No sync finishes any more.
    pub(crate) loses_power: bool,
}

#[derive(Clone, Default)]
struct Contents {
    cached: Vec<u8>,
    durable: Vec<u8>,
}

pub(crate) struct ChunkFile {
    contents: Rc<RefCell<Contents>>,
    loses_power: bool,
}

fn power_failure() -> Fault {
    Fault::Io("the power has failed".into())
}

impl Disk {
    pub(crate) fn handles(&self) -> impl Iterator<Item = Handle> {
        self.files.keys().copied()
    }

    /// Reads a whole chunk without marking damage.
    pub(crate) fn inspect(&self, chunk: &Chunk, rules: Without) -> Result<Bytes, Fault> {
        Replica::with_rules(self.open(chunk.handle)?, rules)?.read(chunk.stamp, 0..CHUNK_BYTES)
    }

    /// The stamps of the two states of a chunk, the older first. `None` without a copy of it.
    pub(crate) fn stamps(&self, handle: Handle) -> Option<[Stamp; 2]> {
        Some(Replica::open(self.open(handle).ok()?).ok()?.stamps())
    }

    /// Changes the first byte of each chunk, in both of its states.
    pub(crate) fn damage(&self) {
        for file in self.files.values() {
            let Contents { cached, durable } = &mut *file.borrow_mut();
            for bytes in [cached, durable] {
                let places = bytes.iter_mut().skip(HEADERS_BYTES).step_by(CHUNK_BYTES as usize);
                places.for_each(|byte| *byte = byte.wrapping_add(1));
            }
        }
    }

    /// An independent copy, as a backup tool would make it.
    pub(crate) fn copy(&self) -> Self {
        let copy = |(handle, file): (&Handle, &Rc<RefCell<Contents>>)| {
            (*handle, Rc::new(RefCell::clone(file)))
        };
        let files: Files = self.files.iter().map(copy).collect();
        let journal = Rc::new(RefCell::clone(&self.journal));
        Self { durable_files: files.clone(), files, journal, loses_power: false }
    }

    /// Loses the unsynced changes of names or keeps them. Of each file's unsynced bytes, none, some
    /// or all reach the disk.
    pub(crate) fn crash(&mut self, rng: &mut Rng) {
        if rng.chance(500_000) {
            self.files.clone_from(&self.durable_files);
        }
        (self.durable_files, self.loses_power) = (self.files.clone(), false);
        for file in self.files.values().chain([&self.journal]) {
            let Contents { cached, durable } = &mut *file.borrow_mut();
            if cached == durable {
                continue;
            }
            let lost_ppm = [0, 100_000, 1_000_000][rng.below(3) as usize];
            durable.resize(cached.len(), 0);
            for (durable, cached) in durable.iter_mut().zip(&*cached) {
                if durable != cached && !rng.chance(lost_ppm) {
                    *durable = *cached;
                }
            }
            cached.clone_from(durable);
        }
    }

    /// Flips one bit in each file: within this `range` of its chunk, or else anywhere.
    pub(crate) fn flip_bits(&self, range: Option<&Range<u32>>, rng: &mut Rng) {
        for file in self.files.values() {
            let Contents { cached, durable } = &mut *file.borrow_mut();
            let offset = match range {
                Some(range) => {
                    let shadow = rng.below(2) * u64::from(CHUNK_BYTES);
                    let within = rng.between(range.start.into(), (range.end - 1).into());
                    HEADERS_BYTES + (shadow + within) as usize
                }
                None => rng.below(durable.len().max(1) as u64) as usize,
            };
            if let Some(byte) = durable.get_mut(offset) {
                *byte ^= 1 << rng.below(8);
                cached[offset] = *byte;
            }
        }
    }

    pub(crate) fn journal(&self) -> ChunkFile {
        ChunkFile { contents: self.journal.clone(), loses_power: self.loses_power }
    }

    fn open(&self, handle: Handle) -> Result<ChunkFile, Fault> {
        let contents = self.files.get(&handle).ok_or(Fault::Stale)?.clone();
        Ok(ChunkFile { contents, loses_power: self.loses_power })
    }
}

impl Medium for ChunkFile {
    const BLOCK_BYTES: usize = 4;
    const BLOCKS: usize = CHUNK_BYTES as usize / Self::BLOCK_BYTES;

    fn read(&self, offset: usize, zeros: &mut [u8]) -> Result<(), Fault> {
        let contents = self.contents.borrow();
        let rest = contents.cached.get(offset..).unwrap_or_default();
        let length = rest.len().min(zeros.len());
        zeros[..length].copy_from_slice(&rest[..length]);
        Ok(())
    }

    fn write(&mut self, offset: usize, bytes: &[u8]) -> Result<(), Fault> {
        let cached = &mut self.contents.borrow_mut().cached;
        cached.resize(cached.len().max(offset + bytes.len()), 0);
        cached[offset..][..bytes.len()].copy_from_slice(bytes);
        Ok(())
    }

    fn sync(&mut self) -> Result<(), Fault> {
        if self.loses_power {
            return Err(power_failure());
        }
        let Contents { cached, durable } = &mut *self.contents.borrow_mut();
        durable.clone_from(cached);
        Ok(())
    }
}

impl ChunkServer {
    fn disk(&self) -> impl DerefMut<Target = Disk> {
        self.world.disk(self.id)
    }
}

impl Directory for ChunkServer {
    type File = ChunkFile;

    fn rules(&self) -> Without {
        self.world.rules
    }

    fn inventory(&self) -> impl DerefMut<Target = Inventory> {
        self.inventory.borrow_mut()
    }

    fn open(&self, handle: Handle, mode: Mode) -> Result<ChunkFile, Fault> {
        if mode == Mode::Create {
            self.disk().files.entry(handle).or_default();
        }
        self.disk().open(handle)
    }

    fn replace(
        &self,
        handle: Handle,
        fill: impl FnOnce(ChunkFile) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        let (contents, loses_power) = (Rc::<RefCell<Contents>>::default(), self.disk().loses_power);
        fill(ChunkFile { contents: contents.clone(), loses_power })?;
        self.disk().files.insert(handle, contents);
        Ok(())
    }

    fn remove(&self, handle: Handle) {
        self.world.log(format_args!("s{} deletes chunk {}", self.id.0, handle.0));
        let chunk = self.world.chunk_name(handle);
        self.narrate(format_args!("deleted its copy of {chunk}, which the master does not list"));
        self.world.cover(true, "garbage collected");
        self.disk().files.remove(&handle);
    }

    fn sync(&self) -> Result<(), Fault> {
        let disk = &mut *self.disk();
        if disk.loses_power {
            return Err(power_failure());
        }
        disk.durable_files.clone_from(&disk.files);
        Ok(())
    }

    fn journal(&self, handle: Handle, stamp: Stamp, contents: &Bytes) -> bool {
        self.world.wants_level_7 && self.append_to_journal(handle, stamp, contents)
    }

    fn settle(&self, handle: Handle) -> Result<(), Fault> {
        if self.journal.borrow().is_unsynced(handle) {
            self.sync_chunks(&[handle])?;
            self.journal.borrow_mut().synced(handle);
        }
        Ok(())
    }

    fn found_damage(&self, handle: Handle, fault: &Fault) {
        self.world.log(format_args!("s{} cannot serve chunk {}: {fault}", self.id.0, handle.0));
        let chunk = self.world.chunk_name(handle);
        self.narrate(format_args!("marked {chunk} for repair because {fault}"));
        self.world.cover(*fault == Fault::Stale, "stale replica refused");
        self.world.cover(*fault == Fault::Damaged, "damaged replica refused");
    }
}
