//! Nested transactions: their types, their validation and their encoding.

use alloc::collections::BTreeSet;
use alloc::vec::{IntoIter, Vec};

use bytes::Bytes;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Delete, Error, Put, Range};
use crate::limits::{MAX_PAIR_BYTES, MAX_TXN_ACTIONS};
use crate::message::{Relation, Span};

/// Applies `success` if every comparison holds, and otherwise `failure`.
///
/// All comparisons, including nested ones, see the state before the transaction. Operations see the
/// effects of earlier ones.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Txn {
    /// The conditions. An empty list always holds.
    pub compares: Vec<Compare>,
    /// Operations applied in order if all comparisons hold.
    pub success: Vec<Op>,
    /// Operations applied in order if a comparison fails.
    pub failure: Vec<Op>,
}

/// An operation of a transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Op {
    /// Reads keys.
    Range(Range),
    /// Sets a key.
    Put(Put),
    /// Deletes keys.
    Delete(Delete),
    /// Applies a nested transaction.
    Txn(Txn),
}

/// A condition: each key of `keys` stands in `relation` to `target`.
///
/// An absent key has 0 in all numeric fields, and a comparison of its value never holds. An empty
/// range compares as one absent key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Compare {
    /// The keys, all of which must satisfy the condition.
    pub keys: Span,
    /// The comparison operator.
    pub relation: Relation,
    /// The compared field and the operand.
    pub target: Target,
}

/// The field that a comparison reads, with the operand. Numbers are signed, as in etcd.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Target {
    /// The value, compared bytewise.
    Value(Bytes),
    /// The number of writes since the key was created.
    Version(i64),
    /// The revision that created the key.
    Created(i64),
    /// The revision of the last change.
    Modified(i64),
    /// The id of the key's lease.
    Lease(i64),
}

impl Txn {
    /// Whether no branch, at any depth, contains a put or a deletion.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        !self.any(&mut |op| matches!(op, Op::Put(_) | Op::Delete(_)))
    }

    /// Whether `test` is true of an operation of any branch, at any depth.
    pub fn any(&self, test: &mut impl FnMut(&Op) -> bool) -> bool {
        let mut ops = self.success.iter().chain(&self.failure);
        ops.any(|op| test(op) || matches!(op, Op::Txn(nested) if nested.any(test)))
    }

    /// Validates the transaction independently of the store's state. The store also does this.
    ///
    /// # Errors
    /// [`Error::TooManyOps`], [`Error::EmptyKey`], [`Error::TooLarge`] or [`Error::DuplicateKey`].
    pub fn check(&self) -> Result<(), Error> {
        self.check_up_to(MAX_TXN_ACTIONS)
    }

    /// Like [`check`](Self::check), and allows `max_flat_ops` if no transaction is nested.
    ///
    /// # Errors
    /// As [`check`](Self::check).
    pub fn check_up_to(&self, max_flat_ops: usize) -> Result<(), Error> {
        // The search for conflicts is quadratic in the number of nested transactions.
        let is_flat = !self.success.iter().chain(&self.failure).any(|op| matches!(op, Op::Txn(_)));
        self.check_sizes(if is_flat { max_flat_ops } else { MAX_TXN_ACTIONS })?;
        for branch in [&self.success, &self.failure] {
            // A branch with one plain operation, the most common kind, cannot conflict.
            if !matches!(branch[..], [] | [Op::Range(_) | Op::Put(_) | Op::Delete(_)]) {
                Changes::of(branch)?;
            }
        }
        Ok(())
    }

    /// A nested transaction may use what the longest list of its parent leaves of `max_ops`.
    fn check_sizes(&self, max_ops: usize) -> Result<(), Error> {
        let longest = self.compares.len().max(self.success.len()).max(self.failure.len());
        let max_ops = max_ops.checked_sub(longest).ok_or(Error::TooManyOps)?;
        self.compares.iter().try_for_each(|compare| compare.keys.check())?;
        self.success.iter().chain(&self.failure).try_for_each(|op| match op {
            Op::Range(Range { keys, .. }) | Op::Delete(Delete { keys, .. }) => keys.check(),
            Op::Put(put) => put.check(),
            Op::Txn(nested) => nested.check_sizes(max_ops),
        })
    }
}

impl Put {
    #[doc(hidden)]
    #[inline]
    pub fn check(&self) -> Result<(), Error> {
        match (self.key.len(), self.value.as_ref().map_or(0, Bytes::len)) {
            (0, _) => Err(Error::EmptyKey),
            (key, value) if key + value > MAX_PAIR_BYTES => Err(Error::TooLarge),
            _ => Ok(()),
        }
    }
}

impl Span {
    #[doc(hidden)]
    #[inline]
    pub fn check(&self) -> Result<(), Error> {
        match self {
            Self::One(key) if key.is_empty() => Err(Error::EmptyKey),
            Self::One(_) | Self::Range { .. } => Ok(()),
        }
    }
}

/// The keys that a branch may set, and the keys that it may delete.
#[derive(Default)]
struct Changes<'a> {
    puts: BTreeSet<&'a Bytes>,
    deletes: Vec<&'a Span>,
}

impl<'a> Changes<'a> {
    /// Collects the changes of `branch`, and fails on the conflicts that etcd refuses.
    ///
    /// etcd accepts two kinds of conflict: a put within a deletion that has no upper bound, and a
    /// nested put within a deletion of a later nested transaction. Both are applied in order.
    fn of(branch: &'a [Op]) -> Result<Self, Error> {
        let mut changes = Self::default();
        for op in branch {
            if let Op::Delete(Delete { keys, .. }) = op
                && !matches!(keys, Span::Range { end: None, .. })
            {
                changes.deletes.push(keys);
            }
        }
        for op in branch {
            if let Op::Txn(nested) = op {
                let (success, failure) = (Self::of(&nested.success)?, Self::of(&nested.failure)?);
                // Only one of the two branches runs, so they may set the same key.
                changes.add_puts(success.puts.union(&failure.puts).copied().collect())?;
                changes.deletes.extend(success.deletes.into_iter().chain(failure.deletes));
            }
        }
        let mut own = BTreeSet::new();
        for op in branch {
            if matches!(op, Op::Put(put) if !own.insert(&put.key)) {
                return Err(Error::DuplicateKey);
            }
        }
        changes.add_puts(own)?;
        Ok(changes)
    }

    fn add_puts(&mut self, mut puts: BTreeSet<&'a Bytes>) -> Result<(), Error> {
        let is_hit = |keys: &&Span| {
            puts.range::<&Bytes, _>(keys.start()..).next().is_some_and(|key| keys.contains(key))
        };
        if !puts.is_empty() && (!self.puts.is_disjoint(&puts) || self.deletes.iter().any(is_hit)) {
            return Err(Error::DuplicateKey);
        }
        self.puts.append(&mut puts);
        Ok(())
    }
}

/// An item of an encoded transaction. A transaction is a flat list in which each `Txn` item is
/// followed by the items of its branches. A recursive encoding would let a deeply nested command
/// overflow the stack of every node that decodes it.
#[derive(Serialize, Deserialize)]
enum Item<C, R, P, D> {
    Txn { compares: C, success: usize, failure: usize },
    Range(R),
    Put(P),
    Delete(D),
}

type BorrowedItem<'a> = Item<&'a [Compare], &'a Range, &'a Put, &'a Delete>;
type OwnedItem = Item<Vec<Compare>, Range, Put, Delete>;

fn flatten<'a>(txn: &'a Txn, items: &mut Vec<BorrowedItem<'a>>) {
    let Txn { compares, success, failure } = txn;
    items.push(Item::Txn { compares, success: success.len(), failure: failure.len() });
    for op in success.iter().chain(failure) {
        match op {
            Op::Range(range) => items.push(Item::Range(range)),
            Op::Put(put) => items.push(Item::Put(put)),
            Op::Delete(delete) => items.push(Item::Delete(delete)),
            Op::Txn(nested) => flatten(nested, items),
        }
    }
}

/// Takes one operation from `items`. `None` if they end early or nest more than `max_depth` deep.
fn unflatten(items: &mut IntoIter<OwnedItem>, max_depth: usize) -> Option<Op> {
    Some(match items.next()? {
        Item::Range(range) => Op::Range(range),
        Item::Put(put) => Op::Put(put),
        Item::Delete(delete) => Op::Delete(delete),
        Item::Txn { compares, success, failure } => {
            let max_depth = max_depth.checked_sub(1)?;
            let mut txn = Txn { compares, ..Txn::default() };
            for (branch, len) in [(&mut txn.success, success), (&mut txn.failure, failure)] {
                for _ in 0..len {
                    branch.push(unflatten(items, max_depth)?);
                }
            }
            Op::Txn(txn)
        }
    })
}

impl Serialize for Txn {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut items = Vec::new();
        flatten(self, &mut items);
        items.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Txn {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut items = Vec::<OwnedItem>::deserialize(deserializer)?.into_iter();
        // Every level but the last uses at least one of the allowed operations.
        match unflatten(&mut items, MAX_TXN_ACTIONS + 1) {
            Some(Op::Txn(txn)) if items.len() == 0 => Ok(txn),
            _ => Err(D::Error::custom("the items do not form a transaction")),
        }
    }
}
