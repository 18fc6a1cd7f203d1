//! The leases and their keys, as replicated state.
//!
//! The state holds no deadlines. The leader measures time ([`LeaseTimers`](crate::LeaseTimers)) and
//! proposes an [`Expiry`], which is ignored if it is out of date.
//!
//! The leader also renews leases in its memory. The state bounds what such a renewal can have
//! promised ([`Lease::is_kept_alive`]), so that a new leader keeps that promise.

use alloc::vec::Vec;

use bytes::Bytes;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use synod_consensus::{Epoch, Index};
use synod_lifecycle::FeatureLevel;

use crate::attachments::Attachments;
use crate::key::Key;
use crate::keys::Keys;
use crate::limits::{MAX_TTL_S, MAX_UNLOGGED_MS, MIN_TTL_S, RECONNECT_MS};
use crate::message::Expiry;
use crate::mvcc::{Error, LeaseId, LeaseInfo, NO_LEASE, Output};
use crate::reads::Budget;
use crate::tree::Tree;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Leases {
    pub(crate) table: OrdMap<LeaseId, Lease>,
    pub(crate) attached: Attachments,
    pub(crate) fence: Option<Fence>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Lease {
    pub(crate) ttl_s: u64,
    /// The last grant or keep-alive in the log. Renewals outside the log advance only its time.
    pub(crate) renewed: Moment,
    /// Whether the leader may renew the lease in its memory. A keep-alive in the log permits that
    /// until the next leader begins. A snapshot shows it by the kind of the frame.
    #[serde(skip)]
    pub(crate) is_kept_alive: bool,
}

impl Lease {
    pub(crate) fn new(ttl_s: u64, granted: Moment) -> Self {
        Self { ttl_s, renewed: granted, is_kept_alive: false }
    }

    /// The replicated time after which a renewal must go through the log.
    pub(crate) fn renewable_until_ms(&self) -> u64 {
        // Clients renew after a third of the time to live, so a half covers them. A shorter span than
        // `RECONNECT_MS` would gain nothing, because a new leader grants that much anyway.
        self.renewed.clock_ms + (self.ttl_s * 500).clamp(RECONNECT_MS, MAX_UNLOGGED_MS)
    }

    /// The latest replicated time up to `clock_ms` at which the lease can have been renewed.
    pub(crate) fn latest_renewal_ms(&self, clock_ms: u64) -> u64 {
        if self.is_kept_alive {
            clock_ms.min(self.renewable_until_ms())
        } else {
            self.renewed.clock_ms
        }
    }
}

/// The position of a command in the log, and the replicated time there.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Moment {
    pub(crate) index: Index,
    pub(crate) clock_ms: u64,
}

/// The only leader whose expiries count.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Fence {
    pub(crate) epoch: Epoch,
    /// The replicated time at which this leader took over the leases.
    clock_ms: u64,
}

/// The least time that a lease has left after a change of leader, in milliseconds.
pub(crate) fn reconnect_ms(ttl_s: u64) -> u64 {
    RECONNECT_MS.min(ttl_s * 1_000)
}

impl Leases {
    pub(crate) fn get(&self, id: LeaseId) -> Result<&Lease, Error> {
        self.table.get(&id).ok_or(Error::LeaseNotFound)
    }

    /// Checks that a key can be attached to `id`, which may be [`NO_LEASE`].
    pub(crate) fn check(&self, id: LeaseId) -> Result<(), Error> {
        if id == NO_LEASE { Ok(()) } else { self.get(id).map(|_| ()) }
    }

    pub(crate) fn grant(&mut self, id: LeaseId, ttl_s: u64, now: Moment) -> Result<Output, Error> {
        if ttl_s > MAX_TTL_S {
            return Err(Error::TtlTooLarge);
        }
        if self.table.contains_key(&id) {
            return Err(Error::LeaseExists);
        }
        let lease = if id == NO_LEASE { self.unused_id(now.index) } else { id };
        let ttl_s = ttl_s.max(MIN_TTL_S);
        self.table.insert(lease, Lease::new(ttl_s, now));
        Ok(Output::Granted { lease, ttl_s })
    }

    /// A positive id that no lease has. It is derived from the log index, so that ids do not
    /// repeat, and scattered, so that they avoid the small ids that clients choose. Servers choose
    /// random ids instead, because these ones repeat in every cluster.
    fn unused_id(&self, index: Index) -> LeaseId {
        /// An odd factor permutes the numbers below 2^63.
        const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;
        let mut id = (index.0.wrapping_mul(FACTOR) & (u64::MAX >> 1)) as LeaseId;
        while id == NO_LEASE || self.table.contains_key(&id) {
            id = id.checked_add(1).unwrap_or(1);
        }
        id
    }

    pub(crate) fn renew(
        &mut self,
        id: LeaseId,
        now: Moment,
        level: FeatureLevel,
    ) -> Result<Output, Error> {
        let lease = self.table.get_mut(&id).ok_or(Error::LeaseNotFound)?;
        lease.renewed = now;
        // A leader of an older release would not allow for renewals outside the log.
        lease.is_kept_alive = level >= FeatureLevel::APPS;
        Ok(Output::Renewed { lease: id, ttl_s: lease.ttl_s })
    }

    /// Gives every lease its whole time to live from `clock_ms` on.
    pub(crate) fn restart(&mut self, clock_ms: u64) {
        let restarted = |(id, lease): (&LeaseId, &Lease)| {
            (*id, Lease { renewed: Moment { clock_ms, ..lease.renewed }, ..*lease })
        };
        self.table = self.table.iter().map(restarted).collect();
    }

    /// Makes the leader of `epoch` the only one that times the leases.
    fn begin(&mut self, epoch: Epoch, clock_ms: u64) {
        self.fence = Some(Fence { epoch, clock_ms });

        // The last leader may have made renewals that the log lacks. Each lease is extended for them
        // only once: without another keep-alive in the log, further leaders add nothing.
        for (id, lease) in self.table.clone().iter().filter(|(_, lease)| lease.is_kept_alive) {
            let renewed = Moment { clock_ms: lease.latest_renewal_ms(clock_ms), ..lease.renewed };
            self.table.insert(*id, Lease::new(lease.ttl_s, renewed));
        }
    }

    pub(crate) fn describe(
        &self,
        id: LeaseId,
        with_keys: bool,
        clock_ms: u64,
        budget: &mut Budget,
    ) -> Result<LeaseInfo, Error> {
        let &Lease { ttl_s, renewed, .. } = self.get(id)?;
        let takeover_ms = self.fence.map_or(0, |fence| fence.clock_ms);
        let end_ms = (renewed.clock_ms + ttl_s * 1_000).max(takeover_ms + reconnect_ms(ttl_s));
        // Some time has passed even if the replicated clock has not ticked yet.
        let remaining_s = (end_ms.saturating_sub(clock_ms) / 1_000).min(ttl_s - 1);
        let keys = self.keys(id).take_while(|_| with_keys);
        let keys = keys.map(|key| budget.spend(1).map(|()| Bytes::from(key)));
        Ok(LeaseInfo { ttl_s, remaining_s, keys: keys.collect::<Result<_, _>>()? })
    }

    /// The keys of a lease, in order.
    pub(crate) fn keys(&self, id: LeaseId) -> impl Iterator<Item = &Key> {
        self.attached.by_lease().get(&id).into_iter().flat_map(Tree::iter).map(|(key, ())| key)
    }

    /// Whether a store could have these leases.
    pub(crate) fn are_possible(&self) -> bool {
        let is_possible = |(id, lease): (&LeaseId, &Lease)| {
            *id != NO_LEASE && (MIN_TTL_S..=MAX_TTL_S).contains(&lease.ttl_s)
        };
        self.table.iter().all(is_possible)
            && self.attached.by_lease().keys().all(|id| self.table.contains_key(id))
    }
}

impl Keys {
    /// Ends a lease, and deletes its keys at one revision. A lease without keys takes no revision.
    pub(crate) fn revoke(&mut self, id: LeaseId) -> Result<Output, Error> {
        self.leases.table.remove(&id).ok_or(Error::LeaseNotFound)?;
        if let Some(keys) = self.leases.attached.take(id) {
            let mut removed = Vec::with_capacity(keys.len());
            for (position, (key, ())) in keys.iter().enumerate() {
                // The keys of a lease are often neighbours, so an earlier run may have taken this one.
                if position == removed.len() {
                    self.records.remove_run(key, &|_, record| record.lease == id, &mut removed);
                }
            }
            self.record_deletions(removed);
            self.complete(self.revision + 1);
        }
        Ok(Output::Revoked { lease: id })
    }

    pub(crate) fn expire(&mut self, expiry: Expiry, clock_ms: u64) {
        let fence = self.leases.fence.map(|fence| fence.epoch);
        match expiry {
            Expiry::Begin { epoch } if Some(epoch) > fence => self.leases.begin(epoch, clock_ms),
            Expiry::Renewed { epoch, leases } if Some(epoch) == fence => {
                for id in leases {
                    // The index stays, because only a keep-alive in the log cancels an expiry.
                    if let Some(lease) = self.leases.table.get_mut(&id) {
                        lease.renewed.clock_ms = clock_ms;
                    }
                }
            }
            Expiry::Expire { epoch, leases } if Some(epoch) == fence => {
                for (id, renewed) in leases {
                    if self.leases.get(id).is_ok_and(|lease| lease.renewed.index == renewed) {
                        self.revoke(id).expect("the lease exists");
                    }
                }
            }
            Expiry::Begin { .. } | Expiry::Expire { .. } | Expiry::Renewed { .. } => {}
        }
    }
}
