//! The log buffer between the guest's thread and the replica's.
//!
//! Waking a thread costs more than a call, so a running guest's progress is polled on a timer. The
//! guest wakes the replica's thread only when it is about to wait, or when that thread has stopped
//! polling.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::Instant;

use bytes::Bytes;
use synod_engine::Sound;
use synod_io::{clock, random};
use synod_vm_core::{Buffer, Need, Order, Position, Progress, Served, Time, World};
use tokio::sync::{Notify, oneshot};

use crate::guest::{Interrupt, Source};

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
    buffer: Buffer<Sound>,
    guest_waits: bool,
    /// Whether the replica's thread will poll again without being woken.
    is_watched: bool,
    /// Pending snapshot requests.
    snapshot_requests: Vec<oneshot::Sender<(Bytes, Position)>>,
}

impl Channel {
    pub(super) fn new() -> Arc<Self> {
        let (state, ordered, progressed, wants_snapshot) = Default::default();
        Arc::new(Self { state, ordered, progressed, began: Instant::now(), wants_snapshot })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("a panic ends the process")
    }

    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.lock();
        let (result, must_wake) = (change(&mut state), std::mem::take(&mut state.guest_waits));
        drop(state);
        if must_wake {
            self.ordered.notify_one();
        }
        result
    }

    pub(super) fn order(&self, order: Order) {
        self.change(|state| state.buffer.order(order));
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
        self.change(|state| state.snapshot_requests.push(request));
        self.wants_snapshot.store(true, Ordering::Relaxed);
        snapshot
    }

    fn announce(&self, state: &mut State, is_urgent: bool) {
        if state.buffer.has_progress() && (is_urgent || !state.is_watched) {
            state.is_watched = true;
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
        loop {
            if !state.snapshot_requests.is_empty() {
                state.buffer.collect(world);
                return Err(Interrupt::Snapshot);
            }
            let served = state.buffer.serve(world, need, self.time(), random::fill);
            let Served::Wait(at_most) =
                served.map_err(|divergence| Interrupt::Failed(divergence.into()))?
            else {
                self.announce(&mut state, false);
                return Ok(());
            };
            // No client waits for a backup's progress.
            let is_urgent = state.buffer.is_live() || state.buffer.is_full();
            self.announce(&mut state, is_urgent);
            state.guest_waits = true;
            state = match at_most {
                Some(time) => {
                    self.ordered.wait_timeout(state, time).expect("a panic ends the process").0
                }
                None => self.ordered.wait(state).expect("a panic ends the process"),
            };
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
            self.announce(&mut state, false);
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
