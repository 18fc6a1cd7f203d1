//! Drives the [`FileLocks`] of each file, and returns delegations that are recalled or idle.
//!
//! The master has no connection to a mount, so the mount asks for recalls. A node answers that from
//! its own copy: a late answer only makes the other client wait longer.

use std::collections::HashMap;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use synod_fs_client::inode::{Lock, LockMode, Op};
use synod_fs_client::locks::{FileLocks, Step};
use synod_fs_client::{Error, InodeId};
use synod_io::sync::lock;
use tokio::sync::{Notify, OwnedMutexGuard};
use tokio::time::{sleep, timeout};

use crate::errno::{Result, errno};
use crate::handles::Handles;
use crate::master::Master;
use crate::node::Node;
use crate::session::SessionState;

/// Time without a request after which a delegation is returned. If the mount dies within this time,
/// other mounts wait for the end of its session.
const IDLE: Duration = Duration::from_secs(2);
/// Interval between the checks for idle files.
const IDLE_CHECK: Duration = Duration::from_millis(500);
/// Interval between the questions for recalls, while delegations are in use.
const RECALL_CHECK: Duration = Duration::from_millis(25);
/// Delegations that are returned at a time. Each takes a connection.
const PARALLEL_RETURNS: usize = 32;

struct Table {
    locks: FileLocks,
    used_at: Instant,
}

/// The files that this mount has locked. They outlast their nodes, as a delegation outlasts `close`.
///
/// - A file has one table, which runs one request at a time.
/// - A table is dropped only if it is idle, no task has it, and it has neither a lock nor a delegation.
#[derive(Default)]
pub(crate) struct Delegations {
    tables: Mutex<HashMap<InodeId, Arc<tokio::sync::Mutex<Table>>>>,
    /// The last time at which a delegation was used.
    used_at: Mutex<Option<Instant>>,
    /// Signals that a delegation was requested.
    requested: Notify,
    /// Whether the user was denied a delegation, which takes the right to write.
    was_denied: AtomicBool,
}

impl Delegations {
    fn table(&self, session: &impl SessionState, file: InodeId) -> Arc<tokio::sync::Mutex<Table>> {
        let new = || {
            let locks = FileLocks::new(file, session.id());
            Arc::new(tokio::sync::Mutex::new(Table { locks, used_at: Instant::now() }))
        };
        lock(&self.tables).entry(file).or_insert_with(new).clone()
    }

    /// Locks or unlocks a range, here or at the master.
    pub(crate) async fn set_lock(
        &self,
        master: &Master,
        handles: &Handles,
        node: &Node,
        wanted: Lock,
    ) -> Result<()> {
        let mut table = self.table(master.session(), node.id).lock_owned().await;
        loop {
            table.used_at = Instant::now();
            let wanted = Lock { session: master.session().id(), ..wanted };
            // The node logs every denial. After one, only a lock that takes the same right asks again.
            let may_ask = wanted.mode == LockMode::Exclusive || !self.was_denied.load(Relaxed);
            let alive = master.session().certain_id();
            let op = match table.locks.set(wanted, alive, handles.next_number()) {
                Step::Send(Op::Delegate(..)) if !may_ask => Op::Lock(node.id.into(), wanted),
                Step::Send(op) => op,
                Step::Done(result) => {
                    *lock(&self.used_at) = Some(table.used_at);
                    // Writers without locks may have changed the file. The master's answer shows that.
                    if result.is_ok() && wanted.mode != LockMode::Free {
                        node.view().outdate();
                    }
                    return result.map_err(errno);
                }
            };

            let result = master.try_perform(None, op.clone(), None).await?;
            if let Op::Delegate(..) = op {
                *lock(&self.used_at) = Some(Instant::now());
                self.requested.notify_one();
                let is_denied = matches!(result, Err(Error::Denied(_)));
                self.was_denied.fetch_or(is_denied, Relaxed);
            }
            if let Some(result) = table.locks.answered(&op, result) {
                return result.map_err(errno);
            }
        }
    }

    /// The lock of another holder that stands in the way of `wanted`.
    pub(crate) async fn find_conflict(
        &self,
        master: &Master,
        file: InodeId,
        wanted: Lock,
    ) -> Result<Option<Lock>> {
        let mut table = self.table(master.session(), file).lock_owned().await;
        let wanted = Lock { session: master.session().id(), ..wanted };
        table.locks.follow(wanted.session);
        if table.locks.decides(master.session().certain_id()) {
            return Ok(wanted.conflict_in(table.locks.held()));
        }

        // The master knows this mount's locks only once it has the delegation back.
        give_back(master, &mut table).await?;
        master.client()?.conflict(file, wanted).await.map_err(errno)
    }

    pub(crate) async fn return_recalled(&self, master: &Master) {
        self.requested.notified().await;
        loop {
            // The questions never stop, since a request without an answer may be granted at any time.
            let used_at = *lock(&self.used_at);
            let is_in_use = used_at.is_some_and(|at| at.elapsed() < IDLE + IDLE_CHECK);
            let pause = if is_in_use { RECALL_CHECK } else { IDLE };
            timeout(pause, self.requested.notified()).await.ok();

            // After a failure, or for a file that is busy, the next round finds the recall again.
            let session = master.session().id();
            let Ok(client) = master.client() else { continue };
            let Ok(recalled) = client.recalls(session).await else { continue };
            let mut tables = Vec::new();
            for (file, delegation) in recalled {
                let Ok(mut table) = self.table(master.session(), file).try_lock_owned() else {
                    continue;
                };
                table.locks.follow(master.session().id());
                table.locks.recalled(delegation);
                tables.push(table);
            }
            give_all_back(master, tables).await;
        }
    }

    pub(crate) async fn return_idle(&self, master: &Master) {
        loop {
            sleep(IDLE_CHECK).await;
            give_all_back(master, self.take_idle(master.session())).await;
        }
    }

    /// Drops the tables that are no longer needed. Returns the idle ones that have a delegation.
    fn take_idle(&self, session: &impl SessionState) -> Vec<OwnedMutexGuard<Table>> {
        let mut idle = Vec::new();
        lock(&self.tables).retain(|_, shared| {
            // A task that has the table may be about to lock it.
            let unused = (Arc::strong_count(shared) == 1).then(|| shared.clone());
            let table = unused.and_then(|shared| shared.try_lock_owned().ok());
            let Some(mut table) = table.filter(|table| table.used_at.elapsed() >= IDLE) else {
                return true;
            };
            table.locks.follow(session.id());
            if table.locks.has_delegation() {
                idle.push(table);
                return true;
            }
            !table.locks.held().is_empty()
        });
        idle
    }
}

async fn give_back(master: &Master, table: &mut Table) -> Result<()> {
    let Some(op) = table.locks.give_back() else { return Ok(()) };
    let result = master.try_perform(None, op.clone(), None).await?;
    table.locks.answered(&op, result).unwrap_or(Ok(())).map_err(errno)
}

async fn give_all_back(master: &Master, tables: Vec<OwnedMutexGuard<Table>>) {
    // A delegation that could not be returned is tried again when it is idle, recalled or used.
    let mut returns = FuturesUnordered::new();
    for mut table in tables {
        if returns.len() == PARALLEL_RETURNS {
            returns.next().await;
        }
        returns.push(async move { give_back(master, &mut table).await.ok() });
    }
    while returns.next().await.is_some() {}
}

#[cfg(test)]
mod tests {
    use synod_fs_client::inode::{Delegation, SessionId};

    use super::*;

    #[test]
    fn an_idle_table_stays_while_it_has_a_user_or_a_delegation() {
        let (delegations, session) = (Delegations::default(), SessionId(1));
        let [unused, used, delegated] =
            [1, 2, 3].map(|id| delegations.table(&session, InodeId(id)));
        for table in [&unused, &used, &delegated] {
            table.try_lock().unwrap().used_at -= IDLE;
        }
        delegated.try_lock().unwrap().locks.recalled(Delegation { session, number: 1 });
        drop((unused, delegated));

        assert_eq!(delegations.take_idle(&session).len(), 1);
        assert_eq!(lock(&delegations.tables).len(), 2);

        // A delegation ends with its session.
        assert!(delegations.take_idle(&SessionId(2)).is_empty());
        assert_eq!(Vec::from_iter(lock(&delegations.tables).keys()), [&InodeId(2)]);
    }
}
