//! One copy of a shard: its keys and its replication, behind one lock.

use std::sync::{Mutex, MutexGuard};

use synod_cache_core::ShardId;
use synod_cache_keyspace::Keyspace;
use synod_io::sync::lock;
use tokio::sync::Notify;

use crate::replication::ShardReplication;
use crate::session::Waiters;

/// A copy of a shard on this host. Any data thread may run commands on it.
pub(crate) struct Shard {
    pub id: ShardId,
    /// Notified when the copy may admit commands that it has refused.
    pub changed: Notify,
    state: Mutex<ShardState>,
}

/// The contents of a [`Shard`].
pub(crate) struct ShardState {
    pub keyspace: Keyspace,
    pub replication: ShardReplication,
    pub waiters: Waiters,
}

impl Shard {
    pub(crate) fn new(id: ShardId, state: ShardState) -> Self {
        Self { id, changed: Notify::new(), state: Mutex::new(state) }
    }

    /// Locks the copy. Several copies must be locked in ascending order of their ids.
    #[inline]
    pub(crate) fn lock(&self) -> MutexGuard<'_, ShardState> {
        lock(&self.state)
    }
}
