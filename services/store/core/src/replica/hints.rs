//! Hints: rows that a replica keeps until all their owners have them.
//!
//! A replica that owns the row itself stores only a marker, a hint with an empty row, and hands
//! off its own copy. A lost marker costs no data, because repair finds that copy too.

use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::disk::{HINTS, PAGE_BYTES, load, page};
use super::{Disk, Fault, Replica};
use crate::config::MAX_HINT_BYTES;
use crate::row::Dot;
use crate::{Address, DiskIncarnation, Outcome, Refusal, Row, Write};

/// A row that waits to be handed off.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Hint {
    /// The round of its last change.
    round: u64,
    /// The incarnation under which this node created versions in this hint. Used nowhere else.
    incarnation: Option<DiskIncarnation>,
    row: Row,
}

impl Hint {
    fn is_marker(&self) -> bool {
        self.row == Row::default()
    }
}

impl<D: Disk> Replica<D> {
    pub(super) fn has_room_for_hints(&self) -> bool {
        self.holdings.hints < self.config.max_hints
            && self.hint_bytes < MAX_HINT_BYTES.min(self.space.room_bytes / 4)
    }

    pub(super) fn add_hint(&mut self, address: &Address, row: Row) -> Result<(), Fault> {
        let mut hint = self.hint(address)?.unwrap_or_default();
        if hint.is_marker() && self.serves(address) {
            self.merge(address, row)?;
        } else {
            hint.row.merge(&row, self.config.rules);
        }
        self.set_hint(address, Some(hint))
    }

    /// Creates a version as a stand-in, under the new `incarnation`. A stand-in does not
    /// remember its earlier writes to this key, and a dot of its own incarnation would cover them
    /// all. The version waits for its sync, because only the hint records its number.
    pub(super) fn write_hint(
        &mut self,
        address: &Address,
        write: Write,
        incarnation: DiskIncarnation,
    ) -> Result<Outcome, Fault> {
        let mut hint = self.hint(address)?.unwrap_or_default();
        let dot = Dot { incarnation: *hint.incarnation.get_or_insert(incarnation), number: 1 };
        hint.row.write(write, dot, self.meta.ring.round);
        if hint.row.is_crowded() {
            return Ok(Outcome::Refused(Refusal::Crowded));
        }
        self.set_hint(address, Some(hint.clone()))?;
        Ok(Outcome::Row(hint.row))
    }

    /// A page of the rows to hand off, beginning at `from`.
    pub(super) fn hints(&self, from: Address) -> Result<Outcome, Fault> {
        let (hints, until) = page(&self.disk, HINTS, &[from..Address::END], self.config.page_rows)?;
        let (mut rows, mut bytes) = (Vec::<(Address, Row)>::new(), 0);
        for (address, hint) in hints {
            if bytes >= PAGE_BYTES && rows.last().is_some_and(|(last, _)| last.hash != address.hash)
            {
                return Ok(Outcome::Rows(rows, Address { key: Bytes::new(), ..address }));
            }
            let hint = self.unless_expired(hint);
            let row = match hint.is_marker() && self.serves(&address) {
                true => self.row(&address)?.unwrap_or_default(),
                false => hint.row,
            };
            bytes += address.key.len() + row.stored_bytes();
            rows.push((address, row));
        }
        Ok(Outcome::Rows(rows, until))
    }

    /// Removes a hint that was handed off with this checksum, unless it has gained data since.
    pub(super) fn remove_hint(&mut self, address: &Address, checksum: u64) -> Result<(), Fault> {
        match self.hint(address)? {
            Some(hint) if hint.is_marker() || hint.row.checksum() == checksum => {
                self.set_hint(address, None)
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Adds `row` to the hint at `address`, for a handoff in `round`.
    pub(super) fn hint_for_round(
        &mut self,
        address: &Address,
        row: &Row,
        round: u64,
    ) -> Result<(), Fault> {
        let mut hint = self.hint(address)?.unwrap_or_default();
        hint.row.merge(row, self.config.rules);
        self.set_hint(address, Some(Hint { round, ..hint }))
    }

    /// Renews the hints of the keyspaces that are kept for a handoff in `round`, and removes the rest.
    pub(super) fn renew_hints(
        &mut self,
        is_kept: &dyn Fn(u8) -> bool,
        round: u64,
    ) -> Result<(), Fault> {
        let mut from = Address::FIRST;
        while from < Address::END {
            let (hints, until) =
                page(&self.disk, HINTS, &[from..Address::END], self.config.page_rows)?;
            for (address, hint) in hints {
                let hint = Hint { round, ..self.unless_expired(hint) };
                self.set_hint(&address, is_kept(address.keyspace).then_some(hint))?;
            }
            from = until;
        }
        Ok(())
    }

    fn hint(&self, address: &Address) -> Result<Option<Hint>, Fault> {
        Ok(load(&self.disk, &address.within(HINTS))?.map(|hint| self.unless_expired(hint)))
    }

    /// A hint outlives the next round only on a node that has left the ring. Its row may have been
    /// deleted and forgotten since.
    fn unless_expired(&self, hint: Hint) -> Hint {
        if hint.round + 1 < self.meta.ring.round { Hint::default() } else { hint }
    }

    /// Sets or removes a hint. Every change of a hint goes through here.
    fn set_hint(&mut self, address: &Address, hint: Option<Hint>) -> Result<(), Fault> {
        let key = address.within(HINTS);
        if let Some(old_bytes) = self.disk.get(&key)?.map(|old| old.as_ref().len()) {
            self.holdings.hints -= 1;
            self.hint_bytes -= (key.len() + old_bytes) as u64;
        }
        let Some(hint) = hint else { return self.disk.set(&key, None) };
        self.raise_format_for(&hint.row)?;
        let mut value = Vec::new();
        let round = hint.round.max(self.meta.ring.round);
        synod_codec::encode(&Hint { round, ..hint }, &mut value);
        let bytes = (key.len() + value.len()) as u64;
        self.holdings.hints += 1;
        self.hint_bytes += bytes;
        self.space.room_bytes = self.space.room_bytes.saturating_sub(bytes);
        self.disk.set(&key, Some(&value))
    }
}
