//! The log buffer between the guest's thread and the replica's.
//!
//! Waking a thread costs more than a call, so a running guest's progress is polled on a timer. The
//! guest wakes the replica's thread only when it is about to wait, or when that thread has stopped
//! polling. For the same reason, a backup's guest fetches a steady stream of entries on a timer.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use bytes::Bytes;
use synod_io::{clock, random};
use synod_vm_core::{Buffer, Need, Order, Position, Progress, Served, Time, World};
use tokio::sync::{Notify, oneshot};

use crate::guest::{Interrupt, Source};

/// Time for which a backup's guest lets new entries gather after it has replayed all. No client
/// waits for the replay, except in a failover.
const REST: Duration = Duration::from_millis(2);

pub(super) struct Channel {
    state: Mutex<State>,
    ordered: Condvar,
    pub(super) progressed: Notify,
    began: Instant,
    /// Whether a snapshot is requested. Read at every call, without the lock.
    wants_snapshot: AtomicBool,
}

#[derive(Default)]
struct State {
    buffer: Buffer,
    guest: Activity,
    /// Whether the replica's thread will poll again without being woken.
    is_watched: bool,
    /// Whether the guest has ended in a log that it has resumed, and only has its result to deliver.
    has_ended: bool,
    snapshot_requests: Vec<oneshot::Sender<(Bytes, Position)>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Activity {
    #[default]
    Running,
    /// The thread sleeps for [`REST`], and new entries do not wake it.
    Resting,
    /// The thread sleeps until the next order.
    Waiting,
    /// The thread sleeps, and has an order to look at.
    Due,
}

impl Channel {
    pub(super) fn new() -> Arc<Self> {
        let (state, ordered, progressed, wants_snapshot) = Default::default();
        Arc::new(Self { state, ordered, progressed, began: Instant::now(), wants_snapshot })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("a panic ends the process")
    }

    /// Leaves an order for the guest. A sleeping guest sees it after [`wake`](Self::wake).
    pub(super) fn order(&self, order: Order) {
        let mut state = self.lock();
        // A guest that has ended gives no snapshot, so it would wait for its first backup for ever.
        if state.has_ended && matches!(order, Order::Pause(true)) {
            return;
        }
        match (state.guest, &order) {
            (Activity::Running, _) | (Activity::Resting, Order::Replay(_)) => {}
            _ => state.guest = Activity::Due,
        }
        state.buffer.order(order);
    }

    /// See [`Buffer::log_time`].
    pub(super) fn log_time(&self) {
        self.lock().buffer.log_time();
        self.ordered.notify_one();
    }

    pub(super) fn note_ended(&self) {
        self.lock().has_ended = true;
    }

    /// Wakes the guest if an order requires that.
    pub(super) fn wake(&self) {
        let mut state = self.lock();
        if state.guest == Activity::Due {
            state.guest = Activity::Running;
            drop(state);
            self.ordered.notify_one();
        }
    }

    /// Takes the guest's progress. A caller that gets some must call again soon.
    pub(super) fn take(&self) -> Option<Progress> {
        let mut state = self.lock();
        let (was_full, progress) = (state.buffer.is_full(), state.buffer.take());
        state.is_watched = progress.is_some();
        if was_full {
            self.ordered.notify_one();
        }
        progress
    }

    /// Requests a snapshot at the guest's next call or need. There is none if the guest ends first.
    pub(super) fn snapshot(&self) -> oneshot::Receiver<(Bytes, Position)> {
        let (request, snapshot) = oneshot::channel();
        self.lock().snapshot_requests.push(request);
        self.ordered.notify_one();
        self.wants_snapshot.store(true, Ordering::Relaxed);
        snapshot
    }

    /// Wakes the replica's thread if the guest has progress that no poll will fetch.
    fn announce(&self, mut state: MutexGuard<'_, State>) {
        if state.buffer.has_progress() && !state.is_watched {
            state.is_watched = true;
            // The woken thread often takes this thread's core, and first of all needs the lock.
            drop(state);
            self.progressed.notify_one();
        }
    }

    pub(super) fn time(&self) -> Time {
        Time { wall_ns: clock::now_ns(), monotonic_ns: self.began.elapsed().as_nanos() as u64 }
    }
}

impl Source for Arc<Channel> {
    fn serve(&mut self, world: &mut World, need: Need) -> Result<(), Interrupt> {
        let mut state = self.lock();
        let mut has_announced = false;
        let mut has_rested = false;
        loop {
            if !state.snapshot_requests.is_empty() {
                state.buffer.collect(world);
                return Err(Interrupt::Snapshot);
            }
            let is_live = state.buffer.is_live();
            let served = state.buffer.serve(world, need, self.time(), random::fill);
            let Served::Wait(at_most) =
                served.map_err(|divergence| Interrupt::Failed(divergence.into()))?
            else {
                self.announce(state);
                return Ok(());
            };
            // No client waits for a backup's progress.
            let is_urgent = is_live || state.buffer.is_full();
            let is_due = state.buffer.has_progress() && (is_urgent || !state.is_watched);
            if is_due && !std::mem::replace(&mut has_announced, true) {
                state.is_watched = false;
                self.announce(state);
                // An order may have arrived while the lock was free.
                state = self.lock();
                continue;
            }

            // After a rest without new entries the log is idle, and a timer would only waste power.
            let rests = !is_live && !std::mem::replace(&mut has_rested, true);
            state.guest = if rests { Activity::Resting } else { Activity::Waiting };
            let at_most = if rests { Some(REST) } else { at_most };
            state = match at_most {
                Some(time) => {
                    self.ordered.wait_timeout(state, time).expect("a panic ends the process").0
                }
                None => self.ordered.wait(state).expect("a panic ends the process"),
            };
            state.guest = Activity::Running;
        }
    }

    fn calling(&mut self, _: &mut World) -> Result<(), Interrupt> {
        let is_requested = self.wants_snapshot.load(Ordering::Relaxed)
            && self.wants_snapshot.swap(false, Ordering::Relaxed)
            && !self.lock().snapshot_requests.is_empty();
        if is_requested { Err(Interrupt::Snapshot) } else { Ok(()) }
    }

    fn returned(&mut self, world: &mut World) -> Result<(), Interrupt> {
        if world.has_outputs() {
            let mut state = self.lock();
            state.buffer.collect(world);
            self.announce(state);
        }
        Ok(())
    }

    fn snapshot(&mut self, snapshot: Option<(Bytes, Position)>) {
        for (request, snapshot) in
            self.lock().snapshot_requests.drain(..).zip(snapshot.iter().cycle())
        {
            request.send(snapshot.clone()).ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_entries_wake_a_waiting_guest_and_only_other_orders_wake_a_resting_one() {
        for (before, order, after) in [
            (Activity::Waiting, Order::Replay(Vec::new()), Activity::Due),
            (Activity::Resting, Order::Replay(Vec::new()), Activity::Resting),
            (Activity::Resting, Order::GoLive, Activity::Due),
            (Activity::Running, Order::GoLive, Activity::Running),
        ] {
            let channel = Channel::new();
            channel.lock().guest = before;
            channel.order(order);
            assert_eq!(channel.lock().guest, after);
        }
    }
}
