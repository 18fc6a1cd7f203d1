//! The checker of reads. Files consist of cells, and each write puts a new, higher value into one.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use synod_chunks::Handle;
use synod_consensus::StateMachine;
use synod_engine::{Violation, Without};
use synod_namespace::{Answer, InodeId, Namespace, Query};

use crate::disk::CHUNK_BYTES;
use crate::world::World;

/// Size of a cell. Neither blocks nor chunks are a multiple of it.
pub(crate) const CELL_BYTES: u32 = 5;
pub(crate) const CELLS: u32 = CHUNK_BYTES / CELL_BYTES;

/// By offset, the highest value that has been acknowledged or read there.
type Floor = BTreeMap<u32, u32>;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Kind {
    Table,
    Log,
    /// Writes from `ceiling` on began after it was taken.
    Snapshot {
        ceiling: u32,
    },
}

#[derive(Clone, Default)]
pub(crate) struct Judge {
    pub(crate) violation: Option<Violation>,
    pub(crate) busy_clients: u32,
    files: BTreeMap<InodeId, (Kind, Floor)>,
    /// The offset at which each value was seen.
    offsets: BTreeMap<u32, u32>,
    /// Cells of snapshots and of the log, which never change once they have been seen.
    fixed: BTreeMap<(InodeId, u32), u32>,
}

/// A value and its parity. That of 0 is all zeros, like a hole.
pub(crate) fn cell(value: u32) -> Bytes {
    let [a, b, c, d] = value.to_le_bytes();
    vec![a, b, c, d, a ^ b ^ c ^ d].into()
}

impl Judge {
    pub(crate) fn add(&mut self, file: InodeId, kind: Kind, floor: Floor) {
        self.files.insert(file, (kind, floor));
    }

    pub(crate) fn files(&self) -> impl Iterator<Item = InodeId> {
        self.files.keys().copied()
    }

    pub(crate) fn floor(&self, file: InodeId) -> Floor {
        self.files[&file].1.clone()
    }

    pub(crate) fn acknowledged(&mut self, file: InodeId, offset: u32, value: u32) {
        let (kind, floor) = self.files.get_mut(&file).unwrap();
        floor.entry(offset).and_modify(|highest| *highest = value.max(*highest)).or_insert(value);
        let mut stays = || *self.fixed.entry((file, offset)).or_insert(value) == value;
        let (holds, invariant) = match *kind {
            Kind::Snapshot { ceiling } => (value < ceiling && stays(), "Snapshots Never Change"),
            kind => (kind == Kind::Table || value == 0 || stays(), "Records Are Never Overwritten"),
        };
        self.require(holds, invariant, (file, offset, value));
        let is_once = value == 0 || *self.offsets.entry(value).or_insert(offset) == offset;
        self.require(is_once, "A Write Takes Effect Once", (file, offset, value));
    }

    /// A read of a whole chunk has ended, which began when the file had this `floor`.
    pub(crate) fn read(&mut self, file: InodeId, index: u32, bytes: &[u8], floor: &Floor) {
        let offsets = (index * CHUNK_BYTES..).step_by(CELL_BYTES as usize);
        for (offset, bytes) in offsets.zip(bytes.chunks_exact(CELL_BYTES as usize)) {
            let value = u32::from_le_bytes(*bytes.first_chunk().unwrap());
            self.require(cell(value) == bytes, "No Damaged Byte Is Served", (file, offset, value));
            let is_current = floor.get(&offset).is_none_or(|least| value >= *least);
            self.require(is_current, "Reads See What Was Acknowledged", (file, offset, value));
            self.acknowledged(file, offset, value);
        }
    }

    fn require(
        &mut self,
        holds: bool,
        invariant: &'static str,
        (file, offset, value): (InodeId, u32, u32),
    ) {
        if !holds {
            self.violation.get_or_insert(Violation {
                invariant,
                detail: format!("{value} at {offset} of {file:?}"),
            });
        }
    }
}

impl World {
    /// In the end all writes are done, each chunk has three equal and right copies, and no garbage is left.
    pub(crate) fn at_rest(&self, master: &Namespace<Without>) -> Result<(), String> {
        let (mut contents, mut lacking) = (BTreeMap::new(), None);
        for file in self.judge.files() {
            let Ok(Answer::Chunks((_, chunks))) = master.read(&Query::Chunks(file, 0)) else {
                return Err(format!("{file:?}"));
            };
            for (index, chunk) in chunks {
                let copies: Vec<_> =
                    chunk.holders.iter().flat_map(|id| self.on_disk(*id, &chunk)).collect();
                let first = copies.first().ok_or_else(|| format!("{chunk:?} is lost"))?;
                if copies != [first; 3] {
                    lacking = Some(chunk.handle);
                }
                contents.insert((file, index), first.clone());
            }
        }
        if lacking.is_some() || self.judge.busy_clients > 0 {
            return Err(format!(
                "{} clients wait; {lacking:?} lacks copies",
                self.judge.busy_clients
            ));
        }
        for (id, server) in &self.servers {
            let Ok(Answer::Holdings(holdings)) =
                master.read(&Query::Holdings(*id, Handle::default()))
            else {
                unreachable!()
            };
            if self.roster.draining.contains(id) && !holdings.held.is_empty() {
                return Err(format!("{id} is not drained"));
            }
            if server.files.keys().any(|handle| holdings.disowns(*handle)) {
                return Err(format!("{id} keeps garbage"));
            }
        }
        let mut judge = self.judge.clone();
        for (file, (_, floor)) in &self.judge.files {
            let stored = contents.keys().filter(|it| it.0 == *file).map(|it| it.1);
            for index in floor
                .keys()
                .map(|offset| offset / CHUNK_BYTES)
                .chain(stored)
                .collect::<BTreeSet<_>>()
            {
                let bytes =
                    contents.get(&(*file, index)).map_or(&[0; CHUNK_BYTES as usize][..], |it| it);
                judge.read(*file, index, bytes, floor);
            }
        }
        judge.violation.map_or(Ok(()), |violation| Err(format!("{violation:?}")))
    }
}
