//! One copy of a shard: its keys and its replication, behind one lock.

use std::mem;
use std::sync::{Mutex, MutexGuard};

use synod_redis_core::ShardId;
use synod_redis_keyspace::{Config, Keyspace};
use tokio::sync::Notify;

use crate::panics::PanicFlag;
use crate::replication::ShardReplication;
use crate::session::Waiters;

/// A copy of a shard on this host. Any data thread may run commands on it.
pub(crate) struct Shard {
    pub id: ShardId,
    /// Notified when the copy may admit commands that it has refused.
    pub changed: Notify,
    state: Mutex<ShardState>,
    panic: PanicFlag,
}

pub(crate) struct ShardState {
    pub keyspace: Keyspace,
    pub replication: ShardReplication,
    pub waiters: Waiters,
}

impl Shard {
    pub(crate) fn new(id: ShardId, state: ShardState, panic: PanicFlag) -> Self {
        Self { id, changed: Notify::new(), state: Mutex::new(state), panic }
    }

    /// Locks the copy. Several copies must be locked in ascending order of their ids.
    #[inline]
    pub(crate) fn lock(&self) -> MutexGuard<'_, ShardState> {
        self.state.lock().unwrap_or_else(|poisoned| self.give_up(poisoned.into_inner()))
    }

    /// Replaces a copy that a panic may have left half changed by one without keys or role, which
    /// admits no command, feeds no replica, and is not saved.
    #[cold]
    fn give_up<'a>(&self, mut state: MutexGuard<'a, ShardState>) -> MutexGuard<'a, ShardState> {
        self.panic.raise();
        // Freeing the keys could panic again.
        mem::forget(mem::replace(&mut state.keyspace, Keyspace::new(Config::default())));
        state.replication = ShardReplication::new(<_>::default());
        self.state.clear_poison();
        state
    }
}
