//! The ring's record of the last `synod recover`.
//!
//! A recovered cluster starts on one survivor. The others join later, with rows that may exist
//! nowhere else, and without the deletions that they have missed. For [`REJOIN_ROUNDS`] the store
//! therefore forgets no deletion, so that those rows can be merged.
//!
//! The format of a ring is fixed. The record is the name of a dropped keyspace, which older programs
//! carry along and never reuse.

use alloc::format;
use alloc::string::ToString;

use crate::{Conflicts, GRACE_ROUNDS, Keyspace, Ring, default_ttl, lost_disks};

/// Number of rounds in which survivors can bring their rows: a week, at one round a minute.
const REJOIN_ROUNDS: u64 = 7 * 24 * 60;

/// The start of the record's name. The space keeps it apart from the names of keyspaces.
const PREFIX: &str = "recovered ";

/// The moment of a recovery.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Recovery {
    pub(crate) round: u64,
    pub(crate) wall_us: u64,
}

impl Recovery {
    fn read(slot: &Keyspace) -> Option<Self> {
        let (round, wall_us) = slot.name.strip_prefix(PREFIX)?.split_once(' ')?;
        Some(Self { round: round.parse().ok()?, wall_us: wall_us.parse().ok()? })
    }

    /// Whether the store, in `round`, has every deletion that a node has missed since `last_round`.
    pub(crate) fn can_merge(self, last_round: u64, round: u64) -> bool {
        // A node that took part until the end is at most one round behind.
        self.round <= last_round + 1 && round < self.round + REJOIN_ROUNDS
    }
}

impl Ring {
    /// The last recovery, however long ago.
    pub(crate) fn recovery(&self) -> Option<Recovery> {
        self.keyspaces.iter().find_map(Recovery::read)
    }

    /// The last recovery, if rows of survivors may still arrive. The grace lets the last survivor
    /// finish its handoff.
    pub(crate) fn open_recovery(&self) -> Option<Recovery> {
        self.recovery()
            .filter(|recovery| self.round < recovery.round + REJOIN_ROUNDS + GRACE_ROUNDS)
    }

    /// Records a recovery in this round.
    pub(crate) fn record_recovery(&mut self, wall_us: u64) {
        let name = format!("{PREFIX}{} {wall_us}", self.round);
        match self.keyspaces.iter_mut().find(|slot| Recovery::read(slot).is_some()) {
            Some(slot) => slot.name = name,
            None => self.keyspaces.push(Keyspace { name, n: 0, conflicts: Conflicts::Siblings }),
        }
    }

    /// Delays the reuse of dropped keyspaces' slots while a survivor may bring rows for them.
    pub(crate) fn reserve_dropped_slots(&mut self) {
        if self.open_recovery().is_none() {
            return;
        }
        for slot in &mut self.keyspaces {
            let is_record = Recovery::read(slot).is_some()
                || default_ttl::is_record(slot)
                || lost_disks::is_record(slot);
            if slot.is_dropped() && !is_record {
                slot.name = self.round.to_string();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_merged_only_while_every_deletion_since_is_known() {
        let mut ring = Ring { round: 9, ..Ring::default() };
        ring.record_recovery(1);
        let recovery = ring.recovery().unwrap();
        assert!(recovery.can_merge(8, 9) && !recovery.can_merge(7, 9));

        ring.round += REJOIN_ROUNDS;
        assert!(!recovery.can_merge(9, ring.round) && ring.open_recovery().is_some());
        ring.round += GRACE_ROUNDS;
        assert_eq!(ring.open_recovery(), None);

        ring.record_recovery(2);
        assert_eq!(ring.open_recovery(), Some(Recovery { round: ring.round, wall_us: 2 }));
    }
}
