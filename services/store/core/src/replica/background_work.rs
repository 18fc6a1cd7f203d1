//! A replica's background work. Each batch does one page of it, so that jobs never wait long.

use alloc::vec::Vec;

use super::disk::{DUE, GRAVES, META, address, save};
use super::{Disk, Fault, Replica};
use crate::Address;

/// The table of the rows that were deleted in a round.
pub(super) fn graves(round: u64) -> Vec<u8> {
    [GRAVES, &round.to_be_bytes()].concat()
}

/// When stale rows are removed, so many bytes count as one more row of a page.
const ROW_BYTES: usize = 4 << 10;

impl<D: Disk> Replica<D> {
    /// Does one page of the most urgent background work. Returns false if there is none.
    pub(super) fn chore(&mut self, agreed_ms: Option<u64>) -> Result<bool, Fault> {
        // A node that was taken out of the ring keeps its data until it is added again, because the
        // removal may have been a mistake.
        if !self.meta.stale.is_empty() && !self.me().is_empty() {
            self.remove_stale()?;
        } else if self.indexed < Address::END {
            let (rows, until) = self.rows(&[self.indexed.clone()..Address::END])?;
            rows.iter().for_each(|(address, row)| self.index(address, None, Some(row)));
            self.indexed = until;
        } else if let Some(from) = self.graves.take() {
            self.forget(from)?;
        } else {
            return agreed_ms.map_or(Ok(false), |now_ms| self.expire(now_ms));
        }
        Ok(true)
    }

    /// Removes about a page of stale rows. Small partitions share a page, because each page costs a
    /// sync and a keyspace has a thousand partitions.
    fn remove_stale(&mut self) -> Result<(), Fault> {
        let (mut budget, mut is_reused) = (self.config.page_rows.max(1), false);
        while budget > 0
            && let Some(&(keyspace, partition)) = self.meta.stale.first()
        {
            let mut range = Address::range(keyspace, partition);
            range.start = range.start.max(core::mem::take(&mut self.removed));
            let (rows, until) = self.rows(&[range])?;
            rows.iter().try_for_each(|(address, row)| self.replace(address, Some(row), None))?;
            if until < Address::END {
                self.removed = until;
                break;
            }
            self.meta.stale.remove(&(keyspace, partition));
            is_reused |= self.meta.held.contains(&(keyspace, partition));
            let bytes: usize = rows.iter().map(|(_, row)| row.size_bytes()).sum();
            budget = budget.saturating_sub(1 + rows.len() + bytes / ROW_BYTES);
        }
        if self.meta.stale.is_empty() {
            let keyspaces = &self.meta.ring.keyspaces;
            self.trees.retain(|number, _| {
                keyspaces.get(usize::from(*number)).is_some_and(|keyspace| !keyspace.is_dropped())
            });
        }
        // Repeating the removal after a crash is harmless, unless new rows were stored there.
        match is_reused || self.meta.stale.is_empty() {
            true => save(&mut self.disk, META, &self.meta),
            false => Ok(()),
        }
    }

    /// Records that tombstones are due. A salvage cannot see that from those that it has lost.
    pub(super) fn mark_due_graves(&mut self) -> Result<(), Fault> {
        let mut is_any_due = false;
        self.disk.scan(GRAVES.into()..graves(self.horizon()), &mut |_, _| {
            is_any_due = true;
            Ok(false)
        })?;
        if is_any_due { self.disk.set(DUE, Some(&[])) } else { Ok(()) }
    }

    fn forget(&mut self, from: Vec<u8>) -> Result<(), Fault> {
        let mut due = Vec::new();
        self.disk.scan(from..graves(self.horizon()), &mut |key, _| {
            due.push(key.to_vec());
            Ok(due.len() < self.config.page_rows)
        })?;
        for grave in &due {
            let address = address(grave.get(GRAVES.len() + size_of::<u64>()..))?;
            // The row stays if it was written since.
            let row = self.row(&address)?;
            self.replace(&address, row.as_ref(), row.as_ref())?;
            self.disk.set(grave, None)?;
        }
        self.graves = due.pop();
        if self.graves.is_none() && self.disk.get(DUE)?.is_some() {
            self.disk.set(DUE, None)?;
        }
        Ok(())
    }
}
