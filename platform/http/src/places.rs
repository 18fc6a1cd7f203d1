//! Connection slots (`Places`), which limit the concurrent connections of one protocol.
//!
//! When all are taken, a new connection evicts the longest idle one, whose client reconnects when
//! needed. The protocol defines what counts as idle ([`Place::rests`]).
//!
//! Next: [`accept`](crate::accept()), which admits clients.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use prometheus_client::metrics::counter::Counter;
use synod_io::sync::lock;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// Maximum number of connections that wait for a slot or are being refused. Further ones are closed
/// silently.
const MAX_FAREWELLS: usize = 256;

/// Interval at which a waiting connection looks for an idle one.
const AGAIN: Duration = Duration::from_millis(20);

/// The idle-since value of a busy connection.
const BUSY: u64 = u64::MAX;

/// Bounds on the connections of one protocol.
#[derive(Clone, Copy, Debug)]
pub struct PlaceLimits {
    /// Maximum number of concurrent connections.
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

/// The connection slots of one protocol.
#[derive(Debug)]
pub struct Places {
    pub(crate) limits: PlaceLimits,
    free: Arc<Semaphore>,
    /// Limits the connections that wait for a slot or are being refused.
    pub(crate) farewells: Arc<Semaphore>,
    /// Connections that were turned away.
    pub refused: Counter,
    guests: Mutex<BTreeMap<u64, Arc<Guest>>>,
    /// The number of connections that wait for a slot.
    waiting: AtomicUsize,
    names: AtomicU64,
    began: Instant,
}

/// One connection's place, given back when it is dropped.
#[derive(Debug)]
pub struct Place {
    places: Arc<Places>,
    name: u64,
    guest: Arc<Guest>,
    _permit: OwnedSemaphorePermit,
}

#[derive(Debug)]
struct Guest {
    /// The start of the idle period, in milliseconds since `Places::began`.
    rests_since: AtomicU64,
    is_wanted: AtomicBool,
    wanted: Notify,
}

impl Places {
    /// Creates the slots, all free.
    #[must_use]
    pub fn new(limits: PlaceLimits) -> Arc<Self> {
        Arc::new(Self {
            limits,
            free: Arc::new(Semaphore::new(limits.max as usize)),
            farewells: Arc::new(Semaphore::new(MAX_FAREWELLS)),
            refused: Counter::default(),
            guests: Mutex::default(),
            waiting: AtomicUsize::new(0),
            names: AtomicU64::new(0),
            began: Instant::now(),
        })
    }

    /// Takes a free slot, if any.
    pub(crate) fn free(self: &Arc<Self>) -> Option<Place> {
        self.free.clone().try_acquire_owned().ok().map(|permit| self.place(permit))
    }

    /// Evicts an idle connection and takes its slot, in arrival order. `None` if none is idle or
    /// will be soon.
    pub(crate) async fn take_over(self: &Arc<Self>) -> Option<Place> {
        self.waiting.fetch_add(1, Ordering::Relaxed);
        let permit = self.next_to_leave().await;
        self.waiting.fetch_sub(1, Ordering::Relaxed);
        permit.map(|permit| self.place(permit))
    }

    async fn next_to_leave(&self) -> Option<OwnedSemaphorePermit> {
        let until = self.now() + self.limits.patience_ms;
        let mut left = pin!(self.free.clone().acquire_owned());
        while self.ask_to_leave(self.now(), until, self.waiting.load(Ordering::Relaxed)) {
            if let Ok(permit) = timeout(AGAIN, left.as_mut()).await {
                return permit.ok();
            }
        }
        None
    }

    /// Whether all slots are taken and none can be evicted.
    #[must_use]
    pub fn are_taken(&self) -> bool {
        let before = self.now().saturating_sub(self.limits.min_rest_ms);
        let rests = |guest: &Arc<Guest>| guest.rests_since.load(Ordering::Relaxed) <= before;
        self.free.available_permits() == 0 && !self.lock().values().any(rests)
    }

    /// Waits until all places are free.
    pub async fn all_free(&self) {
        drop(self.free.acquire_many(self.limits.max).await);
    }

    fn place(self: &Arc<Self>, permit: OwnedSemaphorePermit) -> Place {
        let guest = Arc::new(Guest {
            rests_since: AtomicU64::new(BUSY),
            is_wanted: AtomicBool::new(false),
            wanted: Notify::new(),
        });
        let name = self.names.fetch_add(1, Ordering::Relaxed);
        self.lock().insert(name, guest.clone());
        Place { places: self.clone(), name, guest, _permit: permit }
    }

    /// Asks the longest idle connection to close, if more are waiting than closing. Returns whether
    /// a slot may become free by `until`.
    fn ask_to_leave(&self, now: u64, until: u64, waiting: usize) -> bool {
        let guests = self.lock();
        let (leaving, others): (Vec<_>, Vec<_>) =
            guests.values().partition(|guest| guest.is_wanted.load(Ordering::Relaxed));
        let may_go_at = |guest: &&&Arc<Guest>| {
            guest.rests_since.load(Ordering::Relaxed).saturating_add(self.limits.min_rest_ms)
        };
        let longest = others.iter().min_by_key(may_go_at);
        if let Some(guest) = longest.filter(|guest| may_go_at(guest) <= now)
            && leaving.len() < waiting
        {
            guest.is_wanted.store(true, Ordering::Relaxed);
            guest.wanted.notify_one();
            return true;
        }
        now < until
            && (!leaving.is_empty() || longest.is_some_and(|guest| may_go_at(&guest) <= until))
    }

    fn now(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<Guest>>> {
        lock(&self.guests)
    }
}

impl Place {
    /// Marks the connection as idle or busy.
    pub fn rests(&self, rests: bool) {
        let since = &self.guest.rests_since;
        match (rests, since.load(Ordering::Relaxed)) {
            (true, BUSY) => since.store(self.places.now(), Ordering::Relaxed),
            (true, _) | (false, BUSY) => {}
            (false, _) => since.store(BUSY, Ordering::Relaxed),
        }
    }

    /// Whether the connection is idle.
    #[must_use]
    pub fn is_at_rest(&self) -> bool {
        self.guest.rests_since.load(Ordering::Relaxed) != BUSY
    }

    pub(crate) fn silence_ms(&self) -> u64 {
        self.places.limits.silence_ms
    }

    /// Waits until another connection needs the slot.
    pub async fn wanted(&self) {
        self.guest.wanted.notified().await;
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.places.lock().remove(&self.name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn places(max: u32) -> Arc<Places> {
        Places::new(PlaceLimits {
            max,
            min_rest_ms: 10_000,
            patience_ms: 1_000,
            silence_ms: 15_000,
        })
    }

    #[test]
    fn as_many_are_asked_to_leave_as_wait_who_rests_longest_first() {
        let places = places(4);
        let [busy, first, second, heard] = [(); 4].map(|()| places.free().expect("four are free"));
        assert!(places.free().is_none());
        let rest_since = |place: &Place, at| place.guest.rests_since.store(at, Ordering::Relaxed);
        rest_since(&first, 10);
        rest_since(&second, 20);
        rest_since(&heard, 9_000);
        let is_asked = || {
            [&busy, &first, &second, &heard]
                .map(|place| place.guest.is_wanted.load(Ordering::Relaxed))
        };
        let ask = |now, waiting| places.ask_to_leave(now, now + 1_000, waiting);
        assert!(!ask(9_000, 1), "nobody will have rested for long enough");
        assert!(ask(9_500, 1), "one will");
        assert_eq!(is_asked(), [false; 4]);
        assert!(ask(10_100, 1) && ask(10_100, 1));
        assert_eq!(is_asked(), [false, true, false, false]);
        assert!(ask(10_100, 2) && ask(10_100, 3));
        assert_eq!(
            is_asked(),
            [false, true, true, false],
            "one is busy, the other was heard lately"
        );
        drop((first, second));
        assert!(!ask(10_100, 1));
    }

    #[test]
    fn a_connection_rests_from_when_it_was_last_busy() {
        let places = places(1);
        let place = places.free().expect("it is free");
        let since = || place.guest.rests_since.load(Ordering::Relaxed);
        assert!(!place.is_at_rest());
        place.rests(true);
        let first = since();
        assert!(place.is_at_rest());
        place.rests(true);
        assert_eq!(since(), first);
        place.rests(false);
        assert!(!place.is_at_rest());
    }
}
