//! A fair lock with the key layout of etcd's Lock service, so that holders of the two exclude each
//! other.
//!
//! Each contender creates the key `NAME/LEASE`, with its lease id in hexadecimal. The key with the
//! lowest creation revision holds the lock. A waiter watches only the key before its own, so a
//! release wakes one waiter.

use std::future::{Future, pending};
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use synod_api::message::{Relation, Revision, Span};
use synod_api::mvcc::{Compare, Range, SortOrder, SortTarget, Target};
use synod_api::wire::Filter;
use tokio::runtime::Handle;
use tokio::time::sleep;

use crate::error::{Reason, RequestError};
use crate::kv::{KvClient, Reads};
use crate::lease::{Lease, Lost, RETRY_PAUSE};
use crate::watch::WatchOptions;

/// A held lock. Dropping it releases the lock in the background.
///
/// A holder that is suspended can lose the lock without noticing in time. Protect writes to the
/// store with [`is_held`](Self::is_held), and other resources with the [`revision`](Self::revision).
#[derive(Debug)]
pub struct Lock {
    lease: Lease,
    key: Bytes,
    revision: Revision,
    is_released: bool,
}

/// The reason why a lock was not acquired.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LockError {
    /// A request failed.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The waiter lost its lease or its key.
    #[error("the place in the lock's queue was lost: {0}")]
    Lost(Lost),
}

impl KvClient {
    /// Waits for the lock `name`, without a time limit. If this process dies, the lock is released
    /// after `ttl`. Safe to cancel.
    ///
    /// # Errors
    /// [`LockError`]
    pub async fn lock(&self, name: impl AsRef<[u8]>, ttl: Duration) -> Result<Lock, LockError> {
        let lock = self.lock_until(name, ttl, pending()).await?;
        Ok(lock.expect("a pending future does not complete"))
    }

    /// Like [`lock`](Self::lock), but leaves the queue and returns `None` when `give_up` completes.
    /// A free lock is always acquired, so `async {}` tries the lock without waiting.
    ///
    /// # Errors
    /// [`LockError`]
    pub async fn lock_until(
        &self,
        name: impl AsRef<[u8]>,
        ttl: Duration,
        give_up: impl Future<Output = ()>,
    ) -> Result<Option<Lock>, LockError> {
        let prefix = Bytes::from([name.as_ref(), b"/"].concat());
        let lease = self.with_reads(Reads::Linearizable).lease(ttl).await?;
        let key = Bytes::from([&prefix[..], format!("{:x}", lease.id()).as_bytes()].concat());
        let mut lock = Lock { lease, key, revision: 0, is_released: false };
        lock.revision = self.put_with_lease(lock.key.clone(), "", lock.lease.id()).await?;
        let acquired = tokio::select! {
            biased;
            lost = lock.lease.lost() => return Err(LockError::Lost(lost)),
            acquired = lock.wait_for_turn(prefix, give_up) => acquired?,
        };
        if acquired {
            return Ok(Some(lock));
        }
        lock.unlock().await?;
        Ok(None)
    }
}

impl Lock {
    /// The fencing revision. Every later holder of this lock has a higher one.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The holder's key in the store.
    #[must_use]
    pub fn key(&self) -> &Bytes {
        &self.key
    }

    /// The holder's lease. Keys that are attached to it are deleted when the lock is released.
    #[must_use]
    pub fn lease(&self) -> &Lease {
        &self.lease
    }

    /// A comparison for transactions that is true while this lock is held.
    #[must_use]
    pub fn is_held(&self) -> Compare {
        let target = Target::Created(self.revision as i64);
        Compare { keys: Span::One(self.key.clone()), relation: Relation::Equal, target }
    }

    /// Waits until the lease is lost or the holder's key is deleted. Safe to cancel.
    pub async fn lost(&self) -> Lost {
        let deleted = async {
            loop {
                match self.lease.kv.page(Range::new(Span::One(self.key.clone()))).await {
                    Ok((page, revision)) => match page.keys.first() {
                        Some(own) if own.create_revision() == self.revision => {
                            self.wait_for_deletion(self.key.clone(), revision).await;
                        }
                        _ => return Lost::Ended,
                    },
                    Err(_) => sleep(RETRY_PAUSE).await,
                }
            }
        };
        tokio::select! {
            lost = self.lease.lost() => lost,
            lost = deleted => lost,
        }
    }

    /// Releases the lock.
    ///
    /// # Errors
    /// [`RequestError`]. The lock is then released when its lease expires.
    pub async fn unlock(mut self) -> Result<(), RequestError> {
        let released = self.lease.end().await;
        self.is_released = true;
        released
    }

    /// Returns true once no older key is left under `prefix`, and false if `give_up` comes first.
    async fn wait_for_turn(
        &self,
        prefix: Bytes,
        give_up: impl Future<Output = ()>,
    ) -> Result<bool, LockError> {
        let own_and_previous = Range {
            max_create_revision: self.revision as i64,
            sort_by: SortTarget::Created,
            order: SortOrder::Descend,
            limit: 2,
            keys_only: true,
            ..Range::new(Span::prefix(prefix))
        };
        let mut give_up = pin!(give_up);
        loop {
            let (page, revision) = match self.lease.kv.page(own_and_previous.clone()).await {
                Ok(read) => read,
                // The lease limits these retries: without a cluster, it is soon lost.
                Err(RequestError::NotDone(Reason::Deadline(_) | Reason::NotRepeated)) => continue,
                Err(error) => return Err(error.into()),
            };
            let previous = match &page.keys[..] {
                [own] if *own.key() == self.key && !page.more => return Ok(true),
                [own, previous] if *own.key() == self.key => previous.key().clone(),
                _ => return Err(LockError::Lost(Lost::Ended)),
            };
            tokio::select! {
                () = &mut give_up => return Ok(false),
                () = self.wait_for_deletion(previous, revision) => {}
            }
        }
    }

    /// Waits until `key` is deleted after `revision`, or the watch fails. The caller reads the key
    /// again in both cases.
    async fn wait_for_deletion(&self, key: Bytes, revision: Revision) {
        let options = WatchOptions { filter: Filter::Deletes, ..WatchOptions::key(key) };
        let deletion = async {
            let (mut watcher, _) = self.lease.kv.watch(options.from(revision + 1)).await?;
            watcher.next().await
        };
        if deletion.await.is_err() {
            sleep(RETRY_PAUSE).await;
        }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        if !self.is_released
            && let Ok(runtime) = Handle::try_current()
        {
            let (kv, lease) = (self.lease.kv.clone(), self.lease.id());
            // If this fails, the lease expires.
            runtime.spawn(async move { kv.revoke(lease).await.ok() });
        }
    }
}
