//! The checks that every write passes before it is proposed, at every port. Once in the log, a write
//! is applied by all nodes at any cost.
//!
//! A write that adds data needs room in the memory quota. A long write, which examines or deletes
//! many keys, also waits until the long writes before it are answered. Other writes therefore never
//! queue behind more than [`MAX_WORK_IN_FLIGHT`], or one deletion of up to [`MAX_DELETED_KEYS`].

use std::time::Duration;

use bytes::Bytes;
use synod_consensus::Refusal;
use synod_kv_core::limits::{MAX_COMPARED_KEYS, MAX_DELETED_KEYS};
use synod_kv_core::wire::Outcome;
use synod_kv_core::{Demand, Store, mvcc};
use synod_runtime::{MemoryQuota, MemoryReservation, QuotaExceeded};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use crate::feed::Feed;
use crate::handle::{CallError, StoreHandle};
use crate::mvcc::leases_of;
use crate::watched::MAX_INLINE_KEYS;

/// Maximum [work](synod_kv_core::Store::work) of the unanswered long writes of a node.
pub(crate) const MAX_WORK_IN_FLIGHT: usize = MAX_COMPARED_KEYS;
/// Time for which a long write waits for its turn.
const TURN_TIMEOUT: Duration = Duration::from_secs(7);
/// Comparing this many bytes of a value counts as examining one more key.
const COMPARED_BYTES_PER_KEY: usize = 1 << 10;

/// The resources that a write holds until it is answered.
#[derive(Debug, Default)]
pub(crate) struct Admitted {
    _memory: MemoryReservation,
    turn: Option<OwnedSemaphorePermit>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum NotAdmitted {
    Full(QuotaExceeded),
    TooExpensive,
    TooManyKeys,
    /// The write may pass later.
    Busy,
}

impl Admitted {
    /// Admits a write without ranges.
    pub(crate) fn at_once(quota: &MemoryQuota, demand: Demand) -> Result<Self, NotAdmitted> {
        match quota.reserve(demand.growth_bytes) {
            Ok(memory) => Ok(Self { _memory: memory, turn: None }),
            Err(exceeded) if exceeded.is_transient() => Err(NotAdmitted::Busy),
            Err(exceeded) => Err(NotAdmitted::Full(exceeded)),
        }
    }

    pub(crate) fn is_long(&self) -> bool {
        self.turn.is_some()
    }
}

/// The demand of `write` on this node's store.
pub(crate) fn demand_of(write: &mvcc::Write, feed: &Feed) -> Demand {
    let mut demand = Demand::of_write(write);
    let leased_keys = feed.sizes.leased_keys.get() as usize;

    // Without a look at the state, revocations of empty leases are proposed together.
    if matches!(write, mvcc::Write::Revoke { .. }) {
        demand.has_ranges = leased_keys > 0;
    }
    // A put needs a look at the state only once its lease can be full.
    demand.has_ranges |=
        leased_keys >= MAX_DELETED_KEYS && demand.growth_bytes > 0 && !leases_of(write).is_empty();
    demand
}

fn check_keys(store: &Store, command: &[u8]) -> Result<(), NotAdmitted> {
    match store.has_too_many_keys(command, MAX_DELETED_KEYS) {
        true => Err(NotAdmitted::TooManyKeys),
        false => Ok(()),
    }
}

impl StoreHandle {
    /// Admits any write.
    pub(crate) async fn admit(
        &self,
        command: &Bytes,
        demand: Demand,
    ) -> Result<Admitted, NotAdmitted> {
        let admitted = Admitted::at_once(self.group().memory(), demand)?;
        if !demand.has_ranges {
            return Ok(admitted);
        }

        // Boxed, so that its size does not add to the cost of every write.
        let turn = Box::pin(timeout(TURN_TIMEOUT, self.turn(command))).await;
        Ok(Admitted { turn: turn.map_err(|_| NotAdmitted::Busy)??, ..admitted })
    }

    /// Estimates the work of `command`, and waits for its turn if it is long.
    async fn turn(&self, command: &Bytes) -> Result<Option<OwnedSemaphorePermit>, NotAdmitted> {
        // Each key may be compared with a value that is as long as the command.
        let weight = 1 + command.len() / COMPARED_BYTES_PER_KEY;
        let max_keys = MAX_INLINE_KEYS / weight;
        let copy = command.clone();
        let check_if_short = move |store: &Store| {
            let is_short = store.work(&copy, max_keys).is_some_and(|work| work <= max_keys);
            is_short.then(|| check_keys(store, &copy))
        };
        if let Some(checked) = self.look(check_if_short).await.ok_or(NotAdmitted::Busy)? {
            return checked.map(|()| None);
        }

        // The full estimate takes as long as the write, so it stays off the apply thread.
        let copy = command.clone();
        let estimate = move |store: &Store| {
            check_keys(store, &copy)?;
            store.work(&copy, MAX_COMPARED_KEYS).ok_or(NotAdmitted::TooExpensive)
        };
        let work = self.look_at_copy(estimate).await.ok_or(NotAdmitted::Busy)??;
        let permits = work.saturating_mul(weight).min(MAX_WORK_IN_FLIGHT) as u32;
        let turn = self.feed().work.clone().acquire_many_owned(permits).await;
        Ok(Some(turn.expect("the semaphore is never closed")))
    }
}

impl NotAdmitted {
    /// The reply in the native protocol. It is never an error of the store: a client takes those for
    /// the outcome of all copies of its command, but an earlier copy may have been applied.
    pub(crate) fn outcome(self) -> Outcome {
        match self {
            Self::Full(exceeded) => Outcome::BadRequest(exceeded.to_string()),
            Self::TooExpensive => Outcome::BadRequest(format!(
                "the comparisons and reads of the transaction look at more than {MAX_COMPARED_KEYS} \
                 keys, and all other writes would wait for it: compare fewer, ask whether any was \
                 modified since a revision, or read outside the transaction"
            )),
            Self::TooManyKeys => Outcome::BadRequest(mvcc::Error::TooManyKeys.to_string()),
            Self::Busy => Outcome::Refused { refusal: Refusal::Busy, leader: None },
        }
    }
}

impl From<NotAdmitted> for CallError {
    fn from(reason: NotAdmitted) -> Self {
        match reason {
            NotAdmitted::Full(_) => mvcc::Error::NoSpace.into(),
            NotAdmitted::TooExpensive => mvcc::Error::TooExpensive.into(),
            NotAdmitted::TooManyKeys => mvcc::Error::TooManyKeys.into(),
            NotAdmitted::Busy => Self::Refused(Refusal::Busy),
        }
    }
}
