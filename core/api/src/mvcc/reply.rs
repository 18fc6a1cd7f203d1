//! The results of [`Write`](super::Write)s and [`Read`](super::Read)s.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Alarm, Error, KeyValue, LeaseId};
use crate::message::Revision;

pub type Reply = Result<Done, Error>;

/// The result of a successful request, or of one operation of a transaction.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Done {
    /// The store's revision afterwards, also for a read at an old revision. Inside a transaction,
    /// it is the new revision from the first change on.
    pub revision: Revision,
    /// The data that the request returns.
    pub output: Output,
}

/// The data that a request returns. Each request names its variant.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Output {
    /// The request returns no data.
    Empty,
    /// The key is set.
    Put {
        /// The previous value, if it was requested and the key existed.
        prev: Option<KeyValue>,
    },
    /// The keys of a range.
    Range(Page),
    /// The keys are deleted.
    Delete {
        /// The number of deleted keys.
        deleted: u64,
        /// The deleted keys, if they were requested.
        prev: Vec<KeyValue>,
    },
    /// One branch of the transaction was applied.
    Txn {
        /// Whether all comparisons held.
        succeeded: bool,
        /// The result of each operation of the branch, in order.
        results: Vec<Done>,
    },
    /// The lease exists.
    Granted {
        /// The id of the lease.
        lease: LeaseId,
        /// The granted time to live in seconds.
        ttl_s: u64,
    },
    /// The lease has its whole time to live again.
    Renewed {
        /// The id of the lease.
        lease: LeaseId,
        /// The granted time to live in seconds.
        ttl_s: u64,
    },
    /// The lease and its keys are gone.
    Revoked {
        /// The id of the lease.
        lease: LeaseId,
    },
    /// The description of a lease.
    Lease(LeaseInfo),
    /// The ids of all leases, in rising order.
    Leases(Vec<LeaseId>),
    /// The hash of the keys.
    Hash {
        /// Equal on all nodes at the same revision.
        hash: u64,
        /// See [`Stats::compact_revision`].
        compact_revision: Option<Revision>,
    },
    /// The store's settings.
    Settings(Arc<Settings>),
    /// The store's sizes.
    Stats(Stats),
    /// The import has started.
    Importing {
        /// The id that the further steps name.
        import: u64,
    },
    /// The imported keys and leases are visible.
    Imported,
}

/// The result of a [`Range`](super::Range).
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Page {
    /// The keys, in the requested order.
    pub keys: Vec<KeyValue>,
    /// The number of keys in the range, regardless of limits and revision filters.
    pub count: u64,
    /// Whether a limit omitted keys.
    pub more: bool,
}

/// The description of a lease.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct LeaseInfo {
    /// The granted time to live in seconds.
    pub ttl_s: u64,
    /// The remaining whole seconds, rounded down. Accurate to about a second.
    pub remaining_s: u64,
    /// The keys of the lease in order, if they were requested.
    pub keys: Vec<Bytes>,
}

/// Replicated state that is not among the keys and takes no revision.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Settings {
    /// Whether [`EnableEtcd`](super::Configure::EnableEtcd) was applied.
    pub is_etcd_enabled: bool,
    /// The limit on the history. `None` for [`MAX_HISTORY_BYTES`](crate::limits::MAX_HISTORY_BYTES).
    pub max_history_bytes: Option<u64>,
    /// The raised alarms, each with its member id.
    pub alarms: BTreeSet<(u64, Alarm)>,
    /// Small values that front ends share, such as the names of members.
    pub metadata: BTreeMap<String, Bytes>,
}

/// The sizes of a store.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Stats {
    /// The number of keys.
    pub keys: u64,
    /// The number of leases.
    pub leases: u64,
    /// Bytes of the current keys and values.
    pub key_bytes: u64,
    /// Bytes of the history, as counted for its limit.
    pub history_bytes: u64,
    /// The oldest readable revision. `None` if nothing was compacted.
    pub compact_revision: Option<Revision>,
}

impl Output {
    /// Upper bound on the encoded size of the keys, values and leases, in bytes.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        const OVERHEAD_BYTES: usize = 64;
        let of_keys = |keys: &[KeyValue]| keys.iter().map(KeyValue::size_bytes).sum();
        let content = match self {
            Self::Put { prev } => of_keys(prev.as_slice()),
            Self::Range(Page { keys, .. }) | Self::Delete { prev: keys, .. } => of_keys(keys),
            Self::Txn { results, .. } => results.iter().map(|done| done.output.size_bytes()).sum(),
            Self::Lease(info) => info.keys.iter().map(|key| key.len() + 4).sum(),
            Self::Leases(leases) => 10 * leases.len(),
            Self::Empty
            | Self::Granted { .. }
            | Self::Renewed { .. }
            | Self::Revoked { .. }
            | Self::Hash { .. }
            | Self::Settings(_)
            | Self::Stats(_)
            | Self::Importing { .. }
            | Self::Imported => 0,
        };
        OVERHEAD_BYTES + content
    }
}
