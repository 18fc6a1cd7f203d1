//! The store's clock, as the leader runs it: it proposes ticks with the elapsed time.
//!
//! Only sessions and leases depend on time. Without them no ticks are proposed, so an idle group can go
//! quiet. The ticks show how long a lease has left, also to a new leader. [`LeaseTimers`] decide when it
//! expires.

use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use bytes::Bytes;
use synod_engine::Instant;
use synod_replica::Orders;

use crate::lease_timers::{LeaseRequest, LeaseTimers};
use crate::message::{Command, Response};
use crate::mvcc::{Done, Output};
use crate::store::Store;

/// Interval between ticks. Sessions last tens of seconds.
const TICK_INTERVAL: Duration = Duration::from_secs(1);

/// Number of ticks in a row that do not commit before the log counts as stalled.
const STALL_TICKS: u32 = 3;

/// The leader duties of the store: a tick every second while a session or a lease exists, and
/// the expiry of leases.
///
/// At most one tick that advances the time is in flight. After a period without commits, in which
/// clients could not renew either, the clock advances by one bounded tick and sessions survive.
/// Leases are then timed as after a change of leader.
#[derive(Debug)]
pub struct Clock {
    /// The time up to which ticks were proposed. `None` without sessions and leases.
    ticked_until: Option<Instant>,
    /// Number of ticks proposed since one was last applied.
    ticks_in_flight: u32,
    leases: LeaseTimers,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ClockTimer {
    Tick,
    /// The timers of leases need attention.
    Leases,
}

impl Clock {
    /// Starts the clock of a node that has become the leader.
    pub fn start(orders: &mut Orders<ClockTimer>) -> Self {
        let leases = LeaseTimers::new(orders.epoch());
        let mut clock = Self { ticked_until: None, ticks_in_flight: 0, leases };
        clock.run_from_now(orders);
        clock.set_lease_timer(orders);
        clock
    }

    /// Notes the response of an applied command. Call it for every command, in order.
    pub fn applied(&mut self, response: &Response, orders: &mut Orders<ClockTimer>) {
        match response {
            Response::Written(_) => return,
            // Cluster commands also answer `Ticked`. An early tick is safe: each covers its own time.
            Response::Ticked => {
                let was_stalled = mem::take(&mut self.ticks_in_flight) >= STALL_TICKS;
                if was_stalled {
                    self.leases.restart_all(orders.now());
                    self.set_lease_timer(orders);
                }
            }
            Response::Opened { .. }
            | Response::Mvcc(Ok(Done {
                output: Output::Granted { .. } | Output::Imported, ..
            })) if self.ticked_until.is_none() => {
                self.run_from_now(orders);
            }
            _ => {}
        }
        let before = self.leases.next();
        self.leases.applied(response, orders.now());
        if self.leases.next() != before {
            self.set_lease_timer(orders);
        }
    }

    pub fn fired(&mut self, store: &Store, timer: ClockTimer, orders: &mut Orders<ClockTimer>) {
        match timer {
            ClockTimer::Tick => self.tick(store, orders),
            ClockTimer::Leases if self.ticks_in_flight >= STALL_TICKS => {}
            ClockTimer::Leases => {
                for command in self.leases.due(store, orders.now()) {
                    orders.propose(command);
                }
                self.set_lease_timer(orders);
            }
        }
    }

    /// See [`LeaseTimers::answer`].
    pub fn answer(
        &mut self,
        store: &Store,
        request: LeaseRequest,
        orders: &Orders<ClockTimer>,
    ) -> Option<Done> {
        self.leases.answer(store, request, orders.now())
    }

    fn run_from_now(&mut self, orders: &mut Orders<ClockTimer>) {
        self.ticked_until = Some(orders.now());
        orders.set_timer(ClockTimer::Tick, TICK_INTERVAL);
    }

    fn tick(&mut self, store: &Store, orders: &mut Orders<ClockTimer>) {
        let is_needed = store.sessions() + store.leases() > 0;
        self.ticked_until = self.ticked_until.filter(|_| is_needed);
        let Some(ticked_until) = self.ticked_until else { return };
        self.ticks_in_flight = self.ticks_in_flight.saturating_add(1);
        if self.ticks_in_flight > 1 {
            // The tick may be lost or only late. An empty tick is safe in both cases.
            orders.propose(tick(Duration::ZERO));
            orders.set_timer(ClockTimer::Tick, TICK_INTERVAL);
        } else {
            // The renewals share the tick's flush. They precede it, so they get the time that they
            // would have got in the log.
            self.leases.record_renewals().into_iter().for_each(|command| orders.propose(command));
            orders.propose(tick(orders.now().since(ticked_until)));
            self.run_from_now(orders);
        }
    }

    fn set_lease_timer(&self, orders: &mut Orders<ClockTimer>) {
        if let Some(next) = self.leases.next() {
            orders.set_timer(ClockTimer::Leases, next.since(orders.now()));
        }
    }
}

/// The command that advances the store's time.
fn tick(elapsed: Duration) -> Bytes {
    encode_command(&Command::Tick { elapsed_ms: elapsed.as_millis() as u64 })
}

pub fn encode_command(command: &Command) -> Bytes {
    let mut bytes = Vec::new();
    synod_codec::encode(command, &mut bytes);
    bytes.into()
}
