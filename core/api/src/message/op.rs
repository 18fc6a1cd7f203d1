//! Write operations. `keys` implements them; transactions are defined in [`txn`](super::txn).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Revision, Txn};

/// A change: to one key, or to several at once.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Op {
    /// Set the value.
    Put {
        /// The key to set.
        key: Bytes,
        /// The new value.
        value: Bytes,
    },
    /// Add to the end of the value; an absent key counts as empty.
    Append {
        /// The key to append to.
        key: Bytes,
        /// The bytes to append.
        value: Bytes,
    },
    /// Remove the key.
    Delete {
        /// The key to remove.
        key: Bytes,
    },
    /// Compare and swap: set the value if the key is as expected.
    Cas {
        /// The key to set.
        key: Bytes,
        /// The condition for the swap.
        expect: Expect,
        /// The new value.
        value: Bytes,
    },
    /// Compare, then apply one of two branches at a single revision.
    Txn(Txn),
}

/// The condition of a compare-and-swap.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Expect {
    /// No such key.
    Absent,
    /// Exactly this value.
    Value(Bytes),
    /// Exactly this modification revision.
    Revision(Revision),
}

impl Op {
    /// The total size of the operation's keys and values, in bytes.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        match self {
            Self::Put { key, value } | Self::Append { key, value } => key.len() + value.len(),
            Self::Delete { key } => key.len(),
            Self::Cas { key, expect, value } => {
                let expect = match expect {
                    Expect::Value(expect) => expect.len(),
                    Expect::Absent | Expect::Revision(_) => 0,
                };
                key.len() + expect + value.len()
            }
            Self::Txn(txn) => txn.size_bytes(),
        }
    }
}
