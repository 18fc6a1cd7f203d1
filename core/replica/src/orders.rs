//! The proposals and timers that leader duties request.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use synod_consensus::Epoch;
use synod_engine::Instant;

/// The proposals and timers of a leader's [`Duties`](crate::Duties).
#[derive(Debug)]
pub struct Orders<T> {
    epoch: Epoch,
    now: Instant,
    is_restarting: bool,
    proposals: Vec<Bytes>,
    /// Timers set or cancelled since the last call of `settle`.
    changed: Vec<(T, Option<Duration>)>,
    deadlines: BTreeMap<T, Instant>,
    queue: BTreeSet<(Instant, T)>,
}

impl<T: Copy + Ord> Orders<T> {
    pub(crate) fn new(epoch: Epoch, now: Instant) -> Self {
        let proposals = Vec::new();
        let changed = Vec::new();
        let deadlines = BTreeMap::new();
        let queue = BTreeSet::new();
        Self { epoch, now, is_restarting: false, proposals, changed, deadlines, queue }
    }

    /// The epoch in which this node leads: each command of its duties carries it.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// The time of the current batch of work, on the node's monotonic clock. Only differences
    /// between two such times on one node have a meaning.
    pub fn now(&self) -> Instant {
        self.now
    }

    /// Ends this run of the duties after the current batch, and starts a new one in the same epoch.
    /// Proposals of the old run may still be applied afterwards.
    pub fn restart(&mut self) {
        self.is_restarting = true;
    }

    /// Proposes a command. It may get lost.
    pub fn propose(&mut self, command: impl Into<Bytes>) {
        self.proposals.push(command.into());
    }

    /// Sets `timer` to fire `after` from now, replacing an earlier setting.
    pub fn set_timer(&mut self, timer: T, after: Duration) {
        self.changed.push((timer, Some(after)));
    }

    pub fn cancel_timer(&mut self, timer: T) {
        self.changed.push((timer, None));
    }

    pub(crate) fn set_time(&mut self, now: Instant) {
        self.now = now;
    }

    pub(crate) fn is_restarting(&self) -> bool {
        self.is_restarting
    }

    /// Applies pending timer changes, counting their delays from `now`.
    pub(crate) fn settle(&mut self, now: Instant) {
        for (timer, after) in self.changed.drain(..) {
            if let Some(deadline) = self.deadlines.remove(&timer) {
                self.queue.remove(&(deadline, timer));
            }
            if let Some(after) = after {
                self.deadlines.insert(timer, now + after);
                self.queue.insert((now + after, timer));
            }
        }
    }

    /// Removes and returns the earliest timer, if it is due.
    pub(crate) fn take_due(&mut self, now: Instant) -> Option<T> {
        let (_, timer) = *self.queue.first().filter(|(deadline, _)| *deadline <= now)?;
        self.queue.pop_first();
        self.deadlines.remove(&timer);
        Some(timer)
    }

    /// The deadline of the next timer.
    pub(crate) fn next(&self) -> Option<Instant> {
        self.queue.first().map(|(deadline, _)| *deadline)
    }

    pub(crate) fn proposals(&mut self) -> impl Iterator<Item = Bytes> {
        self.proposals.drain(..)
    }
}
