//! Brings the rows of a survivor into a cluster that was recovered without it.
//!
//! The rows become hints, which the handoff sends to their new owners before the round can end.
//! Outside a recovery, deletions are forgotten within minutes, so the rows of a lost disk cannot be merged.

use synod_engine::SmallMap;

use super::{Disk, Fault, Meta, Replica};
use crate::{Address, Ring};

impl<D: Disk> Replica<D> {
    /// Saves the rows that adopting the ring `new` would discard because of a recovery. Returns
    /// whether the ring may be adopted now.
    pub(super) fn rejoin(&mut self, new: &Ring) -> Result<bool, Fault> {
        let node = self.meta.node;
        let incarnation = self.meta.incarnation;
        let missed = new.recovery().filter(|recovery| Some(*recovery) != self.meta.ring.recovery());
        let Some(recovery) = missed else { return Ok(true) };
        let has_stayed = new.nodes.get(&node) == Some(&incarnation) && !new.lost.contains(&node);
        if has_stayed || self.meta.held.is_empty() {
            return Ok(true);
        }
        if !recovery.can_merge(self.meta.ring.round, new.round) {
            let why = "its rows are from before `synod recover`, and so old that they could bring \
                       deleted keys back";
            return Err(Fault::Broken(why.into()));
        }
        // Rounds wait only for the nodes of the ring. Hints of any other node could expire unsent.
        if new.incarnation(node) != Some(incarnation) {
            return Ok(false);
        }

        self.turn_rows_into_hints(new)?;
        Ok(true)
    }

    /// Whether a round has ended without this replica, and adopting the ring `new` could destroy the
    /// only copy of a row.
    pub(super) fn has_returned(&self, new: &Ring) -> bool {
        let Meta { node, incarnation, ring: old, held, .. } = &self.meta;
        let is_named = |nodes: &SmallMap<_, _>| nodes.get(node) == Some(incarnation);

        // A replica that was joining has no row of its own.
        let was_owner = is_named(&old.nodes) && !held.is_empty();
        if !was_owner || new.round == old.round || is_named(&new.nodes) {
            return false;
        }

        // The node has gone on with another disk. Nothing has checked that this one was dispensable.
        let has_other_disk = new.next.contains_key(node) && !is_named(&new.next);
        if new.nodes.contains_key(node) || has_other_disk {
            return true;
        }

        // A drain hands over all rows, unless it ends without the disk.
        if !is_named(&old.next) {
            return new.lost_disks().any(|disk| disk == *incarnation);
        }

        // The node was removed while it was down. That loses no write that a quorum has acknowledged, if
        // enough of the other disks have stayed.
        let stayed = old.nodes.iter().filter(|(other, disk)| new.nodes.get(other) == Some(disk));
        let stayed = stayed.map(|(other, _)| *other).collect();
        !self.layout.keyspaces_that_need(*node, &stayed).is_empty()
    }

    /// Safe to repeat after a crash, because the caller saves the new ring last.
    fn turn_rows_into_hints(&mut self, new: &Ring) -> Result<(), Fault> {
        // A keyspace may have been dropped since, or be unknown to the recovered log.
        let old = self.meta.ring.keyspaces.clone();
        let is_kept = |slot: u8| old.get(usize::from(slot)) == new.keyspaces.get(usize::from(slot));
        self.renew_hints(&is_kept, new.round)?;

        let mut from = Address::FIRST;
        while from < Address::END {
            self.read_bytes.set(0);
            let (rows, until) = self.rows(&[from..Address::END])?;
            for (address, row) in rows {
                let partition = (address.keyspace, self.layout.partition(&address));
                if is_kept(address.keyspace) && !self.meta.stale.contains(&partition) {
                    self.hint_for_round(&address, &row, new.round)?;
                }
                // A crash keeps a prefix of the changes, so the row never goes without its hint.
                self.replace(&address, Some(&row), None)?;
            }
            from = until;
        }

        self.meta.held.clear();
        self.meta.stale.clear();
        Ok(())
    }
}
