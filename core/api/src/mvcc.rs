//! Requests with etcd's data model: leases, reads at old revisions, compaction and nested
//! transactions. They use the same keys and revisions as the requests in [`message`](crate::message).
//!
//! A [`Write`] goes through the log, inside a [`Command`](crate::message::Command). A [`Read`] is
//! answered by `Store::evaluate`. Both end in a [`Reply`].
//!
//! The order of variants and fields is part of the log's format.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_lifecycle::FeatureLevel;

use crate::message::{Revision, Span};

mod error;
mod following;
mod key_value;
mod reply;
mod txn;

pub use error::Error;
pub use following::{Change, Checksum, Following, SWITCH_GAP};
pub use key_value::KeyValue;
pub use reply::{Done, LeaseInfo, Output, Page, Reply, Settings, Stats};
pub use txn::{Compare, Op, Target, Txn};

/// The feature level that added these requests. Below it, a [`Write`] in the log has no effect.
pub const LEVEL: FeatureLevel = FeatureLevel::LEASES;

/// Identifies a lease. Clients may choose any value except [`NO_LEASE`].
pub type LeaseId = i64;

pub const NO_LEASE: LeaseId = 0;

/// A request that may change the store. After an error, nothing has changed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Write {
    /// Sets a key. Returns [`Output::Put`].
    Put(Put),
    /// Restarts a lease's time to live. Returns [`Output::Renewed`].
    KeepAlive { lease: LeaseId },
    /// Deletes any number of keys at one revision. Returns [`Output::Delete`].
    Delete(Delete),
    /// Applies a transaction at one revision. Returns [`Output::Txn`].
    Txn(Txn),
    /// Creates a lease. Returns [`Output::Granted`].
    Grant {
        /// The id of the new lease. With [`NO_LEASE`], the store chooses a positive one.
        lease: LeaseId,
        /// The time to live in seconds. Raised to [`MIN_TTL_S`](crate::limits::MIN_TTL_S).
        ttl_s: u64,
    },
    /// Ends a lease and deletes its keys at one revision. Returns [`Output::Revoked`].
    Revoke { lease: LeaseId },
    /// Drops the history before `revision`. Reads and watches from `revision` on still work.
    /// Returns [`Output::Empty`].
    Compact {
        /// The oldest revision to keep.
        revision: Revision,
    },
    /// Changes the [`Settings`]. Returns [`Output::Empty`].
    Configure(Configure),
    /// One step of loading the keys of another store.
    Import(Import),
    /// Drops the events of the compacted revision itself, which keep the values that it deleted.
    /// Returns [`Output::Empty`].
    Defragment,
}

/// A request that changes nothing.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Read {
    /// Reads keys. Returns [`Output::Range`].
    Range(Range),
    /// Evaluates a [read-only](Txn::is_read_only) transaction. Returns [`Output::Txn`].
    Txn(Txn),
    /// Describes a lease. Returns [`Output::Lease`].
    Lease { lease: LeaseId, keys: bool },
    /// Lists the leases. Returns [`Output::Leases`].
    Leases,
    /// Hashes all keys with their values, revisions and leases. Returns [`Output::Hash`].
    Hash {
        /// The revision to hash; 0 for the current one.
        revision: Revision,
    },
    /// Returns [`Output::Settings`].
    Settings,
    /// Returns [`Output::Stats`].
    Stats,
}

/// Sets one key.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Put {
    /// The key, which must not be empty.
    pub key: Bytes,
    /// The new value. `None` keeps the value of a key that must exist.
    pub value: Option<Bytes>,
    /// The new lease, or [`NO_LEASE`]. `None` keeps the lease of a key that must exist.
    pub lease: Option<LeaseId>,
    /// Whether to return the previous value.
    pub prev: bool,
}

/// Deletes keys.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Delete {
    /// The keys to delete.
    pub keys: Span,
    /// Whether to return the deleted keys.
    pub prev: bool,
}

/// Reads keys. Start from [`Range::new`]. In every numeric field, 0 means "not set".
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Range {
    /// The keys to read.
    pub keys: Span,
    /// The revision to read at.
    pub revision: Revision,
    /// Maximum number of keys to return.
    pub limit: u64,
    /// Maximum total [size](KeyValue::size_bytes) of the returned keys. The first key is exempt.
    pub max_bytes: u64,
    /// The direction of the sort.
    pub order: SortOrder,
    /// The field to sort by. Keys that tie stay in key order.
    pub sort_by: SortTarget,
    /// Whether to omit the values.
    pub keys_only: bool,
    /// Whether to return only the count.
    pub count_only: bool,
    /// Omits keys that were last modified before this revision.
    pub min_mod_revision: i64,
    /// Omits keys that were last modified after this revision.
    pub max_mod_revision: i64,
    /// Omits keys that were created before this revision.
    pub min_create_revision: i64,
    /// Omits keys that were created after this revision.
    pub max_create_revision: i64,
}

/// The direction of a sort.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum SortOrder {
    /// Ascending. As in etcd, a range without revision filters then sorts only its first
    /// `limit + 1` keys.
    #[default]
    None,
    /// Lowest first.
    Ascend,
    /// Highest first.
    Descend,
}

/// The field that a range is sorted by.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum SortTarget {
    /// The key.
    #[default]
    Key,
    /// The number of writes since the key was created.
    Version,
    /// The revision that created the key.
    Created,
    /// The revision of the last change.
    Modified,
    /// The value.
    Value,
}

/// A change of the [`Settings`]. Applying one twice has the same effect as applying it once.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Configure {
    /// Prepares the store for clients of etcd. A store at revision 0 moves to revision 1. Unless it
    /// was set, the history's limit becomes [`ETCD_HISTORY_BYTES`](crate::limits::ETCD_HISTORY_BYTES).
    EnableEtcd,
    /// Sets the size in bytes beyond which the oldest history is compacted without a request.
    MaxHistoryBytes(u64),
    /// Raises an alarm for the member with this id.
    RaiseAlarm(u64, Alarm),
    /// Clears an alarm of the member with this id.
    ClearAlarm(u64, Alarm),
    /// Sets or removes an entry of [`Settings::metadata`].
    Metadata(String, Option<Bytes>),
}

/// A condition that blocks some [`Write`]s until an operator clears it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum Alarm {
    /// Blocks puts, transactions that contain a put, and grants.
    NoSpace,
    /// Blocks puts, deletions, transactions, grants, revocations and compaction.
    Corrupt,
}

/// One step of loading another store's keys into a store without keys and leases.
///
/// Nothing is visible before [`Finish`](Self::Finish). Any change of a key, or a later
/// [`Begin`](Self::Begin), discards an unfinished import. Steps other than `Begin` may be repeated.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Import {
    /// Starts an import. Returns [`Output::Importing`] with its id.
    Begin {
        /// The source's revision, which the store will have. It must not be below the store's.
        revision: Revision,
    },
    /// Adds leases and keys. Returns [`Output::Empty`].
    Load {
        import: u64,
        /// Leases, each with its time to live in seconds.
        leases: Vec<(LeaseId, u64)>,
        /// Keys. The lease of each must be in this step or an earlier one.
        keys: Vec<KeyValue>,
    },
    /// Makes all imported keys and leases visible at once. Returns [`Output::Imported`].
    Finish {
        import: u64,
        /// The number of keys that must have been loaded.
        keys: u64,
    },
    /// Discards an unfinished import. Returns [`Output::Empty`].
    Abort { import: u64 },
    /// Lets an import follow the changes of its source. Until it ends, the store refuses to read
    /// and write keys. Returns [`Output::Empty`].
    Follow {
        import: u64,
        /// The id of the source's cluster.
        source: u64,
    },
    /// Applies changes of the source. Skips those that the import has already. Returns
    /// [`Output::Empty`].
    Advance {
        import: u64,
        /// The revision that the changes follow. The import must have reached it.
        after: Revision,
        /// The last revision that is complete with this step.
        through: Revision,
        /// Leases, each with its time to live in seconds. They include those of the changed keys.
        leases: Vec<(LeaseId, u64)>,
        /// The changes, in order.
        changes: Vec<Change>,
    },
    /// Finishes an import that follows its source, [`SWITCH_GAP`] revisions later. Returns
    /// [`Output::Imported`].
    Switch {
        import: u64,
        /// The revision that the import must be at.
        revision: Revision,
        /// The checksum that its keys must have.
        expected: Option<Checksum>,
    },
}

impl Write {
    /// The feature level that added this write.
    pub fn level(&self) -> FeatureLevel {
        match self {
            Self::Defragment
            | Self::Import(
                Import::Follow { .. } | Import::Advance { .. } | Import::Switch { .. },
            ) => FeatureLevel::MIGRATION,
            _ => LEVEL,
        }
    }
}

impl Put {
    /// Sets `key` to `value`, without a lease.
    #[must_use]
    pub fn new(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        Self { key: key.into(), value: Some(value.into()), lease: Some(NO_LEASE), prev: false }
    }

    /// Attaches the key to `lease`.
    #[must_use]
    pub fn with_lease(self, lease: LeaseId) -> Self {
        Self { lease: Some(lease), ..self }
    }
}

impl Range {
    /// Reads all of `keys` at the current revision, in key order.
    #[must_use]
    pub fn new(keys: Span) -> Self {
        Self {
            keys,
            revision: 0,
            limit: 0,
            max_bytes: 0,
            order: SortOrder::None,
            sort_by: SortTarget::Key,
            keys_only: false,
            count_only: false,
            min_mod_revision: 0,
            max_mod_revision: 0,
            min_create_revision: 0,
            max_create_revision: 0,
        }
    }
}
