//! Transactions: comparisons, a success branch and a failure branch.
//!
//! The semantics are etcd's (etcd: `api/etcdserverpb/rpc.proto`, `TxnRequest`), with two
//! restrictions: changes and responses are limited in bytes, and transactions do not nest.

use alloc::vec::Vec;
use core::cmp::Ordering;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Entry, Revision, Span};

/// If every comparison holds, do `success`, else `failure`; all of it at one revision, or none of it.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Txn {
    /// The conditions. An empty list always holds.
    pub compares: Vec<Compare>,
    /// Actions applied in order if all comparisons hold.
    pub success: Vec<Action>,
    /// Actions applied in order if a comparison fails.
    pub failure: Vec<Action>,
}

/// A condition: each key of `keys` stands in `relation` to `target`.
///
/// An absent key compares with version, creation revision and modification revision 0, so `version
/// = 0` tests for absence. A comparison of its value never holds. An empty range compares as one
/// absent key.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Compare {
    /// The keys, all of which must satisfy the condition.
    pub keys: Span,
    /// The comparison operator.
    pub relation: Relation,
    /// The compared field and the operand.
    pub target: Target,
}

/// A comparison operator.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Relation {
    /// The field equals the operand.
    Equal,
    /// The field differs from the operand.
    NotEqual,
    /// The field is less than the operand. Values compare bytewise.
    Less,
    /// The field is greater than the operand. Values compare bytewise.
    Greater,
}

impl Relation {
    /// Whether a field that compares so with the operand satisfies the relation.
    #[doc(hidden)]
    #[inline]
    pub fn accepts(self, ordering: Ordering) -> bool {
        match self {
            Self::Equal => ordering.is_eq(),
            Self::NotEqual => ordering.is_ne(),
            Self::Less => ordering.is_lt(),
            Self::Greater => ordering.is_gt(),
        }
    }
}

/// The field that a comparison reads, with the operand.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Target {
    /// Compares the key's value with these bytes.
    Value(Bytes),
    /// The number of changes since the key was created.
    Version(u64),
    /// The revision that created the key.
    Created(Revision),
    /// The revision of the last change.
    Modified(Revision),
}

/// A step of a transaction. Later actions see the effects of earlier ones.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Action {
    /// Set the value. No key may be set twice, or be set and deleted, in one branch.
    Put {
        key: Bytes,
        value: Bytes,
        prev: bool,
    },
    Get {
        keys: Span,
        limit: u64,
    },
    Delete {
        keys: Span,
        prev: bool,
    },
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct TxnDone {
    /// The store's revision after the transaction. The revision is new only if something changed.
    pub revision: Revision,
    /// Whether all comparisons held.
    pub succeeded: bool,
    /// The result of each action of the branch, in order.
    pub results: Vec<Done>,
}

/// The result of one action of a transaction.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Done {
    /// The key is set.
    Put {
        /// The previous entry, if it was requested and the key existed.
        prev: Option<Entry>,
    },
    /// The result of a read.
    Get {
        /// The keys and their entries, in order.
        entries: Vec<(Bytes, Entry)>,
        /// Whether there are more than the limit or the bounds allowed.
        more: bool,
    },
    /// The keys are gone.
    Delete {
        /// The number of deleted keys.
        deleted: u64,
        /// The deleted entries, if they were requested.
        prev: Vec<(Bytes, Entry)>,
    },
}

impl Txn {
    /// Size of the keys and values in bytes, plus a fixed overhead per comparison and action.
    #[inline]
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        let compares = self.compares.iter().map(|compare| {
            let target = match &compare.target {
                Target::Value(value) => value.len(),
                Target::Version(_) | Target::Created(_) | Target::Modified(_) => 8,
            };
            compare.keys.size_bytes() + target
        });
        let actions = self.success.iter().chain(&self.failure).map(|action| match action {
            Action::Put { key, value, .. } => key.len() + value.len(),
            Action::Get { keys, .. } | Action::Delete { keys, .. } => keys.size_bytes(),
        });
        const OVERHEAD_BYTES: usize = 24;
        compares.chain(actions).map(|bytes| bytes + OVERHEAD_BYTES).sum()
    }
}

impl TxnDone {
    /// Size of the keys and values in bytes, plus a fixed overhead per result.
    pub fn size_bytes(&self) -> usize {
        let entries = self.results.iter().flat_map(|done| match done {
            Done::Put { .. } => &[][..],
            Done::Get { entries, .. } | Done::Delete { prev: entries, .. } => entries,
        });
        let entries = entries.map(|(key, entry)| key.len() + entry.size_bytes());
        let prevs = self.results.iter().map(|done| match done {
            Done::Put { prev } => 64 + prev.as_ref().map_or(0, Entry::size_bytes),
            Done::Get { .. } | Done::Delete { .. } => 64,
        });
        entries.chain(prevs).sum()
    }
}
