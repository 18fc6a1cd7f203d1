//! Connection slots (`ConnectionSlots`), which limit the concurrent connections of one protocol.
//!
//! When all are taken, a new connection evicts the longest idle one, whose client reconnects when
//! needed. The protocol defines what counts as idle ([`ConnectionSlot::set_idle`]).
//!
//! A protocol whose connections may stay busy for ever adds a *reserve*: a few slots for those who find
//! all others taken. They are held only briefly, so that probes and operators get in.
//!
//! Next: [`accept`](crate::accept()), which admits clients.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::{Duration, Instant};

use prometheus_client::metrics::counter::Counter;
use synod_io::sync::lock;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};

use crate::descriptors::{Descriptors, PortShare};

/// Maximum number of connections that wait for a slot or are being refused. Further ones are closed
/// silently.
const MAX_OVERFLOW: usize = 256;

/// Interval at which a waiting connection looks for an idle one.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// Interval at which a connection in the reserve is closed if it is idle. Its client may then get an
/// ordinary slot.
const RESERVE_INTERVAL: Duration = Duration::from_secs(5);

/// The idle-since value of a busy connection.
const BUSY: u64 = u64::MAX;

/// Bounds on the connections of one protocol.
#[derive(Clone, Copy, Debug)]
pub struct SlotLimits {
    pub max: u32,
    /// Minimum idle time before a connection can be evicted, in milliseconds.
    pub min_rest_ms: u64,
    /// Time that a new connection waits for an eviction, in milliseconds.
    pub patience_ms: u64,
    /// Silence after which a host's connections are closed, in milliseconds. The host is probed
    /// three times meanwhile. The system also applies it to a client that does not read, so the
    /// HTTP server allows more time for downloads.
    pub silence_ms: u64,
}

#[derive(Debug)]
pub struct ConnectionSlots {
    pub(crate) limits: SlotLimits,
    free: Arc<Semaphore>,
    /// Limits the connections that wait for a slot or are being refused.
    pub(crate) overflow: Arc<Semaphore>,
    pub refused: Counter,
    occupants: Mutex<BTreeMap<u64, Arc<Occupant>>>,
    waiting: AtomicUsize,
    next_id: AtomicU64,
    began: Instant,
    pub(crate) reserve: Option<Arc<Self>>,
    is_reserve: bool,
    pub(crate) share: OnceLock<PortShare>,
}

/// The slot of a connection. Dropping it frees the slot.
#[derive(Debug)]
pub struct ConnectionSlot {
    slots: Arc<ConnectionSlots>,
    id: u64,
    occupant: Arc<Occupant>,
    /// The time at which the slot was taken, in milliseconds since `ConnectionSlots::began`.
    taken_ms: u64,
    _descriptors: Option<Descriptors>,
    _permit: OwnedSemaphorePermit,
}

#[derive(Debug)]
struct Occupant {
    /// The start of the idle period, in milliseconds since `ConnectionSlots::began`.
    idle_since: AtomicU64,
    is_evicted: AtomicBool,
    evicted: Notify,
}

impl ConnectionSlots {
    /// Creates the slots, all free.
    pub fn new(limits: SlotLimits) -> Arc<Self> {
        Arc::new(Self::of(limits))
    }

    /// Like [`new`](Self::new), with a reserve. The protocol must refuse long calls in a
    /// [reserved](ConnectionSlot::is_reserved) slot.
    pub fn with_reserve(limits: SlotLimits, reserve: SlotLimits) -> Arc<Self> {
        let reserve = Arc::new(Self { is_reserve: true, ..Self::of(reserve) });
        Arc::new(Self { reserve: Some(reserve), ..Self::of(limits) })
    }

    fn of(limits: SlotLimits) -> Self {
        Self {
            limits,
            free: Arc::new(Semaphore::new(limits.max as usize)),
            overflow: Arc::new(Semaphore::new(MAX_OVERFLOW)),
            refused: Counter::default(),
            occupants: Mutex::default(),
            waiting: AtomicUsize::new(0),
            next_id: AtomicU64::new(0),
            began: Instant::now(),
            reserve: None,
            is_reserve: false,
            share: OnceLock::new(),
        }
    }

    /// Takes a slot of the reserve, from its oldest idle connection if none is free.
    pub(crate) async fn take_reserved(&self) -> Option<ConnectionSlot> {
        let reserve = self.reserve.as_ref()?;
        match reserve.free() {
            Some(slot) => Some(slot),
            None => reserve.take_over().await,
        }
    }

    /// Takes a free slot, if any.
    pub(crate) fn free(self: &Arc<Self>) -> Option<ConnectionSlot> {
        self.occupy(self.free.clone().try_acquire_owned().ok()?).ok()
    }

    /// Evicts an idle connection and takes its slot, in arrival order. `None` if none is idle or
    /// will be soon.
    pub(crate) async fn take_over(self: &Arc<Self>) -> Option<ConnectionSlot> {
        self.waiting.fetch_add(1, Ordering::Relaxed);
        let slot = self.wait_for_eviction().await;
        self.waiting.fetch_sub(1, Ordering::Relaxed);
        slot
    }

    async fn wait_for_eviction(self: &Arc<Self>) -> Option<ConnectionSlot> {
        let until = self.now() + self.limits.patience_ms;
        let mut left = pin!(async {
            let mut permit = self.free.clone().acquire_owned().await.ok()?;
            loop {
                match self.occupy(permit) {
                    Ok(slot) => return Some(slot),
                    Err(unused) => permit = unused,
                }
                sleep(RETRY_PAUSE / 4).await;
            }
        });
        while self.evict_if_needed(self.now(), until, self.waiting.load(Ordering::Relaxed)) {
            if let Ok(slot) = timeout(RETRY_PAUSE, left.as_mut()).await {
                return slot;
            }
        }
        None
    }

    /// Whether all slots are taken and none can be evicted.
    pub fn are_full(&self) -> bool {
        let before = self.now().saturating_sub(self.limits.min_rest_ms);
        let is_evictable =
            |occupant: &Arc<Occupant>| occupant.idle_since.load(Ordering::Relaxed) <= before;
        self.free.available_permits() == 0 && !self.lock().values().any(is_evictable)
    }

    pub async fn all_free(&self) {
        for slots in [self].into_iter().chain(self.reserve.as_deref()) {
            drop(slots.free.acquire_many(slots.limits.max).await);
        }
    }

    /// The number of connections that the limit and the descriptors allow now.
    pub(crate) fn capacity(&self) -> usize {
        self.share.get().map_or(usize::MAX, PortShare::capacity).min(self.limits.max as usize)
    }

    /// Returns the permit if the service has no descriptor left.
    fn occupy(
        self: &Arc<Self>,
        permit: OwnedSemaphorePermit,
    ) -> Result<ConnectionSlot, OwnedSemaphorePermit> {
        let descriptors = match self.share.get().map(|share| share.take(self.lock().len())) {
            Some(None) => return Err(permit),
            taken => taken.flatten(),
        };
        let occupant = Arc::new(Occupant {
            idle_since: AtomicU64::new(BUSY),
            is_evicted: AtomicBool::new(false),
            evicted: Notify::new(),
        });
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        self.lock().insert(id, occupant.clone());
        Ok(ConnectionSlot {
            slots: self.clone(),
            id,
            occupant,
            taken_ms: self.now(),
            _descriptors: descriptors,
            _permit: permit,
        })
    }

    /// Asks the longest idle connection to close, if more are waiting than closing. Returns whether
    /// a slot may become free by `until`.
    fn evict_if_needed(&self, now: u64, until: u64, waiting: usize) -> bool {
        let occupants = self.lock();
        let (leaving, others): (Vec<_>, Vec<_>) =
            occupants.values().partition(|occupant| occupant.is_evicted.load(Ordering::Relaxed));
        let evictable_at = |occupant: &&&Arc<Occupant>| {
            occupant.idle_since.load(Ordering::Relaxed).saturating_add(self.limits.min_rest_ms)
        };
        let longest = others.iter().min_by_key(evictable_at);
        if let Some(occupant) = longest.filter(|occupant| evictable_at(occupant) <= now)
            && leaving.len() < waiting
        {
            occupant.is_evicted.store(true, Ordering::Relaxed);
            occupant.evicted.notify_one();
            return true;
        }
        now < until
            && (!leaving.is_empty()
                || longest.is_some_and(|occupant| evictable_at(&occupant) <= until))
    }

    fn now(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<Occupant>>> {
        lock(&self.occupants)
    }
}

impl ConnectionSlot {
    pub fn set_idle(&self, is_idle: bool) {
        let since = &self.occupant.idle_since;
        match (is_idle, since.load(Ordering::Relaxed)) {
            // Further calls do not prolong a stay in the reserve.
            (true, BUSY) if self.is_reserved() => since.store(self.taken_ms, Ordering::Relaxed),
            (true, BUSY) => since.store(self.slots.now(), Ordering::Relaxed),
            (true, _) | (false, BUSY) => {}
            (false, _) => since.store(BUSY, Ordering::Relaxed),
        }
    }

    pub fn is_idle(&self) -> bool {
        self.occupant.idle_since.load(Ordering::Relaxed) != BUSY
    }

    /// Whether the slot is part of the [reserve](ConnectionSlots::with_reserve).
    pub fn is_reserved(&self) -> bool {
        self.slots.is_reserve
    }

    pub(crate) fn is_of(&self, slots: &Arc<ConnectionSlots>) -> bool {
        Arc::ptr_eq(&self.slots, slots)
    }

    pub(crate) fn silence_ms(&self) -> u64 {
        self.slots.limits.silence_ms
    }

    /// Waits until another connection needs the slot, or a stay in the reserve has ended.
    pub async fn evicted(&self) {
        let mut needed = pin!(self.occupant.evicted.notified());
        if !self.is_reserved() {
            return needed.await;
        }
        while timeout(RESERVE_INTERVAL, needed.as_mut()).await.is_err() && !self.is_idle() {}
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.slots.lock().remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slots(max: u32) -> Arc<ConnectionSlots> {
        ConnectionSlots::new(SlotLimits {
            max,
            min_rest_ms: 10_000,
            patience_ms: 1_000,
            silence_ms: 15_000,
        })
    }

    #[test]
    fn one_connection_is_evicted_per_waiter_longest_idle_first() {
        let slots = slots(4);
        let [busy, first, second, recent] = [(); 4].map(|()| slots.free().expect("four are free"));
        assert!(slots.free().is_none());
        let set_idle_since =
            |slot: &ConnectionSlot, at| slot.occupant.idle_since.store(at, Ordering::Relaxed);
        set_idle_since(&first, 10);
        set_idle_since(&second, 20);
        set_idle_since(&recent, 9_000);
        let evicted_flags = || {
            [&busy, &first, &second, &recent]
                .map(|slot| slot.occupant.is_evicted.load(Ordering::Relaxed))
        };
        let ask = |now, waiting| slots.evict_if_needed(now, now + 1_000, waiting);
        assert!(!ask(9_000, 1), "no connection will have been idle for long enough");
        assert!(ask(9_500, 1), "one connection will soon have been idle for long enough");
        assert_eq!(evicted_flags(), [false; 4]);
        assert!(ask(10_100, 1) && ask(10_100, 1));
        assert_eq!(evicted_flags(), [false, true, false, false]);
        assert!(ask(10_100, 2) && ask(10_100, 3));
        assert_eq!(
            evicted_flags(),
            [false, true, true, false],
            "one is busy, the other was active recently"
        );
        drop((first, second));
        assert!(!ask(10_100, 1));
    }

    #[test]
    fn calls_do_not_prolong_a_stay_in_the_reserve() {
        let limits = slots(1).limits;
        let slots = ConnectionSlots::with_reserve(limits, limits);
        assert!(!slots.free().expect("it is free").is_reserved());
        let mut slot = slots.reserve.as_ref().unwrap().free().expect("it is free");
        slot.taken_ms = 123_456;
        for is_idle in [true, false, true] {
            slot.set_idle(is_idle);
        }
        assert_eq!(slot.occupant.idle_since.load(Ordering::Relaxed), 123_456);
    }

    #[test]
    fn idle_time_starts_when_a_connection_was_last_busy() {
        let slots = slots(1);
        let slot = slots.free().expect("it is free");
        let since = || slot.occupant.idle_since.load(Ordering::Relaxed);
        assert!(!slot.is_idle());
        slot.set_idle(true);
        let first = since();
        assert!(slot.is_idle());
        slot.set_idle(true);
        assert_eq!(since(), first);
        slot.set_idle(false);
        assert!(!slot.is_idle());
    }
}
