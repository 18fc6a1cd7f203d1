//! Turns values into tombstones when their deadlines pass.
//!
//! An index on disk orders the rows that have a deadline by their earliest one. The work is
//! therefore proportional to the rows that expire, and needs no reads by clients.

use alloc::vec::Vec;

use super::disk::{DEADLINES, FORMAT, FORMAT_WITH_EXPIRY, address, save};
use super::{Disk, Fault, MAX_READ_BYTES, Replica};
use crate::{Address, Row, Rules};

/// The index is searched this far into the future for the next deadline. An unbounded search would
/// pass the removed entries of all renewed rows again and again, until the disk compacts them.
const LOOKAHEAD_MS: u64 = 10_000;

/// A place in the index.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) struct Position {
    pub(super) deadline_ms: u64,
    address: Address,
}

impl Position {
    fn of(address: &Address, row: Option<&Row>) -> Option<Self> {
        Some(Self { deadline_ms: row?.next_deadline_ms()?, address: address.clone() })
    }

    fn before(deadline_ms: u64) -> Self {
        Self { deadline_ms, address: Address::FIRST }
    }

    fn key(&self) -> Vec<u8> {
        self.address.within(&[DEADLINES, &self.deadline_ms.to_be_bytes()].concat())
    }

    fn read(key: &[u8]) -> Result<Self, Fault> {
        let parts = key.strip_prefix(DEADLINES).and_then(<[u8]>::split_first_chunk);
        let (deadline, rest) = parts.ok_or_else(|| Fault::Broken("a key is damaged".into()))?;
        Ok(Self { deadline_ms: u64::from_be_bytes(*deadline), address: address(Some(rest))? })
    }
}

impl<D: Disk> Replica<D> {
    /// Raises the disk's format before the first row or hint that older programs cannot read.
    pub(super) fn raise_format_for(&mut self, row: &Row) -> Result<(), Fault> {
        if self.unexpired.is_none() && row.uses_expiry() {
            save(&mut self.disk, FORMAT, &FORMAT_WITH_EXPIRY)?;
            self.unexpired = Some(Position::default());
        }
        Ok(())
    }

    /// Adds the index entry of a row that is about to be stored. A crash keeps a prefix of the
    /// changes, so no row is ever without its entry.
    pub(super) fn add_deadline(&mut self, address: &Address, row: &Row) -> Result<(), Fault> {
        self.raise_format_for(row)?;
        let Some(position) = Position::of(address, Some(row)) else { return Ok(()) };
        self.disk.set(&position.key(), Some(&[]))?;
        self.unexpired = self.unexpired.take().min(Some(position));
        Ok(())
    }

    /// Removes the index entry of a row that was replaced, unless the new row shares it.
    pub(super) fn remove_deadline(
        &mut self,
        address: &Address,
        old: Option<&Row>,
        new: Option<&Row>,
    ) -> Result<(), Fault> {
        match Position::of(address, old) {
            Some(old) if Position::of(address, new).as_ref() != Some(&old) => {
                self.disk.set(&old.key(), None)
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Expires a page of the rows that are due at `now_ms`. Returns false if none can be due.
    pub(super) fn expire(&mut self, now_ms: u64) -> Result<bool, Fault> {
        let from = self.unexpired.as_ref().filter(|from| from.deadline_ms <= now_ms);
        let Some(from) = from.filter(|_| self.space.takes_deletions) else { return Ok(false) };

        let mut next = Position::before(now_ms + LOOKAHEAD_MS);
        let mut due = Vec::new();
        self.disk.scan(from.key()..next.key(), &mut |key, _| {
            let position = Position::read(key)?;
            let goes_on =
                position.deadline_ms <= now_ms && due.len() < self.config.page_rows.max(1);
            if goes_on {
                due.push(position);
            } else {
                next = position;
            }
            Ok(goes_on)
        })?;

        // Set first, because a sibling's later deadline may move the position back.
        self.unexpired = Some(next);
        self.read_bytes.set(0);
        for position in due {
            if self.read_bytes.get() > MAX_READ_BYTES {
                // Jobs must not wait for a whole page of large values.
                self.unexpired = Some(position);
                break;
            }
            self.expire_row(&position, now_ms)?;
        }
        Ok(true)
    }

    fn expire_row(&mut self, position: &Position, now_ms: u64) -> Result<(), Fault> {
        let old = self.row(&position.address)?;
        if Position::of(&position.address, old.as_ref()).as_ref() != Some(position) {
            // A crash has separated the entry from its row.
            return self.disk.set(&position.key(), None);
        }

        let mut new = old.clone().expect("the entry has a row");
        new.expire(now_ms, self.meta.ring.round);

        // Without a tombstone, an owner that missed the write would spread the value before it.
        let is_kept = new.has_values() || self.config.rules.expiry_leaves_tombstone();
        self.replace(&position.address, old.as_ref(), is_kept.then_some(&new))
    }
}
