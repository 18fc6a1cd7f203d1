//! Reports for operators: endangered chunks with their files, and the cost of removing a server.
//!
//! Each report reads all chunks. Servers compute them on a clone of the state, off the log's thread.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use synod_engine::{NodeId, SmallSet};

use crate::chunks::{Chunk, Handle};
use crate::disks::{Check, DamagedFile, DiskState};
use crate::tables::{Grant, ROOT, Slot};
use crate::{Error, Health, InodeId, Namespace, Path, Reports, ServerHealth};

/// Maximum number of paths in one [`Affected`].
const MAX_PATHS: usize = 200;
/// A server whose last heartbeat is at most this old is running.
pub(crate) const RUNNING_MS: u64 = 1_000;
/// The copies of a server that is silent for longer do not count when another server is removed.
const STOPPED_MS: u64 = 3_000;
/// The longest wait of a check for a server's report. By default, a silent server is down by then.
const REPORT_WAIT_MS: u64 = 15_000;
/// A lease that has had no commit for this long has no write in flight.
const IDLE_LEASE_MS: u64 = 5_000;
/// Maximum size of the files in one [`Check`].
const CHECK_PAGE_BYTES: usize = 1 << 20;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Condition {
    Healthy,
    Short,
    Lost,
}

/// Some chunks, and the files that have them.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Affected {
    pub chunks: u64,
    /// The number of files, including those in snapshots and in the trash.
    pub files: u64,
    /// The paths of the first 200 files. Those of deleted files end with ` (in the trash)`.
    pub paths: Vec<String>,
}

/// [`Health`], with the files that are in danger.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Survey {
    /// The counts of chunks, and the servers.
    pub health: Health,
    /// Chunks with bytes of a file that no server has intact that is up or in a planned restart.
    pub lost: Affected,
    /// The other chunks that have too few copies.
    pub under_replicated: Affected,
    /// Servers that are being drained, or were removed and still hold chunks.
    pub draining: SmallSet<NodeId>,
    /// Servers in a planned restart.
    pub restarting: SmallSet<NodeId>,
}

/// The work that is left before a server can be removed.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Drain {
    /// Chunks that the server holds or is about to hold, except those without any available copy.
    pub chunks: u64,
    /// Whether new chunks are still placed on the server.
    pub takes_chunks: bool,
    /// Chunks of which no other running server has an intact copy.
    pub only_copies: Affected,
    /// Servers that stay and are down. The drain may have to wait for them.
    pub down: Vec<NodeId>,
    /// Servers that stay and are full.
    pub full: Vec<NodeId>,
}

impl Namespace {
    pub(crate) fn health(&self, reports: &Reports) -> Health {
        let mut health = Health { chunks: self.chunks.len() as u64, ..Health::default() };
        for (id, server) in self.servers.all().clone() {
            health.servers.insert(id, ServerHealth { server, chunks: 0, bytes: 0, damaged: 0 });
        }
        let staying = self.servers.staying().count().max(1);
        for (handle, chunk) in self.chunks.direct() {
            let available = reports.available(&self.servers, *handle, chunk);
            health.unavailable += u64::from(available == 0);
            health.under_replicated += u64::from(available < staying.min(chunk.copies.into()));
            for id in &chunk.holders {
                let Some(server) = health.servers.get_mut(id) else { continue };
                server.chunks += 1;
                server.bytes += u64::from(chunk.length);
                server.damaged += u64::from(!reports.is_intact(*id, *handle, chunk));
            }
        }
        health
    }

    /// Finds the chunks that lack copies, and their files.
    pub fn survey(&self, reports: &Reports) -> Survey {
        let (mut lost, mut short) = (BTreeSet::new(), BTreeSet::new());
        let staying = self.servers.staying().count().max(1);
        for (handle, _) in self.chunks.direct() {
            match self.condition(reports, *handle, staying) {
                Condition::Healthy => {}
                Condition::Short => drop(short.insert(*handle)),
                Condition::Lost => drop(lost.insert(*handle)),
            }
        }

        // A chunk without an intact copy may have both lost and readable files.
        let is_lost = |slot, source| lost.contains(&source) && self.has_lost(reports, slot, source);
        short.extend(&lost);
        Survey {
            health: self.health(reports),
            lost: self.affected(&lost, is_lost),
            under_replicated: self.affected(&short, |slot, source| !is_lost(slot, source)),
            draining: self.servers.draining().clone(),
            restarting: reports.roster.restarting.clone(),
        }
    }

    /// The chunks of which every copy on a running server is damaged, stale or missing. Each names
    /// only those servers as its holders.
    pub fn damaged_chunks(&self, reports: &Reports) -> Vec<Chunk> {
        let reported: BTreeSet<_> = reports.damaged.values().flatten().copied().collect();
        let damaged = reported.into_iter().filter_map(|handle| {
            if self.chunks.is_indirect(handle) {
                return None;
            }
            let stored = self.chunks.get(handle)?;
            let mut chunk = self.locate(handle, stored);
            chunk.holders.retain(|id| self.servers.is_up(*id));
            let is_damaged = reports.available(&self.servers, handle, stored) == 0;
            (is_damaged && !chunk.holders.is_empty()).then_some(chunk)
        });
        damaged.collect()
    }

    /// A server on whose copy a chunk depends, and which may have stopped, or have damage that it has
    /// not reported yet. Until that is known, a lost chunk can look under-replicated or healthy.
    pub fn unconfirmed_holder(&self, reports: &Reports) -> Option<NodeId> {
        let up = self.servers.up().map(|(id, _)| id);
        // A server with a hung disk must not withhold the answer for ever.
        let (confirmed, others): (BTreeSet<_>, _) = up.partition(|id| {
            reports.is_restarting(*id) || reports.doubt_ms(*id).is_none_or(|ms| ms > REPORT_WAIT_MS)
        });
        others.into_iter().find(|&id| {
            self.chunks.held().by(id, Handle::default()).any(|handle| {
                let chunk = &self.chunks[handle];
                let is_intact = |id| reports.is_intact(id, handle, chunk);
                let is_copy = |other: &NodeId| confirmed.contains(other) && is_intact(*other);
                is_intact(id) && !chunk.holders.iter().any(is_copy)
            })
        })
    }

    /// Reports what depends on `server`. Returns `None` while it is unclear whether another server
    /// is running, or still has its copies.
    pub fn drain(&self, reports: &Reports, server: NodeId) -> Option<Drain> {
        self.departure(reports, &SmallSet::from([server]))
    }

    /// Like [`Self::drain`], for servers that leave together.
    pub fn departure(&self, reports: &Reports, leaving: &SmallSet<NodeId>) -> Option<Drain> {
        let mut running = BTreeSet::new();
        for &id in
            self.servers.all().keys().filter(|id| !leaving.contains(id) && self.servers.is_up(**id))
        {
            if reports.last_heartbeat_ms.contains_key(&id) && reports.silent_ms(id) <= RUNNING_MS {
                running.insert(id);
            } else if reports.silent_ms(id) <= STOPPED_MS {
                return None;
            }
        }
        // A removed server that still runs may be switched off at any moment.
        let members = &reports.roster.members;
        running.retain(|id| members.is_empty() || members.contains(id));
        // The roster follows the removal of a disk only at the next tick.
        running.retain(|id| self.disk_state(*id) != Some(DiskState::Removed));
        let (mut movable, mut only_copies) = (BTreeSet::new(), BTreeSet::new());
        for handle in leaving.iter().flat_map(|id| self.chunks.held().by(*id, Handle::default())) {
            let chunk = &self.chunks[handle];
            if reports.available(&self.servers, handle, chunk) > 0 {
                movable.insert(handle);
            }
            let is_copy =
                |id: &&NodeId| running.contains(id) && reports.is_intact(**id, handle, chunk);
            let mut others = chunk.holders.iter().filter(is_copy).peekable();
            if others.peek().is_none() {
                only_copies.insert(handle);
            } else if others.all(|id| reports.unfinished.contains_key(id)) {
                return None;
            }
        }
        // The lease of a writer that has given up lasts for a minute. Should the writer return, its
        // chunk would still reach a server that stays.
        let is_awaited = |grant: &Grant| {
            let is_idle = self.context.uptime_ms() - grant.used_at_ms > IDLE_LEASE_MS;
            let on_leaving = grant.chain.iter().filter(|id| leaving.contains(id)).count();
            on_leaving > 0 && (!is_idle || on_leaving == grant.chain.len())
        };
        let leased = self.leases.iter().filter(|(_, grant)| is_awaited(grant));
        movable.extend(leased.map(|(handle, _)| *handle).filter(|h| !only_copies.contains(h)));
        let others = || self.servers.staying().filter(|id| !leaving.contains(id));
        Some(Drain {
            chunks: movable.len() as u64,
            takes_chunks: leaving
                .iter()
                .any(|id| self.servers.is_up(*id) && !self.servers.is_draining(*id)),
            only_copies: self.affected(&only_copies, |_, _| true),
            down: others().filter(|id| !running.contains(id)).collect(),
            full: others()
                .filter(|id| running.contains(id) && self.servers.all()[id].is_full)
                .collect(),
        })
    }

    /// The bytes that `server` would free if the trash were emptied.
    pub fn trashed_bytes(&self, server: NodeId) -> u64 {
        let mut references = BTreeMap::<Handle, u32>::new();
        let files = self.trash.iter().flat_map(|(_, trashed)| self.tree.subtree(trashed.root));
        for (_, handle) in files.flat_map(|file| self.chunks.slots_of(file, 0)) {
            self.chunks
                .sources(handle)
                .for_each(|source| *references.entry(source).or_default() += 1);
        }
        let freed = references.into_iter().filter_map(|(handle, count)| {
            let chunk = &self.chunks[handle];
            (chunk.references() == count && chunk.holders.contains(&server)).then_some(chunk.length)
        });
        freed.map(u64::from).sum()
    }

    /// Lists the files at or below `path` that lack copies, without the first `skip` of them.
    /// Errors: fails if the path does not exist.
    pub fn check(&self, reports: &Reports, path: &Path, skip: u64) -> Result<Check, Error> {
        let (mut check, mut page_bytes) = (Check::default(), 0);
        let staying = self.servers.staying().count().max(1);
        let mut stack = vec![(self.tree.resolve(path)?, path.to_string())];
        while let Some((id, path)) = stack.pop() {
            if self.tree[id].is_directory() {
                let (first, parent) = (stack.len(), path.trim_end_matches('/'));
                let children = self.tree.children(id, "");
                stack.extend(children.map(|(name, child)| (child, format!("{parent}/{name}"))));
                stack[first..].reverse();
                continue;
            }
            let mut file = DamagedFile { path, chunks: 0, lost: 0, under_replicated: 0 };
            for (index, handle) in self.chunks.slots_of(id, 0) {
                file.chunks += 1;
                let condition = |source| match self.condition(reports, source, staying) {
                    Condition::Lost if !self.has_lost(reports, (id, index), source) => {
                        Condition::Short
                    }
                    condition => condition,
                };
                let sources = self.chunks.sources(handle).map(condition);
                match sources.max().unwrap_or(Condition::Healthy) {
                    Condition::Healthy => {}
                    Condition::Short => file.under_replicated += 1,
                    Condition::Lost => file.lost += 1,
                }
            }
            (check.files, check.chunks) = (check.files + 1, check.chunks + file.chunks);
            let position = check.lost_files + check.under_replicated_files;
            match (file.lost, file.under_replicated) {
                (0, 0) => continue,
                (0, _) => check.under_replicated_files += 1,
                _ => check.lost_files += 1,
            }
            if position >= skip && check.next.is_none() {
                page_bytes += size_of::<DamagedFile>() + file.path.len();
                if page_bytes > CHECK_PAGE_BYTES && !check.damaged.is_empty() {
                    check.next = Some(position);
                } else {
                    check.damaged.push(file);
                }
            }
        }
        Ok(check)
    }

    /// The condition of a chunk in a cluster of `staying` servers.
    fn condition(&self, reports: &Reports, handle: Handle, staying: usize) -> Condition {
        let chunk = &self.chunks[handle];
        let available = reports.available(&self.servers, handle, chunk);
        if self.chunks.logged().contains(handle) || available >= staying.min(chunk.copies.into()) {
            Condition::Healthy
        } else if available + reports.awaited(&self.servers, chunk) == 0 {
            Condition::Lost
        } else {
            Condition::Short
        }
    }

    /// Whether the slot needs lost bytes of `source`, a chunk without an intact copy.
    fn has_lost(&self, reports: &Reports, slot: Slot, source: Handle) -> bool {
        if !self.chunks[source].holders.iter().any(|id| self.servers.is_up(*id)) {
            return true;
        }
        // The slot of a truncated file uses only the start of its chunk.
        let (handle, chunk) = self.chunks.base(source, Some(slot));
        let used = 0..chunk.length;
        let Some(reads) = self.composite_reads(handle, chunk.stamp, &used) else {
            return reports.has_lost(source, &used);
        };
        reads.iter().any(|(read, range)| read.handle == source && reports.has_lost(source, range))
    }

    /// The files that use one of the `chunks` in a slot for which `counts` holds, and those chunks.
    fn affected(
        &self,
        chunks: &BTreeSet<Handle>,
        counts: impl Fn(Slot, Handle) -> bool,
    ) -> Affected {
        if chunks.is_empty() {
            return Affected::default();
        }
        let (mut files, mut hit) = (BTreeSet::new(), BTreeSet::new());
        for (&slot, &handle) in self.chunks.slots_from(InodeId(0)) {
            let sources = self.chunks.sources(handle).filter(|source| chunks.contains(source));
            for source in sources.filter(|source| counts(slot, *source)) {
                files.insert(slot.0);
                hit.insert(source);
            }
        }

        let (mut paths, wanted) = (Vec::new(), files.len().min(MAX_PATHS));
        let deleted =
            self.trash.iter().map(|(_, trashed)| (trashed.root, trashed.path.to_string()));
        for (root, path) in [(ROOT, String::new())].into_iter().chain(deleted) {
            let note = if root == ROOT { "" } else { " (in the trash)" };
            let mut stack = vec![(root, path)];
            while paths.len() < wanted
                && let Some((id, path)) = stack.pop()
            {
                if files.contains(&id) {
                    paths.push(format!("{path}{note}"));
                }
                let (first, children) = (stack.len(), self.tree.children(id, ""));
                let children = children
                    .filter(|(_, child)| files.contains(child) || self.tree[*child].is_directory());
                stack.extend(children.map(|(name, child)| (child, format!("{path}/{name}"))));
                stack[first..].reverse();
            }
        }
        Affected { chunks: hit.len() as u64, files: files.len() as u64, paths }
    }
}
