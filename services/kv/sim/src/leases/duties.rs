//! Runs the store's [`Clock`] on the simulated leader, as the server's duties do.

use bytes::Bytes;
use synod_consensus::Epoch;
use synod_kv_core::message::{Answer, Entry, Query, Response};
use synod_kv_core::mvcc::LeaseId;
use synod_kv_core::{Clock, ClockTimer, LeaseRequest, Store};
use synod_replica::{Duties, Orders};

/// The read that stands for a renewal in the leader's memory. It finds an entry if that was made.
pub(super) fn renewal(lease: LeaseId) -> Query {
    Query::Get { key: Bytes::copy_from_slice(&lease.to_be_bytes()) }
}

pub(crate) struct Expiry(Clock);

impl Duties<Store> for Expiry {
    const USES_DISK_RESERVE: bool = false;

    type Timer = ClockTimer;

    /// The timers propose their own fence.
    fn begin(_: Epoch) -> Option<Bytes> {
        None
    }

    fn has_begun(_: &Store, _: Epoch) -> bool {
        true
    }

    fn start(_: &Store, orders: &mut Orders<ClockTimer>) -> Self {
        Self(Clock::start(orders))
    }

    fn applied(&mut self, response: &Response, orders: &mut Orders<ClockTimer>) {
        self.0.applied(response, orders);
    }

    fn fired(&mut self, store: &Store, timer: ClockTimer, orders: &mut Orders<ClockTimer>) {
        self.0.fired(store, timer, orders);
    }

    fn asked(
        &mut self,
        store: &Store,
        query: &Query,
        orders: &mut Orders<ClockTimer>,
    ) -> Option<Answer> {
        let Query::Get { key } = query else { return None };
        let lease = LeaseId::from_be_bytes(*key.first_chunk()?);
        let done = self.0.answer(store, LeaseRequest::Renew(lease), orders)?;
        Some(Answer::Value { revision: done.revision, entry: Some(Entry::default()) })
    }
}
