//! Leases: single requests, and a [`Lease`] that is renewed in the background.

use std::time::Duration;

use bytes::Bytes;
use synod_api::message::Revision;
use synod_api::mvcc::{self, LeaseId, LeaseInfo, NO_LEASE, Output, Put, Read, Write};
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::error::{Reason, RequestError};
use crate::kv::KvClient;
use crate::options::bounded;

/// Pause after a failed request that is worth repeating.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// A new lease that nothing renews yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Granted {
    pub id: LeaseId,
    /// The time to live: the requested one, rounded up to whole seconds and to at least two.
    pub ttl: Duration,
}

/// A lease that a background task renews four times per time to live.
///
/// Dropping this value stops the renewals. The lease then expires, and its keys are deleted.
#[derive(Debug)]
pub struct Lease {
    pub(crate) kv: KvClient,
    id: LeaseId,
    ttl: Duration,
    state: watch::Receiver<State>,
    renewals: AbortHandle,
}

/// The reason why a holder can no longer rely on its lease or lock.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Lost {
    /// The lease has expired or was revoked, or the key of the lock was deleted.
    #[error("it has expired or was removed")]
    Ended,
    /// No renewal was confirmed for four fifths of the time to live. The rest of that time is left
    /// for the holder to stop its work.
    #[error("the cluster did not confirm a renewal in time")]
    Unconfirmed,
    /// As [`Unconfirmed`](Self::Unconfirmed), because the cluster denied the renewals.
    #[error("permission denied: the user was removed, or its token or permission has ended")]
    Denied,
}

#[derive(Clone, Copy, Debug)]
struct State {
    /// The time at which the last confirmed renewal was sent. The leader's timer started later.
    renewed_at: Instant,
    lost: Option<Lost>,
}

impl KvClient {
    /// Creates a lease that expires after `ttl`, unless it is [renewed](Self::renew).
    ///
    /// # Errors
    /// [`RequestError`]
    pub async fn grant(&self, ttl: Duration) -> Result<Granted, RequestError> {
        let ttl_s = ttl.as_secs().saturating_add((ttl.subsec_nanos() > 0).into());
        match self.execute(Write::Grant { lease: NO_LEASE, ttl_s }).await?.output {
            Output::Granted { lease, ttl_s } => {
                Ok(Granted { id: lease, ttl: Duration::from_secs(ttl_s) })
            }
            _ => Err(RequestError::mismatch()),
        }
    }

    /// Creates a lease, and renews it in the background.
    ///
    /// # Errors
    /// [`RequestError`]
    pub async fn lease(&self, ttl: Duration) -> Result<Lease, RequestError> {
        self.keep_alive(self.grant(ttl).await?.id).await
    }

    /// Renews an existing lease now, and from then on in the background.
    ///
    /// # Errors
    /// [`RequestError::Store`] if the lease does not exist.
    pub async fn keep_alive(&self, id: LeaseId) -> Result<Lease, RequestError> {
        let renewed_at = Instant::now();
        let ttl = self.renew(id).await?;
        let (sender, state) = watch::channel(State { renewed_at, lost: None });
        let kv = self.without_deadline();
        let renewals = tokio::spawn(renew_until_lost(kv.clone(), id, bounded(ttl), sender));
        Ok(Lease { kv, id, ttl, state, renewals: renewals.abort_handle() })
    }

    /// Renews a lease once, and returns its time to live.
    ///
    /// # Errors
    /// [`RequestError::Store`] if the lease does not exist.
    pub async fn renew(&self, lease: LeaseId) -> Result<Duration, RequestError> {
        match self.execute(Write::KeepAlive { lease }).await?.output {
            Output::Renewed { ttl_s, .. } => Ok(Duration::from_secs(ttl_s)),
            _ => Err(RequestError::mismatch()),
        }
    }

    /// Ends a lease and deletes its keys at one revision. Returns the store's revision.
    ///
    /// # Errors
    /// [`RequestError::Store`] if the lease does not exist.
    pub async fn revoke(&self, lease: LeaseId) -> Result<Revision, RequestError> {
        Ok(self.execute(Write::Revoke { lease }).await?.revision)
    }

    /// Sets a key that is deleted when `lease` ends.
    ///
    /// # Errors
    /// [`RequestError::Store`] if the lease does not exist.
    pub async fn put_with_lease(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
        lease: LeaseId,
    ) -> Result<Revision, RequestError> {
        Ok(self.execute(Write::Put(Put::new(key, value).with_lease(lease))).await?.revision)
    }

    /// Describes a lease, with its keys if `keys` is set.
    ///
    /// # Errors
    /// [`RequestError::Store`] if the lease does not exist.
    pub async fn lease_info(&self, lease: LeaseId, keys: bool) -> Result<LeaseInfo, RequestError> {
        match self.evaluate(Read::Lease { lease, keys }).await?.output {
            Output::Lease(info) => Ok(info),
            _ => Err(RequestError::mismatch()),
        }
    }

    /// Lists the ids of all leases, in rising order.
    ///
    /// # Errors
    /// [`RequestError`]
    pub async fn leases(&self) -> Result<Vec<LeaseId>, RequestError> {
        match self.evaluate(Read::Leases).await?.output {
            Output::Leases(leases) => Ok(leases),
            _ => Err(RequestError::mismatch()),
        }
    }
}

impl Lease {
    /// The id of the lease.
    #[must_use]
    pub fn id(&self) -> LeaseId {
        self.id
    }

    /// The granted time to live.
    #[must_use]
    pub fn ttl(&self) -> Duration {
        self.ttl
    }

    /// The earliest time at which the lease can expire, if this machine's clock runs as fast as the
    /// leader's. The lease can be revoked before that.
    #[must_use]
    pub fn valid_until(&self) -> std::time::Instant {
        (self.state.borrow().renewed_at + bounded(self.ttl)).into_std()
    }

    /// Waits until the lease is lost. It is not renewed after that. Safe to cancel.
    pub async fn lost(&self) -> Lost {
        let mut state = self.state.clone();
        let lost = state.wait_for(|state| state.lost.is_some()).await;
        lost.ok().and_then(|state| state.lost).unwrap_or(Lost::Unconfirmed)
    }

    /// Ends the lease and deletes its keys. Succeeds also if the lease has already ended.
    ///
    /// # Errors
    /// [`RequestError`]. The lease is no longer renewed, so it expires in any case.
    pub async fn revoke(self) -> Result<(), RequestError> {
        self.end().await
    }

    pub(crate) async fn end(&self) -> Result<(), RequestError> {
        self.renewals.abort();
        match self.kv.revoke(self.id).await {
            Ok(_) | Err(RequestError::Store(mvcc::Error::LeaseNotFound)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.renewals.abort();
    }
}

async fn renew_until_lost(kv: KvClient, id: LeaseId, ttl: Duration, state: watch::Sender<State>) {
    let lost = loop {
        let renewed_at = state.borrow().renewed_at;
        sleep_until(renewed_at + ttl / 4).await;
        let mut cause = Lost::Unconfirmed;
        let renewed = timeout_at(renewed_at + ttl * 4 / 5, renew(&kv, id, &mut cause)).await;
        match renewed {
            Ok(Ok(sent_at)) => state.send_modify(|state| state.renewed_at = sent_at),
            Ok(Err(lost)) => break lost,
            Err(_) => break cause,
        }
    };
    state.send_modify(|state| state.lost = Some(lost));
}

/// Retries until a renewal is confirmed. Returns the time at which that renewal was sent. Sets
/// `cause` to the reason for the retries.
async fn renew(kv: &KvClient, id: LeaseId, cause: &mut Lost) -> Result<Instant, Lost> {
    loop {
        let sent_at = Instant::now();
        match kv.renew(id).await {
            Ok(_) => return Ok(sent_at),
            Err(RequestError::Store(mvcc::Error::LeaseNotFound)) => return Err(Lost::Ended),
            Err(RequestError::NotDone(Reason::Closed)) => return Err(Lost::Unconfirmed),
            // The lease is still valid, and the permission may be granted again in time.
            Err(error) if error.is_denial() => *cause = Lost::Denied,
            Err(_) => {}
        }
        sleep(RETRY_PAUSE).await;
    }
}
