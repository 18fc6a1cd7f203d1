//! The chunk servers, and the [disks](crate::disks) among them.
//!
//! 1. A disk's id is in the range of disks, and is never used again.
//! 2. At most [`MAX_DISKS`] disks are not removed.
//! 3. Only disks have a place at which they are mounted.

use alloc::vec::Vec;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use synod_engine::{NodeId, SmallMap, SmallSet};

use crate::disks::{DISK_IDS, DiskDuty, DiskState, MAX_DISKS, Profile};
use crate::{Error, Server};

/// A full disk empties the trash early only if fewer servers than this have room.
const ROOMY_SERVERS: usize = 3;
/// Maximum number of members that are named to a reader.
const MAX_SOURCES: usize = 7;

#[derive(Clone, Default)]
pub(crate) struct Servers {
    servers: SmallMap<NodeId, Server>,
    /// Servers that get no new chunks, and whose chunks move elsewhere.
    draining: SmallSet<NodeId>,
    /// Removed disks stay, so that their ids are not reused and their reports are recognized.
    disks: OrdMap<NodeId, DiskState>,
    profiles: OrdMap<NodeId, Profile>,
    /// The hash of the place at which each disk was last served. Empty below feature level 7.
    mounts: OrdMap<NodeId, u64>,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum DiskRow {
    State(NodeId, DiskState),
    Profile(NodeId, Profile),
    Mount(NodeId, u64),
}

impl Servers {
    pub(crate) fn all(&self) -> &SmallMap<NodeId, Server> {
        &self.servers
    }

    pub(crate) fn contains(&self, id: NodeId) -> bool {
        self.servers.contains_key(&id)
    }

    pub(crate) fn is_up(&self, server: NodeId) -> bool {
        self.servers.get(&server).is_some_and(|server| server.is_up)
    }

    pub(crate) fn up(&self) -> impl Iterator<Item = (NodeId, &Server)> {
        self.servers.iter().filter(|(_, server)| server.is_up).map(|(id, server)| (*id, server))
    }

    pub(crate) fn draining(&self) -> &SmallSet<NodeId> {
        &self.draining
    }

    pub(crate) fn is_draining(&self, id: NodeId) -> bool {
        self.draining.contains(&id)
    }

    /// The registered servers that are not draining.
    pub(crate) fn staying(&self) -> impl Iterator<Item = NodeId> {
        self.servers.keys().copied().filter(|id| !self.draining.contains(id))
    }

    /// Whether a server that is up and stays has no room.
    pub(crate) fn is_full(&self, server: NodeId) -> bool {
        self.servers.get(&server).is_some_and(|server| server.is_up && server.is_full)
            && !self.draining.contains(&server)
    }

    /// Whether full chunk servers call for reclaiming space.
    pub(crate) fn lacks_space(&self) -> bool {
        self.servers.keys().any(|id| self.is_full(*id)) && !self.has_spare_disks()
    }

    /// Whether there are disks, and enough servers have room that the full ones do not matter.
    fn has_spare_disks(&self) -> bool {
        let has_room = |id: &NodeId| self.is_up(*id) && !self.servers[id].is_full;
        !self.disks.is_empty() && self.staying().filter(has_room).nth(ROOMY_SERVERS - 1).is_some()
    }

    /// Whether enough chunk servers have room for a write.
    pub(crate) fn takes_chunks(&self) -> bool {
        let mut open = self.servers.values().filter(|server| server.is_up && !server.is_full);
        open.next().is_some_and(|first| first.is_alone || open.next().is_some())
    }

    /// The members that serve a logged chunk, those that are up first.
    pub(crate) fn logged_sources(&self) -> Vec<NodeId> {
        let mut members: Vec<_> =
            self.servers.keys().copied().filter(|id| !self.is_disk(*id)).collect();
        members.sort_by_key(|id| !self.is_up(*id));
        members.truncate(MAX_SOURCES);
        members
    }

    /// Adds or replaces a server. Returns whether it was the only node of its cluster before.
    pub(crate) fn register(&mut self, id: NodeId, server: Server) -> bool {
        self.servers.insert(id, server).is_some_and(|before| before.is_alone)
    }

    pub(crate) fn set_draining(&mut self, draining: SmallSet<NodeId>) {
        self.draining = draining;
    }

    pub(crate) fn forget(&mut self, id: NodeId) {
        self.servers.remove(&id);
        self.draining.remove(&id);
        self.profiles.remove(&id);
    }

    pub(crate) fn profile(&self, id: NodeId) -> Option<&Profile> {
        self.profiles.get(&id)
    }

    pub(crate) fn profiles(&self) -> impl Iterator<Item = (&NodeId, &Profile)> {
        self.profiles.iter()
    }

    pub(crate) fn disks(&self) -> impl Iterator<Item = (&NodeId, &DiskState)> {
        self.disks.iter()
    }

    /// The state of a disk; `None` if the id is not that of a disk.
    pub(crate) fn disk_state(&self, id: NodeId) -> Option<DiskState> {
        self.disks.get(&id).copied()
    }

    pub(crate) fn is_disk(&self, id: NodeId) -> bool {
        self.disks.contains_key(&id)
    }

    pub(crate) fn disk_at(&self, mount: u64) -> Option<NodeId> {
        let here = self.mounts.iter().filter(|(_, other)| **other == mount);
        here.map(|(id, _)| *id)
            .find(|id| self.contains(*id) && self.disks[id] != DiskState::Removed)
    }

    fn disks_in_use(&self) -> usize {
        self.disks.values().filter(|state| **state != DiskState::Removed).count()
    }

    pub(crate) fn add_disk(&mut self) -> Result<NodeId, Error> {
        if self.disks_in_use() >= MAX_DISKS {
            return Err(Error::Full);
        }
        let first = self.disks.get_max().map_or(*DISK_IDS.start(), |(id, _)| id.0 + 1);
        let free = (first..=*DISK_IDS.end()).map(NodeId).find(|id| !self.contains(*id));
        let id = free.ok_or(Error::Full)?;
        self.disks.insert(id, DiskState::Active);
        Ok(id)
    }

    pub(crate) fn set_disks(
        &mut self,
        ids: &SmallSet<NodeId>,
        state: DiskState,
    ) -> Result<NodeId, Error> {
        let first = *ids.first().ok_or(Error::Malformed)?;
        if !ids.iter().all(|id| self.is_disk(*id)) {
            return Err(Error::NotFound);
        }
        let removed = ids.iter().filter(|id| self.disks[*id] == DiskState::Removed).count();
        let revives = matches!(state, DiskState::Active | DiskState::Draining);
        if revives && self.disks_in_use() + removed > MAX_DISKS {
            return Err(Error::Full);
        }
        for id in ids {
            if state == DiskState::Restarting {
                if self.disks[id] != DiskState::Active {
                    continue;
                }
                self.servers.entry(*id).and_modify(|server| server.is_up = false);
            }
            self.disks.insert(*id, state);
        }
        Ok(first)
    }

    pub(crate) fn mount_disk(&mut self, id: NodeId, mount: u64) -> Result<NodeId, Error> {
        self.disk_state(id).ok_or(Error::NotFound)?;
        self.mounts.insert(id, mount);
        Ok(id)
    }

    pub(crate) fn apply_disk_duty(&mut self, duty: DiskDuty) {
        match duty {
            DiskDuty::Describe(id, profile) => drop(self.profiles.insert(id, profile)),
            DiskDuty::EndRestart(id) => {
                if self.disk_state(id) == Some(DiskState::Restarting) {
                    self.disks.insert(id, DiskState::Active);
                }
            }
        }
    }

    pub(crate) fn disk_rows(&self) -> impl Iterator<Item = DiskRow> {
        let states = self.disks.iter().map(|(id, state)| DiskRow::State(*id, *state));
        states
            .chain(self.profiles.iter().map(|(id, profile)| DiskRow::Profile(*id, profile.clone())))
            .chain(self.mounts.iter().map(|(id, mount)| DiskRow::Mount(*id, *mount)))
    }

    pub(crate) fn restore_disk(&mut self, row: DiskRow) {
        match row {
            DiskRow::Mount(id, mount) => drop(self.mounts.insert(id, mount)),
            DiskRow::State(id, state) => drop(self.disks.insert(id, state)),
            DiskRow::Profile(id, profile) => drop(self.profiles.insert(id, profile)),
        }
    }

    pub(crate) fn assert_invariants(&self) {
        assert!(self.disks.keys().all(|id| DISK_IDS.contains(&id.0)));
        assert!(self.disks_in_use() <= MAX_DISKS);
        assert!(self.mounts.keys().all(|id| self.is_disk(*id)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removed_disk_keeps_its_id_and_loses_its_place() {
        let mut servers = Servers::default();
        let disk = servers.add_disk().unwrap();
        let (address, rack) = Default::default();
        servers
            .register(disk, Server { address, rack, is_up: true, is_full: true, is_alone: false });
        assert_eq!(servers.mount_disk(NodeId(1), 7), Err(Error::NotFound));
        servers.mount_disk(disk, 7).unwrap();
        assert!(servers.disk_at(7) == Some(disk) && servers.lacks_space());

        servers.set_disks(&[disk].into(), DiskState::Removed).unwrap();
        servers.forget(disk);
        assert!(servers.disk_at(7).is_none() && servers.add_disk().unwrap() > disk);
        servers.assert_invariants();
    }
}
