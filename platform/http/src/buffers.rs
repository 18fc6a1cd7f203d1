//! Bounds the memory that a node holds for its clients: requests, unread responses and watches.
//!
//! Each connection has an account, whatever its protocol. When their sum exceeds the limit, the
//! largest connection of the address that holds the most is *evicted*: its server closes it. Refusing
//! the next request instead would let a client that never reads lock out all others.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use synod_io::capacity::own_memory_bytes;
use synod_io::sync::lock;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::{HttpServer, Origin};

/// The lowest limit. The largest request of any protocol fits several times.
const MIN_LIMIT_BYTES: usize = 32 << 20;
/// Memory of a queued piece of data, beside its bytes.
const PIECE_BYTES: usize = 256;
/// Time for which a request waits for room before it evicts a connection.
const ROOM_TIMEOUT: Duration = Duration::from_secs(2);
const ROOM_INTERVAL: Duration = Duration::from_millis(10);

/// The accounts of a node.
#[derive(Debug, Default)]
pub(crate) struct BufferPool {
    limit_bytes: usize,
    used_bytes: Gauge,
    evictions: Counter,
    next_id: AtomicU64,
    /// The connections that are not evicted, oldest first.
    connections: Mutex<BTreeMap<u64, (IpAddr, Arc<Usage>)>>,
}

#[derive(Debug, Default)]
struct Usage {
    bytes: AtomicUsize,
    is_evicted: AtomicBool,
    evicted: Notify,
}

/// The account of one connection in the buffers of its node. Clones refer to the same account.
#[derive(Clone, Debug)]
pub struct Buffers(Arc<Account>);

#[derive(Debug)]
struct Account {
    pool: Arc<BufferPool>,
    id: u64,
    usage: Arc<Usage>,
}

/// Memory that counts towards an account until this is dropped.
#[derive(Debug)]
#[must_use]
pub struct BufferCharge {
    buffers: Buffers,
    bytes: usize,
}

impl HttpServer {
    /// Opens the account of a connection. Close the connection when it is [evicted](Buffers::evicted).
    #[must_use]
    pub fn buffers(&self, origin: &Origin) -> Buffers {
        self.common.buffers.open(origin.address())
    }
}

impl BufferPool {
    pub(crate) fn new(quota_bytes: usize, registry: &mut Registry) -> Arc<Self> {
        // A lowered quota means that the node shares its machine. A raised one adds no memory.
        let limit_bytes = (quota_bytes / 2).min(own_memory_bytes() / 8).max(MIN_LIMIT_BYTES);
        let pool = Self { limit_bytes, ..Self::default() };
        let help = "Memory of the requests, unread responses and watches of clients";
        registry.register("synod_memory_buffers_bytes", help, pool.used_bytes.clone());
        let help = "Connections that were closed because the buffers were full";
        registry.register("synod_memory_evicted_connections", help, pool.evictions.clone());
        Arc::new(pool)
    }

    fn open(self: &Arc<Self>, address: IpAddr) -> Buffers {
        let id = self.next_id.fetch_add(1, Relaxed);
        let usage = Arc::new(Usage::default());
        lock(&self.connections).insert(id, (address, usage.clone()));
        Buffers(Arc::new(Account { pool: self.clone(), id, usage }))
    }

    /// Evicts connections until the others fit.
    fn evict(&self) {
        let mut connections = lock(&self.connections);
        loop {
            // Evicted connections do not count here, because their memory is about to be freed.
            let mut by_address = BTreeMap::<IpAddr, usize>::new();
            for (address, usage) in connections.values() {
                *by_address.entry(*address).or_default() += usage.bytes.load(Relaxed);
            }
            if by_address.values().sum::<usize>() <= self.limit_bytes {
                return;
            }

            // Among equals, the oldest connection is the likeliest to be stalled.
            let ranks = connections.iter().map(|(id, (address, usage))| {
                (by_address[address], usage.bytes.load(Relaxed), Reverse(*id))
            });
            let (.., Reverse(id)) = ranks.max().expect("a connection holds the memory");
            let (address, usage) = connections.remove(&id).expect("the id is in the map");
            usage.is_evicted.store(true, Relaxed);
            usage.evicted.notify_one();
            self.evictions.inc();
            tracing::warn!(%address, "the buffers of clients are full: closing the largest connection");
        }
    }
}

impl Buffers {
    /// An account outside any node, for the tests of a protocol.
    #[doc(hidden)]
    #[must_use]
    pub fn alone(limit_bytes: usize) -> Self {
        Arc::new(BufferPool { limit_bytes, ..BufferPool::default() }).open([127, 0, 0, 1].into())
    }

    /// The limit of all connections together.
    #[must_use]
    pub fn limit_bytes(&self) -> usize {
        self.0.pool.limit_bytes
    }

    /// Counts `bytes`, which may evict this connection or another.
    pub fn charge(&self, bytes: usize) -> BufferCharge {
        let mut charge = BufferCharge { buffers: self.clone(), bytes: 0 };
        charge.set(bytes);
        charge
    }

    /// Like [`charge`](Self::charge), for work that can be refused. `None` if the connection would
    /// hold more than three quarters of the limit, or is evicted.
    #[must_use]
    pub fn try_charge(&self, bytes: usize) -> Option<BufferCharge> {
        let fits = self.0.usage.bytes.load(Relaxed) + bytes <= self.limit_bytes() / 4 * 3;
        (fits && !self.is_evicted()).then(|| self.charge(bytes))
    }

    /// Like [`charge`](Self::charge), for a request that is not read yet. It first waits a while for
    /// room, so that a burst of large requests is served in turn.
    pub(crate) async fn charge_in_turn(&self, bytes: usize) -> BufferCharge {
        let deadline = Instant::now() + ROOM_TIMEOUT;
        let room_bytes = (self.limit_bytes() / 4 * 3).saturating_sub(bytes);
        while self.0.pool.used_bytes.get() as usize > room_bytes && Instant::now() < deadline {
            sleep(ROOM_INTERVAL).await;
        }
        self.charge(bytes)
    }

    /// Counts `data` until its last reference is dropped, for example by the transport.
    #[must_use]
    pub fn hold(&self, data: Bytes) -> Bytes {
        // The data exists already. Evicting its connection for one piece would make it unreadable.
        self.charge(PIECE_BYTES + data.len().min(self.limit_bytes() / 2)).attach(data)
    }

    /// Whether the connection must be closed. Produce nothing more for it.
    #[must_use]
    pub fn is_evicted(&self) -> bool {
        self.0.usage.is_evicted.load(Relaxed)
    }

    /// Waits until the connection must be closed. Only one task may wait at a time.
    pub async fn evicted(&self) {
        if !self.is_evicted() {
            self.0.usage.evicted.notified().await;
        }
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        lock(&self.pool.connections).remove(&self.id);
    }
}

impl BufferCharge {
    /// Changes the amount. An increase may evict this connection or another.
    pub fn set(&mut self, bytes: usize) {
        let change = bytes as i64 - std::mem::replace(&mut self.bytes, bytes) as i64;
        if change == 0 {
            return;
        }

        // The addition wraps around, so it also subtracts.
        let Account { pool, usage, .. } = &*self.buffers.0;
        usage.bytes.fetch_add(change as usize, Relaxed);
        let used_bytes = (pool.used_bytes.inc_by(change) + change) as usize;
        if change > 0 && used_bytes > pool.limit_bytes && !self.buffers.is_evicted() {
            pool.evict();
        }
    }

    /// Keeps the charge until the last reference to the returned `data` is dropped.
    #[must_use]
    pub fn attach(self, data: Bytes) -> Bytes {
        Bytes::from_owner(Charged { data, _charge: self })
    }
}

impl Drop for BufferCharge {
    fn drop(&mut self) {
        self.set(0);
    }
}

struct Charged {
    data: Bytes,
    _charge: BufferCharge,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_that_holds_the_most_loses_its_largest_connection() {
        let pool = Arc::new(BufferPool { limit_bytes: 100, ..BufferPool::default() });
        let accounts = [1, 1, 1, 2].map(|host: u8| pool.open([192, 0, 2, host].into()));
        assert!(accounts[0].try_charge(76).is_none());

        let sizes = accounts.iter().zip([20, 30, 30, 40]);
        let mut charges = Vec::from_iter(sizes.map(|(account, bytes)| account.charge(bytes)));
        charges[3].set(50);
        assert_eq!(accounts.each_ref().map(Buffers::is_evicted), [false, true, false, false]);

        drop((accounts, charges));
        assert_eq!((pool.used_bytes.get(), lock(&pool.connections).len()), (0, 0));
    }
}
