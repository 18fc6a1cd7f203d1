//! The leader's timers for leases. They read no clock: the caller passes the time.
//!
//! A lease never expires early, for three reasons:
//!
//! 1. A timer starts when the leader applies a grant or a keep-alive, which is after the client
//!    sent it.
//! 2. An expiry names the renewal that it was measured from. A keep-alive that precedes it in the
//!    log cancels it, however long the leader's disk stalled.
//! 3. A new leader first commits [`Expiry::Begin`], after which the store ignores the expiries of
//!    earlier leaders. It then subtracts from each lease only time that has certainly passed, by
//!    the replicated clock. That clock stands still without a leader.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use bytes::Bytes;
use synod_consensus::Epoch;
use synod_engine::Instant;

use crate::leases::reconnect_ms;
use crate::limits::{LONG_WRITE_KEYS, MAX_TICK_MS};
use crate::message::{Command, Expiry, Response};
use crate::mvcc::{Done, LeaseId, Output};
use crate::rules::Rules;
use crate::store::Store;

/// Time after which a proposal that had no effect is made again.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Maximum number of leases in one expiry.
const BATCH_LEASES: usize = 256;
/// Pause after a full batch, in which the writes of clients get their turn.
const BATCH_DELAY: Duration = Duration::from_millis(5);

/// The most replicated time that can follow a renewal in the log although it passed before: one
/// tick that was in flight, and the tick in which the renewal falls.
const CLOCK_ERROR_MS: u64 = 2 * MAX_TICK_MS;

/// Decides when leases expire, for one node during one epoch of its leadership.
#[derive(Debug)]
pub struct LeaseTimers {
    epoch: Epoch,
    /// Whether every lease of the store has a deadline, except those in `changed`.
    is_running: bool,
    /// Leases that were granted, renewed or revoked since the last call of `due`, and when.
    changed: Vec<(LeaseId, Instant)>,
    deadlines: BTreeMap<LeaseId, Instant>,
    queue: BTreeSet<(Instant, LeaseId)>,
    /// The earliest time for the next proposal.
    not_before: Instant,
    next: Option<Instant>,
}

impl LeaseTimers {
    /// Creates the timers of a node that has started to lead in `epoch`.
    #[must_use]
    pub fn new(epoch: Epoch) -> Self {
        Self {
            epoch,
            is_running: false,
            changed: Vec::new(),
            deadlines: BTreeMap::new(),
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
                | Output::Revoked { lease } => self.changed.push((*lease, now)),
                Output::Imported => self.is_running = false,
                _ => return,
            },
            Response::Expiry if !self.is_running => {}
            _ => return,
        }
        self.next = Some(now);
    }

    /// Times all leases as a new leader does, after a period in which nobody could renew.
    pub fn restart_all(&mut self, now: Instant) {
        (self.is_running, self.next) = (false, Some(now));
    }

    /// The time at which [`due`](Self::due) must be called. It may be in the past. `None` while
    /// there is nothing to time.
    #[must_use]
    pub fn next(&self) -> Option<Instant> {
        self.next
    }

    /// Returns the encoded commands to propose now. They may get lost.
    pub fn due<R: Rules>(&mut self, store: &Store<R>, now: Instant) -> Vec<Bytes> {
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
    fn expire<R: Rules>(&mut self, store: &Store<R>, now: Instant) -> Option<Bytes> {
        let mut leases = Vec::new();
        let mut deleted_keys = 0;
        while now >= self.not_before
            && let Some(&(deadline, id)) = self.queue.first()
            && deadline <= now
        {
            let lease = store.keys.leases.get(id).ok();
            self.set(id, lease.map(|_| now + RETRY_DELAY));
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
    fn restart<R: Rules>(&mut self, store: &Store<R>, id: LeaseId, start: Instant) {
        let ttl = store.keys.leases.get(id).ok().map(|lease| Duration::from_secs(lease.ttl_s));
        self.set(id, ttl.map(|ttl| start + shortened(store, ttl)));
    }

    /// Continues a lease whose last renewal this leader did not time.
    fn take_over<R: Rules>(&mut self, store: &Store<R>, id: LeaseId, now: Instant) {
        let lease = store.keys.leases.get(id).expect("the id is from the table");
        let elapsed_ms = store.clock_ms().saturating_sub(lease.renewed.clock_ms + CLOCK_ERROR_MS);
        let remaining_ms = (lease.ttl_s * 1_000).saturating_sub(elapsed_ms);

        // The holder may have been unable to renew for a while before the old leader was replaced.
        let remaining = Duration::from_millis(remaining_ms.max(reconnect_ms(lease.ttl_s)));
        self.set(id, Some(now + shortened(store, remaining)));
    }

    fn set(&mut self, id: LeaseId, deadline: Option<Instant>) {
        if let Some(previous) = self.deadlines.remove(&id) {
            self.queue.remove(&(previous, id));
        }
        if let Some(deadline) = deadline {
            self.deadlines.insert(id, deadline);
            self.queue.insert((deadline, id));
        }
    }
}

/// Applies the injected bug that ends leases early, if the store has it.
fn shortened<R: Rules>(store: &Store<R>, time: Duration) -> Duration {
    if store.rules.leases_last_their_ttl() { time } else { time / 2 }
}

fn encoded(expiry: Expiry) -> Bytes {
    let mut bytes = Vec::new();
    synod_codec::encode(&Command::Expiry(expiry), &mut bytes);
    bytes.into()
}
