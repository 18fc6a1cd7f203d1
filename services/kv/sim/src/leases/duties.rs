//! Runs the store's [`LeaseTimers`] on the simulated leader, as the server's duties do.

use bytes::Bytes;
use synod_consensus::Epoch;
use synod_engine::Without;
use synod_kv_core::message::Response;
use synod_kv_core::{LeaseTimers, Store};
use synod_replica::{Duties, Orders};

pub(crate) struct Expiry(LeaseTimers);

impl Expiry {
    fn set_timer(&self, orders: &mut Orders<()>) {
        if let Some(next) = self.0.next() {
            orders.set_timer((), next.since(orders.now()));
        }
    }
}

impl Duties<Store<Without>> for Expiry {
    const USES_DISK_RESERVE: bool = false;

    type Timer = ();

    /// The timers propose their own fence.
    fn begin(_: Epoch) -> Option<Bytes> {
        None
    }

    fn has_begun(_: &Store<Without>, _: Epoch) -> bool {
        true
    }

    fn start(_: &Store<Without>, orders: &mut Orders<()>) -> Self {
        let expiry = Self(LeaseTimers::new(orders.epoch()));
        expiry.set_timer(orders);
        expiry
    }

    fn applied(&mut self, response: &Response, orders: &mut Orders<()>) {
        let before = self.0.next();
        self.0.applied(response, orders.now());
        if self.0.next() != before {
            self.set_timer(orders);
        }
    }

    fn fired(&mut self, store: &Store<Without>, (): (), orders: &mut Orders<()>) {
        for command in self.0.due(store, orders.now()) {
            orders.propose(command);
        }
        self.set_timer(orders);
    }
}
