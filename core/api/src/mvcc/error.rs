//! The errors of [`Write`](super::Write)s and [`Read`](super::Read)s.

use core::fmt;

use serde::{Deserialize, Serialize};

use crate::limits::{
    MAX_ANSWER_BYTES, MAX_DELETED_KEYS, MAX_PAIR_BYTES, MAX_TTL_S, MAX_TXN_ACTIONS,
};
use crate::message::Revision;

/// The reason why a request failed. Nothing was changed.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Error {
    /// The cluster is below the feature level of the request.
    NotUpgraded,
    /// A single key is empty.
    EmptyKey,
    /// A key and its value exceed [`MAX_PAIR_BYTES`].
    TooLarge,
    /// A transaction exceeds [`MAX_TXN_ACTIONS`], counted as in etcd.
    TooManyOps,
    /// A transaction may set a key twice, or set and delete it.
    DuplicateKey,
    /// A put keeps the value or the lease of a key that does not exist.
    KeyNotFound,
    /// The revision is no longer retained.
    Compacted {
        /// The oldest readable revision.
        oldest: Revision,
    },
    /// The store has not reached the revision.
    FutureRevision,
    /// The lease does not exist.
    LeaseNotFound,
    /// A lease with this id exists.
    LeaseExists,
    /// The time to live exceeds [`MAX_TTL_S`].
    TtlTooLarge,
    /// The alarm [`NoSpace`](super::Alarm::NoSpace) is raised, or the memory quota is used up.
    NoSpace,
    /// The alarm [`Corrupt`](super::Alarm::Corrupt) is raised.
    Corrupt,
    /// The request examines too many keys. Any single range is within the limit.
    TooExpensive,
    /// The answer exceeds [`MAX_ANSWER_BYTES`], the limit of the native protocol.
    AnswerTooLarge,
    /// A read contains a put or a deletion.
    NotReadOnly,
    /// A setting is outside its bounds.
    BadSetting,
    /// An import found keys or leases in the store, or a revision above its own.
    NotEmpty,
    /// The import has ended: it was finished, discarded, or replaced by another one.
    NoImport,
    /// An import has a key with impossible revisions, or not the announced number of keys.
    BadImport,
    /// A deletion or a lease would exceed [`MAX_DELETED_KEYS`]. No command in the log has this result.
    TooManyKeys,
    /// The store serves no keys while an import [follows](super::Import::Follow) its source.
    Following,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotUpgraded => write!(
                f,
                "this needs a higher feature level, which the cluster reaches once every node is \
                 upgraded and running"
            ),
            Self::EmptyKey => write!(f, "a key must not be empty"),
            Self::TooLarge => write!(f, "a key and its value have at most {MAX_PAIR_BYTES} bytes"),
            Self::TooManyOps => write!(
                f,
                "a transaction has at most {MAX_TXN_ACTIONS} comparisons or operations per \
                 branch, summed over its levels of nesting"
            ),
            Self::DuplicateKey => {
                write!(f, "a transaction sets each key at most once, and deletes none that it sets")
            }
            Self::KeyNotFound => write!(f, "the key does not exist"),
            Self::Compacted { oldest } => {
                write!(f, "the revision is compacted; the oldest readable one is {oldest}")
            }
            Self::FutureRevision => write!(f, "the store has not reached the revision"),
            Self::LeaseNotFound => write!(f, "the lease does not exist or has expired"),
            Self::LeaseExists => write!(f, "a lease with this id exists"),
            Self::TtlTooLarge => write!(f, "a lease lasts at most {MAX_TTL_S} seconds"),
            Self::NoSpace => {
                write!(f, "the alarm NOSPACE is raised, or the memory quota is used up")
            }
            Self::Corrupt => write!(f, "the alarm CORRUPT is raised"),
            Self::TooExpensive => write!(f, "the request examines too many keys; split it"),
            Self::AnswerTooLarge => {
                write!(f, "the answer would exceed {MAX_ANSWER_BYTES} bytes; request fewer keys")
            }
            Self::NotReadOnly => write!(f, "a read must not contain a put or a deletion"),
            Self::BadSetting => write!(f, "the setting is outside its bounds"),
            Self::NotEmpty => write!(
                f,
                "an import needs a store without keys and leases, at a revision no higher than \
                 that of the source"
            ),
            Self::TooManyKeys => write!(
                f,
                "a write deletes at most {MAX_DELETED_KEYS} keys, and a lease has at most as many, \
                 because all other writes wait for a deletion: use smaller ranges, or more leases"
            ),
            Self::Following => write!(
                f,
                "the store follows another cluster, and serves no keys until `synod kv import \
                 --switch-over`"
            ),
            Self::NoImport => write!(f, "a write or another import has ended the import"),
            Self::BadImport => write!(f, "the imported keys are inconsistent or incomplete"),
        }
    }
}

impl core::error::Error for Error {}
