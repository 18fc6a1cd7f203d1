//! A node's local storage. Each batch runs its jobs, one page of background work, and one sync.
//!
//! The replica is the engine's task, and is equally pure: its disk is a map in the simulator and an
//! embedded store in a server.
//!
//! Next: `disk` (the stored format), `jobs`, `alias`, `hints`, `background_work`, `deadlines`, `rejoin`, `salvage`.

mod alias;
mod background_work;
mod deadlines;
mod disk;
pub mod export;
mod hints;
mod jobs;
mod rejoin;
mod salvage;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cell::Cell;

use serde::{Deserialize, Serialize};
use synod_engine::NodeId;
use synod_gossip::tree::{Span, Tree};

use crate::gaps::Gaps;
use crate::job::Stage;
use crate::layout::Nodes;
use crate::{
    Address, Batch, Config, DiskIncarnation, Done, GRACE_ROUNDS, Holdings, Job, Keyspace, Layout,
    Outcome, Refusal, Ring, Row, Rules,
};
use deadlines::Position;
pub use disk::{Backlog, Disk, Fault, Space, Visitor};
use disk::{FORMAT, FORMAT_WITH_EXPIRY, FORMAT_WITHOUT_EXPIRY, GAPS, GRAVES, HINTS, META, ROWS};
use disk::{known_format, load, save};

/// Bytes read after which the remaining jobs of a batch are refused.
const MAX_READ_BYTES: usize = 24 << 20;

/// Base-2 logarithm of the number of hash-tree leaves per partition. The tree of 1,024 partitions
/// takes 1.5 MiB.
const LEAF_BITS: u8 = 6;

/// Approximate cost of an entry on disk, beside the user's key and the row.
const ENTRY_BYTES: usize = 24;

/// The rows of one node.
#[derive(Debug)]
pub struct Replica<D> {
    config: Config,
    disk: D,
    meta: Meta,
    /// Set from a salvage until this replica has all its rows.
    gaps: Option<Gaps>,
    layout: Arc<Layout>,
    /// The number of the last dot that this replica assigned.
    number: u64,
    /// The id of this run's versions that may spread before their sync.
    alias: Option<DiskIncarnation>,
    /// Whether this batch has changed the ring, the reserved numbers or the aliases. Nothing may
    /// leave the replica before those are durable.
    must_sync: bool,
    /// The hash tree of each keyspace. The trees and the key counts cover the rows before
    /// `indexed`.
    trees: BTreeMap<u8, Tree>,
    indexed: Address,
    holdings: Holdings,
    /// Approximate size of the rows before `indexed`.
    row_bytes: u64,
    hint_bytes: u64,
    space: Space,
    /// The key at which the scan for old tombstones continues; `None` once it is done for this
    /// round.
    graves: Option<Vec<u8>>,
    /// The index of deadlines has no entry before this position. `None` while the disk has the
    /// format without expiry.
    unexpired: Option<Position>,
    /// The address up to which the first stale partition was removed.
    removed: Address,
    /// Bytes read by the current batch.
    read_bytes: Cell<usize>,
}

/// The time at which new rows and clocks may leave the replica.
#[derive(Clone, Copy)]
enum Release {
    AfterSync,
    Early,
}

/// The replica's metadata, stored as one value.
#[derive(Debug, Serialize, Deserialize)]
struct Meta {
    node: NodeId,
    incarnation: DiskIncarnation,
    /// Upper bound on the numbers of all assigned dots.
    reserved: u64,
    ring: Ring,
    /// The partitions that this replica has owned in this round, with their keyspaces.
    held: BTreeSet<(u8, Span)>,
    /// Partitions that this replica stopped owning, and whose owners may have dropped tombstones
    /// since. Their rows are hidden and get removed.
    stale: BTreeSet<(u8, Span)>,
}

impl<D: Disk> Replica<D> {
    /// Opens the replica on `disk`. An empty disk gets the incarnation `fresh`, which must never
    /// have been used.
    /// Fails if the disk fails, belongs to another node, or has another format.
    pub fn open(config: Config, mut disk: D, fresh: DiskIncarnation) -> Result<Self, Fault> {
        let format = known_format(&disk)?;
        if format.is_none() {
            save(&mut disk, FORMAT, &FORMAT_WITHOUT_EXPIRY)?;
        }
        let meta = load(&disk, META)?.unwrap_or_else(|| {
            let (ring, held, stale) = Default::default();
            Meta { node: config.node, incarnation: fresh, reserved: 0, ring, held, stale }
        });
        if meta.node != config.node {
            return Err(Fault::Broken(format!("these are the rows of node {}", meta.node.0)));
        }
        // The first batch syncs this, along with any unsynced changes from before the restart.
        save(&mut disk, META, &meta)?;
        let (mut hints, mut hint_bytes, mut dropped) = (0, 0, Vec::new());
        disk.scan(Address::FIRST.within(HINTS)..Address::END.within(HINTS), &mut |key, value| {
            match config.rules.hint_is_durable() {
                true => (hints, hint_bytes) = (hints + 1, hint_bytes + key.len() + value.len()),
                false => dropped.push(key.to_vec()),
            }
            Ok(true)
        })?;
        dropped.iter().try_for_each(|key| disk.set(key, None))?;
        Ok(Self {
            config,
            gaps: load(&disk, GAPS)?,
            disk,
            layout: Arc::new(Layout::of(meta.ring.clone())),
            number: meta.reserved,
            alias: None,
            must_sync: false,
            trees: BTreeMap::new(),
            indexed: Address::FIRST,
            holdings: Holdings { life: meta.incarnation, keys: 0, tombstones: 0, hints },
            row_bytes: 0,
            hint_bytes: hint_bytes as u64,
            space: Space::UNLIMITED,
            graves: Some(GRAVES.into()),
            unexpired: (format == Some(FORMAT_WITH_EXPIRY)).then(Position::default),
            removed: Address::FIRST,
            read_bytes: Cell::new(0),
            meta,
        })
    }

    /// Limits what the following batches write.
    pub fn set_space(&mut self, space: Space) {
        self.space = space;
    }

    /// The approximate size of all rows and hints, once all rows have been read after the start.
    pub fn live_bytes(&self) -> Option<u64> {
        (self.indexed == Address::END).then_some(self.row_bytes + self.hint_bytes)
    }

    /// The disk, for maintenance that leaves its contents as they are.
    pub fn disk_mut(&mut self) -> &mut D {
        &mut self.disk
    }

    /// Runs a batch.
    /// Fails if the disk fails. Any part of the batch may have been done.
    pub fn run(&mut self, batch: Batch) -> Result<Done, Fault> {
        let done = self.execute(batch, Release::AfterSync)?;
        if self.config.rules.reply_is_durable() || done.outcomes.is_empty() {
            self.must_sync = false;
            self.disk.sync()?;
        }
        Ok(done)
    }

    /// Runs a batch, and leaves its sync to the caller. The engine may get the result's
    /// [preview](Done::take_preview) at once, and the result itself after that sync, in the order of
    /// the batches. Nodes below feature level 7 do not understand the replies that this causes.
    /// Fails if the disk fails. Any part of the batch may have been done.
    pub fn run_unsynced(&mut self, batch: Batch) -> Result<Done, Fault> {
        let done = self.execute(batch, Release::Early)?;
        if core::mem::take(&mut self.must_sync) {
            self.disk.sync()?;
        }
        Ok(done)
    }

    fn execute(&mut self, batch: Batch, release: Release) -> Result<Done, Fault> {
        let Batch { layout, is_disk_low, agreed_ms, jobs, .. } = batch;
        let is_foreign = layout.ring.contradicts(&self.meta.ring);
        if layout.ring.epoch > self.meta.ring.epoch && !is_foreign && self.rejoin(&layout.ring)? {
            self.adopt(layout)?;
        }
        let mut outcomes = Vec::with_capacity(jobs.len());
        let mut early = Vec::new();
        self.read_bytes.set(0);
        for (epoch, job) in jobs {
            let refusal = match () {
                () if is_foreign => Some(Refusal::OtherRing),
                // After a new owner has pulled from here, writes whose quorums ignore that owner
                // must be refused.
                () if epoch != self.meta.ring.epoch => Some(Refusal::OtherEpoch),
                () if self.read_bytes.get() > MAX_READ_BYTES => Some(Refusal::Busy),
                () if job.writes() && self.disk.backlog() != Backlog::Clear => Some(Refusal::Busy),
                () => self.objection(&job, is_disk_low),
            };
            let (outcome, is_early) = match (refusal, job, release) {
                (Some(why), ..) => (Outcome::Refused(why), false),
                // A clock only names the versions to replace, and none of its dots is assigned again.
                (None, job @ Job::Peek(_), Release::Early) => (self.work(job)?, true),
                (None, Job::Write(address, write), Release::Early) => {
                    let alias = self.alias()?;
                    let author = alias.unwrap_or(self.meta.incarnation);
                    (self.write(&address, write, author)?, alias.is_some())
                }
                (None, job, _) => (self.work(job)?, false),
            };
            let is_stored = matches!(outcome, Outcome::Stored);
            if is_early || is_stored && !self.config.rules.reply_is_durable() {
                early.push(outcomes.len());
            }
            outcomes.push(Some(outcome));
        }
        let backlog = self.disk.backlog();
        // A write that fails for lack of space would stop the reads too.
        let may_write = backlog == Backlog::Clear && self.space.takes_deletions;
        let has_chores = may_write && self.chore(agreed_ms.filter(|_| !is_foreign))?;
        let (layout, holdings) = (self.layout.clone(), self.holdings);
        let next_deadline_ms = self.unexpired.as_ref().map(|position| position.deadline_ms);
        let gaps = self.gaps.as_ref().filter(|gaps| !gaps.is_accepted);
        let gaps = gaps.map_or(Vec::new(), |gaps| gaps.under(self.meta.node, &layout.ring).into());
        let stage = Stage::Final { early };
        Ok(Done { stage, outcomes, layout, holdings, has_chores, backlog, next_deadline_ms, gaps })
    }

    /// The set with only this node; empty if the ring does not name this incarnation.
    fn me(&self) -> Nodes {
        let Meta { node, incarnation, ring, .. } = &self.meta;
        if ring.incarnation(*node) == Some(*incarnation) {
            self.layout.one(*node)
        } else {
            Nodes::default()
        }
    }

    fn adopt(&mut self, layout: Arc<Layout>) -> Result<(), Fault> {
        let (Meta { node, incarnation, ring: old, .. }, new) = (&self.meta, &layout.ring);
        // No round ends without every data holder. This node took part in later rounds, so its disk
        // is an old copy.
        if old.round + 1 < new.round
            && new.nodes.get(node) == Some(incarnation)
            && !new.lost.contains(node)
        {
            return Err(Fault::Broken(
                "it is an old copy, which could bring deleted keys back".into(),
            ));
        }

        // Adopting the ring would mark all rows as stale, and remove them.
        if self.has_returned(new) {
            return Err(Fault::Returned);
        }

        // The round may have ended just before a salvage. The rows are then as current as they would
        // be under the old incarnation, and stay, unless one may have been deleted for good meanwhile.
        let mut predecessor = Nodes::default();
        if self.gaps.take_if(|_| new.nodes.get(node) == Some(incarnation)).is_some() {
            self.disk.set(GAPS, None)?;
        } else if let Some(gaps) = &mut self.gaps
            && gaps.follows(*node, new)
            && new.round == old.round + 1
            && gaps.round >= old.round
            && (gaps.is_accepted || !gaps.may_lack_old_deletion)
        {
            predecessor = layout.one(*node);
            gaps.round = new.round;
            save(&mut self.disk, GAPS, gaps)?;
        }

        let is_new_round = layout.ring.round != self.meta.ring.round;
        (self.meta.ring, self.layout) = (layout.ring.clone(), layout);
        let me = self.me();
        for (partition, owners) in self.layout.shares() {
            let is_current = owners.old.meets(me)
                || self.layout.former_owners(partition.0, partition.1).meets(predecessor);
            if is_new_round && !is_current && self.meta.held.remove(&partition) {
                self.meta.stale.insert(partition);
            }
            if owners.all().meets(me) {
                self.meta.held.insert(partition);
            }
        }
        let keyspaces = &self.meta.ring.keyspaces;
        let dropped = self.meta.held.extract_if(.., |(keyspace, _)| {
            keyspaces.get(usize::from(*keyspace)).is_some_and(Keyspace::is_dropped)
        });
        self.meta.stale.extend(dropped);
        (self.graves, self.removed) = (Some(GRAVES.into()), Address::FIRST);
        self.mark_due_graves()?;
        self.must_sync = true;
        save(&mut self.disk, META, &self.meta)
    }

    /// The row as it is on disk.
    pub fn row_of(&self, keyspace: u8, key: bytes::Bytes) -> Result<Option<Row>, Fault> {
        self.row(&Address::of(keyspace, key))
    }

    fn row(&self, address: &Address) -> Result<Option<Row>, Fault> {
        Ok(load(&self.disk, &address.within(ROWS))?.inspect(|row| self.count_read(row)))
    }

    fn count_read(&self, row: &Row) {
        self.read_bytes.update(|sum| sum + row.size_bytes());
    }

    /// Deletions of rounds before this one are forgotten.
    fn horizon(&self) -> u64 {
        let grace = if self.config.rules.deletion_outlives_repair() { GRACE_ROUNDS } else { 0 };
        let ring = &self.meta.ring;
        let round = ring.open_recovery().map_or(ring.round, |recovery| recovery.round);
        (round + 1).saturating_sub(grace)
    }

    /// Replaces a row. Every change of a row goes through here. A tombstone past its grace is removed
    /// instead of stored.
    fn replace(
        &mut self,
        address: &Address,
        old: Option<&Row>,
        new: Option<&Row>,
    ) -> Result<(), Fault> {
        let deleted = new.and_then(|row| row.deleted_in(self.layout.conflicts(address.keyspace)));
        let new = new.filter(|_| deleted.is_none_or(|round| round >= self.horizon()));
        if new == old {
            return Ok(());
        }
        if let Some((round, _)) = deleted.zip(new) {
            self.disk.set(&address.within(&background_work::graves(round)), Some(&[]))?;
        }
        if *address < self.indexed {
            self.index(address, old, new);
        }
        match new {
            Some(row) => {
                let bytes = entry_bytes(address, row);
                self.space.room_bytes = self.space.room_bytes.saturating_sub(bytes);
                self.add_deadline(address, row)?;
                save(&mut self.disk, &address.within(ROWS), row)?;
            }
            None => self.disk.set(&address.within(ROWS), None)?,
        }
        self.remove_deadline(address, old, new)
    }

    fn index(&mut self, address: &Address, old: Option<&Row>, new: Option<&Row>) {
        let conflicts = self.layout.conflicts(address.keyspace);
        for (row, change) in [(old, -1), (new, 1)] {
            let count = match row.map(|row| row.deleted_in(conflicts)) {
                Some(Some(_)) => &mut self.holdings.tombstones,
                Some(None) => &mut self.holdings.keys,
                None => continue,
            };
            *count = count.checked_add_signed(change).expect("a row that goes was counted");
        }
        let bytes = |row: Option<&Row>| row.map_or(0, |row| entry_bytes(address, row));
        self.row_bytes = self.row_bytes + bytes(new) - bytes(old);
        let [old, new] = [old, new].map(|row| row.map(Row::checksum));
        self.tree(address.keyspace).change(address.place(), old, new);
    }

    fn tree(&mut self, keyspace: u8) -> &mut Tree {
        let depth = self.meta.ring.partition_bits + LEAF_BITS;
        self.trees.entry(keyspace).or_insert_with(|| Tree::new(depth))
    }
}

fn entry_bytes(address: &Address, row: &Row) -> u64 {
    // A row with a deadline has a second entry, in the index.
    let entries = 1 + usize::from(row.next_deadline_ms().is_some());
    (entries * (ENTRY_BYTES + address.key.len()) + row.stored_bytes()) as u64
}
