//! The invariants. Files consist of cells, and each write puts a new, higher value into one.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use synod_consensus::StateMachine;
use synod_engine::Violation;
use synod_error::{ErrorMessage, bail};
use synod_fs_namespace::chunks::{Handle, Lease};
use synod_fs_namespace::{Answer, InodeId, Namespace, Query};

use crate::disk::CHUNK_BYTES;
use crate::master::Indirect;
use crate::world::World;

/// Size of a cell. Neither blocks nor chunks are a multiple of it.
pub(crate) const CELL_BYTES: u32 = 5;
pub(crate) const CELLS: u32 = CHUNK_BYTES / CELL_BYTES;

/// By offset, the highest value that has been acknowledged or read there.
pub(crate) type Floor = BTreeMap<u32, u32>;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Kind {
    Table,
    Log,
    /// Writes from `ceiling` on began after the snapshot was taken.
    Snapshot {
        ceiling: u32,
    },
}

#[derive(Clone, Default)]
pub(crate) struct Checker {
    pub(crate) violation: Option<Violation>,
    pub(crate) busy_users: u32,
    files: BTreeMap<InodeId, (Kind, Floor)>,
    /// The offset at which each value was seen.
    offsets: BTreeMap<u32, u32>,
    /// Cells of snapshots and of the log, which never change once they have been seen.
    fixed: BTreeMap<(InodeId, u32), u32>,
    /// Values whose write may take effect at any time, even after later writes.
    in_doubt: BTreeSet<u32>,
    /// Values whose write ended with an error that promises no effect.
    failed: BTreeSet<u32>,
}

/// A value and its parity. The cell of 0 is all zeros, like a hole.
pub(crate) fn cell(value: u32) -> Bytes {
    let [a, b, c, d] = value.to_le_bytes();
    vec![a, b, c, d, a ^ b ^ c ^ d].into()
}

/// The value of the first cell in `bytes`.
pub(crate) fn value_of(bytes: &[u8]) -> u32 {
    u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]])
}

impl Checker {
    pub(crate) fn add(&mut self, file: InodeId, kind: Kind, floor: Floor) {
        self.files.insert(file, (kind, floor));
    }

    pub(crate) fn files(&self) -> impl Iterator<Item = InodeId> {
        self.files.keys().copied()
    }

    pub(crate) fn floor(&self, file: InodeId) -> Floor {
        self.files[&file].1.clone()
    }

    pub(crate) fn leased(&mut self, lease: &Lease) {
        self.require(lease.chain.len() >= 2, "A Write Has Two Copies", || format!("{lease:?}"));
    }

    pub(crate) fn left_in_doubt(&mut self, value: u32) {
        self.in_doubt.insert(value);
    }

    pub(crate) fn failed(&mut self, file: InodeId, value: u32) {
        self.failed.insert(value);
        let is_unseen = !self.offsets.contains_key(&value);
        self.require(is_unseen, "A Failed Write Has No Effect", || format!("{value} in {file:?}"));
    }

    /// A write of `value` was acknowledged at `offset`, or a read has found it there.
    pub(crate) fn observed(&mut self, file: InodeId, offset: u32, value: u32) {
        let detail = || format!("{value} at {offset} of {file:?}");
        let (kind, floor) = self.files.get_mut(&file).expect("the file was added");
        floor.entry(offset).and_modify(|highest| *highest = value.max(*highest)).or_insert(value);
        let mut stays = || *self.fixed.entry((file, offset)).or_insert(value) == value;
        let (holds, invariant) = match *kind {
            Kind::Snapshot { ceiling } => (value < ceiling && stays(), "Snapshots Never Change"),
            kind => (kind == Kind::Table || value == 0 || stays(), "Records Are Never Overwritten"),
        };
        self.require(holds, invariant, detail);
        let is_once = value == 0 || *self.offsets.entry(value).or_insert(offset) == offset;
        self.require(is_once, "A Write Takes Effect Once", detail);
        self.require(!self.failed.contains(&value), "A Failed Write Has No Effect", detail);
    }

    /// A read of a whole chunk has ended, which began when the file had this `floor`.
    pub(crate) fn read(&mut self, file: InodeId, index: u32, bytes: &[u8], floor: &Floor) {
        let offsets = (index * CHUNK_BYTES..).step_by(CELL_BYTES as usize);
        for (offset, bytes) in offsets.zip(bytes.chunks_exact(CELL_BYTES as usize)) {
            let value = value_of(bytes);
            let detail = || format!("{value} at {offset} of {file:?}");
            self.require(cell(value) == bytes, "No Damaged Byte Is Served", detail);
            let is_current = floor.get(&offset).is_none_or(|least| value >= *least)
                || self.in_doubt.contains(&value);
            self.require(is_current, "Reads See What Was Acknowledged", detail);
            self.observed(file, offset, value);
        }
    }

    pub(crate) fn require(
        &mut self,
        holds: bool,
        invariant: &'static str,
        detail: impl Fn() -> String,
    ) {
        if !holds {
            self.violation.get_or_insert_with(|| Violation { invariant, detail: detail() });
        }
    }
}

impl World {
    /// Checks that all users are done, that each chunk has three equal and correct copies, and that
    /// no garbage is left.
    pub(crate) fn check_recovered(&self, master: &Namespace) -> Result<(), ErrorMessage> {
        let (recorded, disks) = (self.checker.borrow(), self.disks.borrow());
        let (mut contents, mut lacking) = (BTreeMap::new(), None);
        for file in recorded.files() {
            let Ok(Answer::Chunks((_, chunks))) = master.read(&Query::Chunks(file, 0)) else {
                bail!("{file:?} does not exist");
            };
            for (index, chunk) in chunks {
                let mut bytes = Vec::new();
                let reads =
                    match Indirect::find(master, chunk.handle, chunk.stamp, &(0..chunk.length)) {
                        Some(Indirect::Logged(logged)) => {
                            bytes.extend(logged);
                            Vec::new()
                        }
                        Some(Indirect::Composite(reads)) => reads,
                        None => vec![(chunk, 0..CHUNK_BYTES)],
                    };
                for (chunk, range) in reads {
                    let copies =
                        chunk.holders.iter().flat_map(|id| disks[id].inspect(&chunk, self.rules));
                    let copies: Vec<Bytes> = copies.collect();
                    let first = copies.first().ok_or_else(|| format!("{chunk:?} is lost"))?;
                    bytes.extend(&first[range.start as usize..range.end as usize]);
                    if copies != [first; 3] {
                        lacking = Some(chunk);
                    }
                }
                bytes.resize(CHUNK_BYTES as usize, 0);
                contents.insert((file, index), Bytes::from(bytes));
            }
        }
        if let Some(chunk) = lacking {
            bail!("{chunk:?} does not have three equal copies");
        }
        if recorded.busy_users > 0 {
            bail!("{} users are waiting", recorded.busy_users);
        }
        self.check_no_garbage(master)?;
        master.assert_invariants();
        let (mut checker, hole) = (recorded.clone(), Bytes::from(vec![0; CHUNK_BYTES as usize]));
        for (&file, (_, floor)) in &recorded.files {
            let stored = contents.keys().filter(|(of, _)| *of == file).map(|(_, index)| *index);
            let seen = floor.keys().map(|offset| offset / CHUNK_BYTES);
            for index in seen.chain(stored).collect::<BTreeSet<_>>() {
                checker.read(file, index, contents.get(&(file, index)).unwrap_or(&hole), floor);
            }
        }
        checker.violation.map_or(Ok(()), |violation| Err(ErrorMessage::new(violation)))
    }

    fn check_no_garbage(&self, master: &Namespace) -> Result<(), ErrorMessage> {
        for (id, disk) in self.disks.borrow().iter() {
            let answer = master.read(&Query::Holdings(*id, Handle::default()));
            let Ok(Answer::Holdings(holdings)) = answer else { unreachable!("{answer:?}") };
            if self.roster.borrow().draining.contains(id) && !holdings.held.is_empty() {
                bail!("s{} is not drained", id.0);
            }
            if let Some(handle) = disk.handles().find(|handle| holdings.disowns(*handle)) {
                bail!("s{} keeps chunk {}, which is garbage", id.0, handle.0);
            }
        }
        Ok(())
    }
}
