//! The leader's timers for leases. They read no clock: the caller passes the time.
//!
//! A lease never expires early, for four reasons:
//!
//! 1. A timer starts when the leader applies a grant or a keep-alive, which is after the client
//!    sent it.
//! 2. An expiry names the renewal that it was measured from. A keep-alive that precedes it in the
//!    log cancels it, however long the leader's disk stalled.
//! 3. A new leader first commits [`Expiry::Begin`], after which the store ignores the expiries of
//!    earlier leaders. It then subtracts from each lease only time that has certainly passed, by
//!    the replicated clock. That clock stands still without a leader.
//! 4. A renewal [in memory](LeaseTimers::answer) follows a confirmation of the leadership, so any
//!    successor begins later. It is refused while an expiry may be in flight, and beyond the time
//!    that a successor allows for. The holder's renewal then goes through the log.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use bytes::Bytes;
use synod_consensus::{Epoch, Index};
use synod_engine::Instant;

use crate::clock::encode_command;
use crate::leases::reconnect_ms;
use crate::limits::{LONG_WRITE_KEYS, MAX_TICK_MS};
use crate::message::{Command, Expiry, Response};
use crate::mvcc::{Done, LeaseId, LeaseInfo, Output};
use crate::reads::Budget;
use crate::rules::Rules;
use crate::store::Store;

/// Time after which a proposal that had no effect is made again.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Maximum number of leases in one expiry.
const BATCH_LEASES: usize = 256;
/// Maximum number of leases in one record of renewals.
const BATCH_RENEWALS: usize = 10_000;
/// Pause after a full batch, in which the writes of clients get their turn.
const BATCH_DELAY: Duration = Duration::from_millis(5);

/// The most replicated time that can follow a renewal in the log although it passed before: one
/// tick that was in flight, and the tick in which the renewal falls.
const CLOCK_ERROR_MS: u64 = 2 * MAX_TICK_MS;

/// A request that only the leader's timers can answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LeaseRequest {
    /// Restarts the time to live without a write. Returns [`Output::Renewed`].
    Renew(LeaseId),
    /// Returns [`Output::Lease`], without keys.
    Describe(LeaseId),
}

#[derive(Clone, Copy, Debug)]
struct Timer {
    deadline: Instant,
    /// The time of the last renewal, unless the lease was taken over since.
    renewed_at: Option<Instant>,
    /// The newest renewal in the log that an expiry in flight may name.
    expiring: Option<Index>,
}

/// Decides when leases expire, for one node during one epoch of its leadership.
#[derive(Debug)]
pub struct LeaseTimers {
    epoch: Epoch,
    /// Whether every lease of the store has a deadline, except those in `changed`.
    is_running: bool,
    /// Leases that were granted, renewed or revoked since the last call of `due`, and when.
    changed: BTreeMap<LeaseId, Instant>,
    /// Leases that were renewed in memory since the last call of `record_renewals`.
    unlogged: BTreeSet<LeaseId>,
    timers: BTreeMap<LeaseId, Timer>,
    queue: BTreeSet<(Instant, LeaseId)>,
    /// The earliest time for the next proposal.
    not_before: Instant,
    next: Option<Instant>,
}

impl LeaseTimers {
    /// Creates the timers of a node that has started to lead in `epoch`.
    pub fn new(epoch: Epoch) -> Self {
        Self {
            epoch,
            is_running: false,
            changed: BTreeMap::new(),
            unlogged: BTreeSet::new(),
            timers: BTreeMap::new(),
            queue: BTreeSet::new(),
            not_before: Instant::START,
            next: Some(Instant::START),
        }
    }

    /// Notes the response of an applied command. Call it for every command, in order.
    pub fn applied(&mut self, response: &Response, now: Instant) {
        match response {
            Response::Mvcc(Ok(Done { output, .. })) => match output {
                // A session may repeat an old response, so `due` takes the facts from the store.
                Output::Granted { lease, .. }
                | Output::Renewed { lease, .. }
                | Output::Revoked { lease } => {
                    self.changed.insert(*lease, now);
                }
                Output::Imported => self.is_running = false,
                _ => return,
            },
            Response::Expiry if !self.is_running => {}
            _ => return,
        }
        self.next = Some(now);
    }

    /// Answers `request`, for which a majority has confirmed this node's leadership. `None` if a
    /// renewal must go through the log, or the lease does not exist.
    pub fn answer(&mut self, store: &Store, request: LeaseRequest, now: Instant) -> Option<Done> {
        let fence = store.keys.leases.fence.map(|fence| fence.epoch);
        if fence != Some(self.epoch) || !self.is_running {
            return None;
        }

        let output = match request {
            LeaseRequest::Renew(id) => self.renew(store, id, now)?,
            LeaseRequest::Describe(id) => Output::Lease(self.describe(store, id, now)?),
        };
        Some(Done { revision: store.revision(), output })
    }

    fn renew(&mut self, store: &Store, id: LeaseId, now: Instant) -> Option<Output> {
        let lease = store.keys.leases.get(id).ok()?;
        if !lease.is_kept_alive || store.clock_ms() > lease.renewable_until_ms() {
            return None;
        }

        // A proposed expiry cannot be withdrawn. Only a keep-alive before it in the log cancels it.
        let is_expiring = self.timers.get(&id)?.expiring == Some(lease.renewed.index);
        if is_expiring && store.rules.expiring_leases_are_not_renewed() {
            return None;
        }

        // `next` can stay: the deadline only moves later, and `due` moves it before any expiry.
        self.changed.insert(id, now);
        self.unlogged.insert(id);
        Some(Output::Renewed { lease: id, ttl_s: lease.ttl_s })
    }

    fn describe(&self, store: &Store, id: LeaseId, now: Instant) -> Option<LeaseInfo> {
        let leases = &store.keys.leases;
        let mut info = leases.describe(id, false, store.clock_ms(), &mut Budget(0)).ok()?;

        // The state lacks the renewals since the last tick.
        let timed = self.timers.get(&id).and_then(|timer| timer.renewed_at);
        if let Some(renewed_at) = self.changed.get(&id).copied().or(timed) {
            let remaining = Duration::from_secs(info.ttl_s).saturating_sub(now.since(renewed_at));
            info.remaining_s = remaining.as_secs().min(info.ttl_s - 1);
        }
        Some(info)
    }

    /// Returns the encoded commands that record the renewals since the last call. If they get lost,
    /// the leases are just as safe, but are soon renewed through the log.
    pub(crate) fn record_renewals(&mut self) -> Vec<Bytes> {
        let unlogged = Vec::from_iter(mem::take(&mut self.unlogged));
        let record = |leases: &[LeaseId]| {
            encoded(Expiry::Renewed { epoch: self.epoch, leases: leases.to_vec() })
        };
        unlogged.chunks(BATCH_RENEWALS).map(record).collect()
    }

    /// Times all leases as a new leader does, after a period in which nobody could renew.
    pub fn restart_all(&mut self, now: Instant) {
        (self.is_running, self.next) = (false, Some(now));
    }

    /// The time at which [`due`](Self::due) must be called. It may be in the past. `None` while
    /// there is nothing to time.
    pub fn next(&self) -> Option<Instant> {
        self.next
    }

    /// Returns the encoded commands to propose now. They may get lost.
    pub fn due(&mut self, store: &Store, now: Instant) -> Vec<Bytes> {
        let (leases, changed) = (&store.keys.leases, mem::take(&mut self.changed));
        let fence = leases.fence.map(|fence| fence.epoch);
        if fence != Some(self.epoch) {
            let must_begin = fence < Some(self.epoch) && !leases.table.is_empty();
            let is_due = must_begin && now >= self.not_before;
            if is_due {
                self.not_before = now + RETRY_DELAY;
            }
            self.next = must_begin.then_some(self.not_before);
            return Vec::from_iter(is_due.then(|| encoded(Expiry::Begin { epoch: self.epoch })));
        }
        if mem::replace(&mut self.is_running, true) {
            changed.into_iter().for_each(|(id, renewed)| self.restart(store, id, renewed));
        } else {
            leases.table.keys().for_each(|id| self.take_over(store, *id, now));
            self.not_before = now;
        }
        let expiry = self.expire(store, now);
        self.next = self.queue.first().map(|(deadline, _)| self.not_before.max(*deadline));
        Vec::from_iter(expiry)
    }

    /// The expiry of one batch of the leases whose deadline has passed.
    fn expire(&mut self, store: &Store, now: Instant) -> Option<Bytes> {
        let mut leases = Vec::new();
        let mut deleted_keys = 0;
        while now >= self.not_before
            && let Some(&(deadline, id)) = self.queue.first()
            && deadline <= now
        {
            let lease = store.keys.leases.get(id).ok();
            let retry = lease.map(|lease| Timer {
                deadline: now + RETRY_DELAY,
                expiring: Some(lease.renewed.index),
                ..self.timers[&id]
            });
            self.set(id, retry);
            leases.extend(lease.map(|lease| (id, lease.renewed.index)));

            // A batch is one command, so other writes wait until all its keys are deleted.
            deleted_keys += store.keys.leases.keys(id).take(LONG_WRITE_KEYS).count();
            if leases.len() == BATCH_LEASES || deleted_keys >= LONG_WRITE_KEYS {
                self.not_before = now + BATCH_DELAY;
            }
        }
        (!leases.is_empty()).then(|| encoded(Expiry::Expire { epoch: self.epoch, leases }))
    }

    /// Counts the lease's time to live from `start`, or forgets a lease that has ended.
    fn restart(&mut self, store: &Store, id: LeaseId, start: Instant) {
        let ttl = store.keys.leases.get(id).ok().map(|lease| Duration::from_secs(lease.ttl_s));
        let timer = ttl.map(|ttl| Timer {
            deadline: start + shortened(store, ttl),
            renewed_at: Some(start),
            expiring: self.timers.get(&id).and_then(|timer| timer.expiring),
        });
        self.set(id, timer);
    }

    /// Continues a lease whose last renewal this leader did not time.
    fn take_over(&mut self, store: &Store, id: LeaseId, now: Instant) {
        let lease = store.keys.leases.get(id).expect("the id is from the table");
        let renewed_ms = lease.latest_renewal_ms(store.clock_ms());
        let elapsed_ms = store.clock_ms().saturating_sub(renewed_ms + CLOCK_ERROR_MS);
        let remaining_ms = (lease.ttl_s * 1_000).saturating_sub(elapsed_ms);

        // The holder may have been unable to renew for a while before the old leader was replaced.
        let remaining = Duration::from_millis(remaining_ms.max(reconnect_ms(lease.ttl_s)));
        let deadline = now + shortened(store, remaining);

        // Earlier timers of the same epoch may have proposed the expiry.
        self.set(
            id,
            Some(Timer { deadline, renewed_at: None, expiring: Some(lease.renewed.index) }),
        );
    }

    fn set(&mut self, id: LeaseId, timer: Option<Timer>) {
        if let Some(previous) = self.timers.remove(&id) {
            self.queue.remove(&(previous.deadline, id));
        }
        if let Some(timer) = timer {
            self.timers.insert(id, timer);
            self.queue.insert((timer.deadline, id));
        }
    }
}

/// Applies the injected bug that ends leases early, if the store has it.
fn shortened(store: &Store, time: Duration) -> Duration {
    if store.rules.leases_last_their_ttl() { time } else { time / 2 }
}

fn encoded(expiry: Expiry) -> Bytes {
    encode_command(&Command::Expiry(expiry))
}
