//! The buffers of all services, and the choice of connections to evict.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use prometheus_client::encoding::{EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use synod_io::capacity::own_memory_bytes;
use synod_io::sync::lock;
use synod_runtime::budget::{Account, Budget, Resource};
use tokio::runtime::Handle;
use tokio::sync::Notify;

use super::{Buffers, Connection, Entry, Kind, SMALL_BYTES};

/// The lowest limit. The largest request of any protocol fits several times.
const MIN_LIMIT_BYTES: usize = 32 << 20;
/// Interval between checks of a service that has no room. Timeouts count these ticks, so a pause of
/// the node is not blamed on its clients.
pub(super) const TICK: Duration = Duration::from_millis(if cfg!(test) { 2 } else { 100 });
/// Ticks without progress after which a connection is stalled.
pub(super) const STALL_TICKS: u32 = 50;
/// Ticks for which the first reservation in a queue waits for connections that do make progress.
pub(super) const STARVED_TICKS: u32 = 600;

#[derive(Debug, Default)]
pub(crate) struct BufferPool {
    budget: Budget,
    pub(super) limit_bytes: usize,
    evictions: Counter,
    next_id: AtomicU64,
    shares: Mutex<Vec<Arc<Share>>>,
    pub(super) unreserved_bytes: AtomicUsize,
}

/// The buffers of one service.
#[derive(Debug)]
pub(super) struct Share {
    pub(super) account: Account,
    pub(super) bytes: Amounts,
    /// The connections, oldest first.
    pub(super) connections: Mutex<BTreeMap<u64, Arc<Usage>>>,
    /// The queues of [`Kind::Input`] and [`Kind::Output`]. The first in each holds the lock.
    pub(super) queues: [tokio::sync::Mutex<()>; 2],
    pub(super) freed: Notify,
    /// Whether a reservation has found no room since the last tick.
    pub(super) is_wanted: AtomicBool,
    is_watched: AtomicBool,
    /// Charges also grow on threads that have no runtime.
    runtime: OnceLock<Handle>,
}

/// The memory that one connection holds in one service.
#[derive(Debug)]
pub(super) struct Usage {
    pub(super) connection: Arc<Connection>,
    pub(super) bytes: Amounts,
    pub(super) idle_ticks: AtomicU32,
    /// Each response that waits for room has a clone of this.
    pub(super) waiting: Arc<()>,
    /// Each request that the node works on has a clone of this.
    pub(super) working: Arc<()>,
}

/// Bytes by [`Kind`].
#[derive(Debug, Default)]
pub(super) struct Amounts([AtomicUsize; 3]);

impl Amounts {
    pub(super) fn of(&self, kind: Kind) -> usize {
        self.0[kind as usize].load(Relaxed)
    }

    pub(super) fn reserved(&self) -> usize {
        self.of(Kind::Input) + self.of(Kind::Output)
    }

    pub(super) fn add(&self, kind: Kind, change: i64) {
        // The addition wraps around, so it also subtracts.
        self.0[kind as usize].fetch_add(change as usize, Relaxed);
    }
}

/// A gauge of the budget, because some services count their buffers there directly.
#[derive(Debug)]
struct UsedBytes(Budget);

impl EncodeMetric for UsedBytes {
    fn encode(&self, encoder: MetricEncoder<'_>) -> std::fmt::Result {
        ConstGauge::new(self.0.used(Resource::Buffers) as i64).encode(encoder)
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Gauge
    }
}

impl BufferPool {
    pub(crate) fn new(budget: Budget, quota_bytes: usize, registry: &mut Registry) -> Arc<Self> {
        // A lowered quota means that the node shares its machine. A raised one adds no memory.
        let limit_bytes = (quota_bytes / 2).min(own_memory_bytes() / 8).max(MIN_LIMIT_BYTES);
        let pool = Self::with_limit(budget, limit_bytes);
        let help = "Memory of the requests, unread responses and watches of clients";
        registry.register("synod_memory_buffers_bytes", help, UsedBytes(pool.budget.clone()));
        let help = "Connections that were closed because the buffers were full";
        registry.register("synod_memory_evicted_connections", help, pool.evictions.clone());
        pool
    }

    pub(super) fn with_limit(budget: Budget, limit_bytes: usize) -> Arc<Self> {
        budget.set_total(Resource::Buffers, limit_bytes as u64);
        Arc::new(Self { budget, limit_bytes, ..Self::default() })
    }

    pub(super) fn open(self: &Arc<Self>, service: &str, connection: Arc<Connection>) -> Buffers {
        let share = self.share(service);
        if let Ok(runtime) = Handle::try_current() {
            share.runtime.get_or_init(|| runtime);
        }
        let id = self.next_id.fetch_add(1, Relaxed);
        let (bytes, idle_ticks, waiting, working) = Default::default();
        let usage = Arc::new(Usage { connection, bytes, idle_ticks, waiting, working });
        lock(&share.connections).insert(id, usage.clone());
        Buffers(Arc::new(Entry { pool: self.clone(), share, id, usage }))
    }

    fn share(&self, service: &str) -> Arc<Share> {
        let account = self.budget.account(service);
        let mut shares = lock(&self.shares);
        if let Some(share) = shares.iter().find(|share| share.account.name() == account.name()) {
            return share.clone();
        }
        let (bytes, connections, queues, freed, is_wanted, is_watched, runtime) =
            Default::default();
        let share =
            Share { account, bytes, connections, queues, freed, is_wanted, is_watched, runtime };
        let share = Arc::new(share);
        shares.push(share.clone());
        share
    }

    /// Whether a service has no room, largely because of memory that was not reserved.
    pub(super) fn is_congested(&self, share: &Share) -> bool {
        let much_bytes = share.bytes.reserved().clamp(self.limit_bytes / 64, self.limit_bytes / 2);
        share.bytes.of(Kind::Unreserved) > much_bytes && share.room_bytes() == 0
    }

    /// Evicts the stalled connections of a service, for as long as it lacks room.
    pub(super) fn watch(self: &Arc<Self>, share: &Arc<Share>) {
        let Some(runtime) = share.runtime.get() else { return };
        if share.is_watched.swap(true, Relaxed) {
            return;
        }
        let (pool, share) = (self.clone(), share.clone());
        runtime.spawn(async move {
            let mut calm_ticks = 0;
            while calm_ticks < STALL_TICKS {
                tokio::time::sleep(TICK).await;
                calm_ticks = if pool.tick(&share) { 0 } else { calm_ticks + 1 };
            }
            share.is_watched.store(false, Relaxed);
        });
    }

    /// Returns whether the service lacks room.
    fn tick(&self, share: &Share) -> bool {
        let mut stalled = share.open_connections();
        stalled.retain(|usage| usage.count_idle_tick() >= STALL_TICKS);

        let is_wanted = share.is_wanted.swap(false, Relaxed);
        for usage in stalled.iter().filter(|usage| is_wanted && usage.bytes.reserved() > 0) {
            self.evict(share, usage, "a stalled connection");
        }

        // Unreserved memory may belong to quiet watches, so no more is freed than necessary.
        let is_congested = self.is_congested(share);
        if is_congested && let Some(usage) = largest(&stalled, Kind::Unreserved) {
            self.evict(share, usage, "a stalled connection");
        }
        is_wanted || is_congested
    }

    /// The last resort against unreserved memory: evicts connections of the service that is furthest
    /// beyond its guarantee.
    pub(super) fn enforce_ceiling(&self) {
        let ceiling_bytes = self.limit_bytes.saturating_add(self.limit_bytes / 2);
        if self.unreserved_bytes.load(Relaxed) <= ceiling_bytes {
            return;
        }
        let shares = lock(&self.shares);
        loop {
            // Evicted connections do not count here, because their memory is about to be freed.
            let held = Vec::from_iter(shares.iter().map(|share| {
                let open = share.open_connections();
                (share, open.iter().map(|usage| usage.bytes.of(Kind::Unreserved)).sum::<usize>())
            }));
            if held.iter().map(|(_, bytes)| bytes).sum::<usize>() <= ceiling_bytes {
                return;
            }
            let greediest = held.into_iter().max_by_key(|(share, bytes)| {
                (*bytes as u64).saturating_sub(share.account.guaranteed(Resource::Buffers))
            });
            self.evict_largest(greediest.expect("a service holds the memory").0, Kind::Unreserved);
        }
    }

    pub(super) fn evict_largest(&self, share: &Share, kind: Kind) {
        if let Some(usage) = largest(&share.open_connections(), kind) {
            self.evict(share, usage, "its largest connection");
        }
    }

    fn evict(&self, share: &Share, usage: &Usage, what: &str) {
        let Connection { address, is_evicted, evicted } = &*usage.connection;
        if !is_evicted.swap(true, Relaxed) {
            evicted.notify_waiters();
            self.evictions.inc();
            let service = share.account.name();
            tracing::warn!(%address, service, "the buffers of a service are full: closing {what}");
        }
    }
}

/// The largest connection of the address that holds the most.
fn largest(connections: &[Arc<Usage>], kind: Kind) -> Option<&Arc<Usage>> {
    let mut by_address = BTreeMap::<IpAddr, usize>::new();
    for usage in connections {
        *by_address.entry(usage.connection.address).or_default() += usage.bytes.of(kind);
    }
    // Among equals this finds the oldest, which is the likeliest to be stalled.
    let holders = connections.iter().filter(|usage| usage.bytes.of(kind) > 0);
    holders
        .min_by_key(|usage| Reverse((by_address[&usage.connection.address], usage.bytes.of(kind))))
}

impl Share {
    pub(super) fn room_bytes(&self) -> usize {
        self.account.room(Resource::Buffers) as usize
    }

    fn open_connections(&self) -> Vec<Arc<Usage>> {
        let is_open = |usage: &&Arc<Usage>| !usage.connection.is_evicted.load(Relaxed);
        lock(&self.connections).values().filter(is_open).cloned().collect()
    }
}

impl Usage {
    /// Returns the number of ticks for which the client has kept memory from being freed.
    fn count_idle_tick(&self) -> u32 {
        let waits_for_node = Arc::strong_count(&self.working) > 1
            || Arc::strong_count(&self.waiting) > 1 && self.bytes.of(Kind::Output) == 0;
        // An idle connection with a session or a few watches holds this much.
        let holds_little =
            self.bytes.reserved() == 0 && self.bytes.of(Kind::Unreserved) <= 16 * SMALL_BYTES;
        if waits_for_node || holds_little {
            self.idle_ticks.store(0, Relaxed);
        }
        self.idle_ticks.fetch_add(1, Relaxed)
    }
}
