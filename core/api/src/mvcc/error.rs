//! The errors of [`Write`](super::Write)s and [`Read`](super::Read)s.

use serde::{Deserialize, Serialize};

use crate::limits::{
    MAX_ANSWER_BYTES, MAX_DELETED_KEYS, MAX_PAIR_BYTES, MAX_TTL_S, MAX_TXN_ACTIONS,
};
use crate::message::Revision;

/// The reason why a request failed. Nothing was changed.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The cluster is below the feature level of the request.
    #[error(
        "this needs a higher feature level, which the cluster reaches once every node is upgraded \
         and running"
    )]
    NotUpgraded,
    /// A single key is empty.
    #[error("a key must not be empty")]
    EmptyKey,
    /// A key and its value exceed [`MAX_PAIR_BYTES`].
    #[error("a key and its value have at most {MAX_PAIR_BYTES} bytes")]
    TooLarge,
    /// A transaction exceeds [`MAX_TXN_ACTIONS`], counted as in etcd.
    #[error(
        "a transaction has at most {MAX_TXN_ACTIONS} comparisons or operations per branch, summed \
         over its levels of nesting"
    )]
    TooManyOps,
    /// A transaction may set a key twice, or set and delete it.
    #[error("a transaction sets each key at most once, and deletes none that it sets")]
    DuplicateKey,
    /// A put keeps the value or the lease of a key that does not exist.
    #[error("the key does not exist")]
    KeyNotFound,
    /// The revision is no longer retained.
    #[error("the revision is compacted; the oldest readable one is {oldest}")]
    Compacted {
        /// The oldest readable revision.
        oldest: Revision,
    },
    /// The store has not reached the revision.
    #[error("the store has not reached the revision")]
    FutureRevision,
    /// The lease does not exist.
    #[error("the lease does not exist or has expired")]
    LeaseNotFound,
    /// A lease with this id exists.
    #[error("a lease with this id exists")]
    LeaseExists,
    /// The time to live exceeds [`MAX_TTL_S`].
    #[error("a lease lasts at most {MAX_TTL_S} seconds")]
    TtlTooLarge,
    /// The alarm [`NoSpace`](super::Alarm::NoSpace) is raised, or the memory quota is used up.
    #[error("the alarm NOSPACE is raised, or the memory quota is used up")]
    NoSpace,
    /// The alarm [`Corrupt`](super::Alarm::Corrupt) is raised.
    #[error("the alarm CORRUPT is raised")]
    Corrupt,
    /// The request examines too many keys. Any single range is within the limit.
    #[error("the request examines too many keys; split it")]
    TooExpensive,
    /// The answer exceeds [`MAX_ANSWER_BYTES`], the limit of the native protocol.
    #[error("the answer would exceed {MAX_ANSWER_BYTES} bytes; request fewer keys")]
    AnswerTooLarge,
    /// A read contains a put or a deletion.
    #[error("a read must not contain a put or a deletion")]
    NotReadOnly,
    /// A setting is outside its bounds.
    #[error("the setting is outside its bounds")]
    BadSetting,
    /// An import found keys or leases in the store, or a revision above its own.
    #[error(
        "an import needs a store without keys and leases, at a revision no higher than that of \
         the source"
    )]
    NotEmpty,
    /// The import has ended: it was finished, discarded, or replaced by another one.
    #[error("a write or another import has ended the import")]
    NoImport,
    /// An import has a key with impossible revisions, or not the announced number of keys.
    #[error("the imported keys are inconsistent or incomplete")]
    BadImport,
    /// A deletion or a lease would exceed [`MAX_DELETED_KEYS`]. No command in the log has this result.
    #[error(
        "a write deletes at most {MAX_DELETED_KEYS} keys, and a lease has at most as many, \
         because all other writes wait for a deletion: use smaller ranges, or more leases"
    )]
    TooManyKeys,
    /// The store serves no keys while an import [follows](super::Import::Follow) its source.
    #[error(
        "the store follows another cluster, and serves no keys until `synod kv import \
         --switch-over`"
    )]
    Following,
}
