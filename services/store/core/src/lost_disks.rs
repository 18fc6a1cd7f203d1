//! The ring's record of the disks that were lost.
//!
//! A drain ends with the same nodes whether or not the drained disk has handed over its rows. A disk
//! that returns finds out from this record. Like that of a recovery, the record is the name of a
//! dropped keyspace: `lost 17 4` lists two incarnations, the newest first.

use alloc::format;
use alloc::string::String;

use crate::{Conflicts, DiskIncarnation, Keyspace, Ring};

/// The start of the record's name. The space keeps it apart from the names of keyspaces.
const PREFIX: &str = "lost ";

/// Maximum number of disks in the record. Every hello carries the ring.
const MAX_DISKS: usize = 64;

pub(crate) fn is_record(slot: &Keyspace) -> bool {
    slot.name.starts_with(PREFIX)
}

impl Ring {
    /// The disks without which a round has ended.
    pub(crate) fn lost_disks(&self) -> impl Iterator<Item = DiskIncarnation> {
        let record = self.keyspaces.iter().find_map(|slot| slot.name.strip_prefix(PREFIX));
        let numbers = record.unwrap_or_default().split(' ');
        numbers.filter_map(|number| number.parse().ok()).map(DiskIncarnation)
    }

    /// Records the disks that are lost in this round, which is about to end.
    pub(crate) fn record_lost_disks(&mut self) {
        let lost = self.lost.iter().filter_map(|node| self.nodes.get(node).copied());

        // A disk that was added again has current rows, and a later drain can hand them over.
        let is_absent = |disk: &DiskIncarnation| self.next.values().all(|other| other != disk);
        let disks = lost.chain(self.lost_disks()).filter(is_absent);
        let numbers: String = disks.take(MAX_DISKS).map(|disk| format!("{} ", disk.0)).collect();

        let name = format!("{PREFIX}{}", numbers.trim_end());
        match self.keyspaces.iter_mut().find(|slot| is_record(slot)) {
            Some(slot) => slot.name = name,
            None if numbers.is_empty() => {}
            None => self.keyspaces.push(Keyspace { name, n: 0, conflicts: Conflicts::Siblings }),
        }
    }
}

#[cfg(test)]
mod tests {
    use synod_engine::NodeId;

    use super::*;

    #[test]
    fn a_lost_disk_is_recorded_until_it_holds_rows_again() {
        let nodes = [(NodeId(1), DiskIncarnation(7))].into();
        let mut ring = Ring { nodes, ..Ring::default() };
        ring.record_lost_disks();
        assert!(ring.keyspaces.is_empty(), "a drain leaves no record");

        ring.lost.insert(NodeId(1));
        ring.record_lost_disks();
        ring.lost.clear();
        ring.record_recovery(1);
        ring.reserve_dropped_slots();
        ring.record_lost_disks();
        assert!(ring.lost_disks().eq([DiskIncarnation(7)]));

        ring.next = ring.nodes.clone();
        ring.record_lost_disks();
        assert_eq!(ring.lost_disks().next(), None);
    }
}
