//! Estimates the memory and the time that a command takes, so that a server can refuse or delay it
//! before it is proposed. No result of a command depends on these figures.

use bytes::Bytes;
use synod_codec::decode;

use crate::key::Key;
use crate::keys::Keys;
use crate::limits::MAX_RANGE_ENTRIES;
use crate::message::{self, Action, Command, Span};
use crate::mvcc::{Change, Delete, Import, KeyValue, Op, Put, Txn, Write};
use crate::past::Lookup;
use crate::reads::Budget;
use crate::{Store, wire};

/// The memory of a key beside its bytes: its record, and its share of a half-filled tree node.
const KEY_BYTES: usize = 256;
/// The memory of a lease, with the leader's timer. The root of its tree of keys takes as much again.
const LEASE_BYTES: usize = 256;
/// The memory that attaches a key to its lease.
const ATTACHMENT_BYTES: usize = 96;
/// A deleted key counts as this many examined keys, because it changes the tree and adds an event.
const DELETION_WEIGHT: usize = 10;

/// The needs of a command, as far as they do not depend on the state.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Demand {
    /// The memory that the command may add. 0 if it only deletes, renews or reads.
    pub growth_bytes: usize,
    /// Whether the time to apply the command depends on the number of keys: see [`Store::work`].
    pub has_ranges: bool,
}

impl Demand {
    /// The demand of an encoded [`Command`]. A write of one key is not decoded.
    pub fn of_command(command: &[u8]) -> Self {
        // The variant indexes of `message::Op`.
        const PUT: u8 = 0;
        const APPEND: u8 = 1;
        const DELETE: u8 = 2;
        const CAS: u8 = 3;
        let one_key = Self { growth_bytes: KEY_BYTES + command.len(), has_ranges: false };
        match wire::op_of_write(command) {
            Some(PUT | APPEND | CAS) => one_key,
            Some(DELETE) => Self::default(),
            _ => match decode(command) {
                Ok(Command::Write { op: message::Op::Txn(txn), .. }) => Self::of_plain_txn(&txn),
                // The variant index has an encoding that is longer than needed.
                Ok(Command::Write { .. }) => one_key,
                Ok(Command::Apply(write) | Command::Once { write, .. }) => Self::of_write(&write),
                Ok(_) | Err(_) => Self::default(),
            },
        }
    }

    pub fn of_write(write: &Write) -> Self {
        let mut demand = Self::default();
        match write {
            Write::Put(put) => demand.add_put(put),
            Write::Delete(delete) => demand.add_span(&delete.keys),
            Write::Txn(txn) => demand.add_txn(txn),
            Write::Grant { .. } => demand.growth_bytes = LEASE_BYTES,
            Write::Revoke { .. } => demand.has_ranges = true,
            Write::Import(Import::Load { leases, keys, .. }) => {
                let pairs_bytes: usize = keys.iter().map(KeyValue::size_bytes).sum();
                demand.growth_bytes =
                    LEASE_BYTES * leases.len() + KEY_BYTES * keys.len() + pairs_bytes;
            }
            Write::Import(Import::Advance { leases, changes, .. }) => {
                let growth = |change: &Change| match change {
                    Change::Put(key) => KEY_BYTES + key.size_bytes(),
                    Change::Delete(..) => 0,
                };
                demand.growth_bytes =
                    LEASE_BYTES * leases.len() + changes.iter().map(growth).sum::<usize>();
            }
            Write::KeepAlive { .. }
            | Write::Compact { .. }
            | Write::Defragment
            | Write::Configure(_)
            | Write::Import(_) => {}
        }
        demand
    }

    fn of_plain_txn(txn: &message::Txn) -> Self {
        let mut demand = Self::default();
        txn.compares.iter().for_each(|compare| demand.add_span(&compare.keys));
        for action in txn.success.iter().chain(&txn.failure) {
            match action {
                Action::Put { key, value, .. } => {
                    demand.growth_bytes += KEY_BYTES + key.len() + value.len();
                }
                Action::Get { keys, .. } | Action::Delete { keys, .. } => demand.add_span(keys),
            }
        }
        demand
    }

    fn add_txn(&mut self, txn: &Txn) {
        txn.compares.iter().for_each(|compare| self.add_span(&compare.keys));
        for op in txn.success.iter().chain(&txn.failure) {
            match op {
                // A read at an old revision is charged for all later events.
                Op::Range(range) if range.revision != 0 => self.has_ranges = true,
                Op::Range(range) => self.add_span(&range.keys),
                Op::Put(put) => self.add_put(put),
                Op::Delete(delete) => self.add_span(&delete.keys),
                Op::Txn(nested) => self.add_txn(nested),
            }
        }
    }

    fn add_put(&mut self, put: &Put) {
        self.growth_bytes += KEY_BYTES + put.key.len() + put.value.as_ref().map_or(0, Bytes::len);
    }

    fn add_span(&mut self, keys: &Span) {
        self.has_ranges |= matches!(keys, Span::Range { .. });
    }
}

impl Store {
    /// Estimates the time to apply an encoded command now, in examined keys. The estimate itself
    /// examines a small multiple of `max_keys`, so a result above that is only a lower bound.
    ///
    /// Returns `None` if comparisons and unbounded reads alone examine more than `max_keys` keys.
    pub fn work(&self, command: &[u8], max_keys: usize) -> Option<usize> {
        let mut tally =
            Tally { keys: &self.keys, budget: Budget(max_keys), max_keys, other_work: 0 };
        match decode(command) {
            Ok(Command::Write { op: message::Op::Txn(txn), .. }) => tally.add_plain_txn(&txn)?,
            Ok(Command::Apply(write) | Command::Once { write, .. }) => match &write {
                Write::Txn(txn) => tally.add_txn(txn)?,
                Write::Delete(delete) => tally.add(self.keys.within(&delete.keys), DELETION_WEIGHT),
                Write::Revoke { lease } => {
                    tally.add(self.keys.leases.keys(*lease), DELETION_WEIGHT);
                }
                _ => {}
            },
            Ok(_) | Err(_) => {}
        }
        Some(max_keys - tally.budget.0 + tally.other_work)
    }

    /// Whether an encoded command may delete more than `max_keys` keys, or adds a key to a lease that
    /// has as many. Both branches of a transaction count. A revocation is never too large.
    pub fn has_too_many_keys(&self, command: &[u8], max_keys: usize) -> bool {
        if self.keys() < max_keys {
            return false;
        }
        // The store itself limits the size of plain transactions.
        let Ok(Command::Apply(write) | Command::Once { write, .. }) = decode(command) else {
            return false;
        };

        let overfills = |put: &Put| {
            let keys = put.lease.and_then(|id| self.keys.leases.attached.by_lease().get(&id));
            keys.is_some_and(|keys| {
                keys.len() >= max_keys && keys.get(&Key::from(&put.key)).is_none()
            })
        };
        let mut left = max_keys;
        let mut exceeds = |delete: &Delete| {
            let Span::Range { start, end } = &delete.keys else { return false };
            let end = end.as_ref().map(Key::from);
            let count = self.keys.records.count(&Key::from(start), end.as_ref());
            let is_exceeded = count > left;
            left = left.saturating_sub(count);
            is_exceeded
        };
        match &write {
            Write::Put(put) => overfills(put),
            Write::Delete(delete) => exceeds(delete),
            Write::Txn(txn) => txn.any(&mut |op| match op {
                Op::Put(put) => overfills(put),
                Op::Delete(delete) => exceeds(delete),
                Op::Range(_) | Op::Txn(_) => false,
            }),
            _ => false,
        }
    }

    pub fn leased_keys(&self) -> usize {
        self.keys.leases.attached.len()
    }
}

/// Adds up the work of a command. Both branches of a transaction count, because the state may change
/// before it is applied.
struct Tally<'a> {
    keys: &'a Keys,
    /// The keys that comparisons and unbounded reads may still examine.
    budget: Budget,
    max_keys: usize,
    /// The work of deletions and bounded reads, which may exceed `max_keys`.
    other_work: usize,
}

impl Tally<'_> {
    fn add(&mut self, keys: impl Iterator, weight: usize) {
        let max_counted = self.max_keys.saturating_sub(self.other_work) / weight + 1;
        self.other_work += weight * keys.take(max_counted).count();
    }

    fn add_plain_txn(&mut self, txn: &message::Txn) -> Option<()> {
        // The store rejects an invalid transaction at once, with a better reason.
        if crate::txn::check(txn).is_err() {
            return Some(());
        }
        let stored = self.keys;
        stored.compare(&txn.compares, &mut self.budget.0)?;
        for action in txn.success.iter().chain(&txn.failure) {
            match action {
                Action::Put { .. } => {}
                Action::Get { keys, limit } => {
                    let limit = (*limit).min(MAX_RANGE_ENTRIES as u64) as usize;
                    self.add(stored.within(keys).take(limit), 1);
                }
                Action::Delete { keys, .. } => self.add(stored.within(keys), DELETION_WEIGHT),
            }
        }
        Some(())
    }

    fn add_txn(&mut self, txn: &Txn) -> Option<()> {
        let stored = self.keys;
        for compare in &txn.compares {
            stored.satisfies(compare, &mut self.budget).ok()?;
        }
        for op in txn.success.iter().chain(&txn.failure) {
            match op {
                Op::Range(range) if stored.check_revision(range.revision).is_ok() => {
                    stored.page(range, Lookup::Replicated, &mut self.budget).ok()?;
                }
                Op::Range(_) | Op::Put(_) => {}
                Op::Delete(delete) => self.add(stored.within(&delete.keys), DELETION_WEIGHT),
                Op::Txn(nested) => self.add_txn(nested)?,
            }
        }
        Some(())
    }
}

impl Keys {
    /// The memory of the keys and leases. The history has a limit of its own. If it counted here, a
    /// deletion would free nothing.
    pub(crate) fn memory_bytes(&self) -> usize {
        size_of::<Self>()
            + self.size_bytes
            + KEY_BYTES * self.records.len()
            + LEASE_BYTES * (self.leases.table.len() + self.leases.attached.by_lease().len())
            + ATTACHMENT_BYTES * self.leases.attached.len()
            + self.staged.as_ref().map_or(0, |staged| staged.keys.memory_bytes())
    }
}
