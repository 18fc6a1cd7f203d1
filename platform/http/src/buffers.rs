//! Bounds the memory that a node holds for its clients: requests, unread responses and watches.
//!
//! Each connection has an account in the share of its service. A service without room takes these
//! steps, none of which affects another service:
//!
//! 1. Large requests and responses are *reserved* before they exist, and wait in turn.
//! 2. A connection that holds memory and makes no progress is *evicted*: its server closes it.
//!    Otherwise a client that never reads could lock out all others.
//! 3. As a last resort, the largest connection is evicted although it makes progress.

mod pool;
#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use synod_io::sync::lock;
use synod_runtime::budget::{Account, Budget, Resource};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

pub(crate) use pool::BufferPool;
use pool::{STARVED_TICKS, Share, TICK, Usage};

/// The account of operators, probes and the console.
pub(crate) const OPERATORS: &str = "cluster";
/// Size up to which nothing waits for room, so that renewals and small requests always pass.
pub(crate) const SMALL_BYTES: usize = 16 << 10;
/// Memory of a queued piece of data, beside its bytes.
const PIECE_BYTES: usize = 256;

/// The account of one connection in the buffers of its service. Clones refer to the same account.
#[derive(Clone, Debug)]
pub struct Buffers(Arc<Entry>);

#[derive(Debug)]
struct Entry {
    pool: Arc<BufferPool>,
    share: Arc<Share>,
    id: u64,
    usage: Arc<Usage>,
}

/// A connection. Over HTTP, it has accounts in several services.
#[derive(Debug)]
struct Connection {
    address: IpAddr,
    is_evicted: AtomicBool,
    evicted: Notify,
}

/// The way in which memory was taken. The holder of an input may wait for an output, so the two have
/// separate queues.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Kind {
    Input,
    Output,
    Unreserved,
}

/// Memory that counts towards an account until this is dropped.
#[derive(Debug)]
pub struct BufferCharge {
    buffers: Buffers,
    kind: Kind,
    bytes: usize,
}

impl BufferPool {
    /// Opens the first account of a connection from `address`.
    pub(crate) fn connect(self: &Arc<Self>, service: &str, address: IpAddr) -> Buffers {
        self.open(service, Connection::new(address))
    }
}

impl Connection {
    fn new(address: IpAddr) -> Arc<Self> {
        Arc::new(Self { address, is_evicted: AtomicBool::new(false), evicted: Notify::new() })
    }
}

impl Buffers {
    /// An account outside any node, for the tests of a protocol.
    pub fn alone(limit_bytes: usize) -> Self {
        let pool = BufferPool::with_limit(Budget::default(), limit_bytes);
        pool.connect(OPERATORS, [127, 0, 0, 1].into())
    }

    /// Opens an account of the same connection in another service.
    pub(crate) fn in_service(&self, service: &str) -> Self {
        self.0.pool.open(service, self.0.usage.connection.clone())
    }

    pub(crate) fn account(&self) -> &Account {
        &self.0.share.account
    }

    /// The limit of all services together.
    pub fn limit_bytes(&self) -> usize {
        self.0.pool.limit_bytes
    }

    /// Counts `bytes` that exist already. As a last resort, this evicts a connection.
    pub fn charge(&self, bytes: usize) -> BufferCharge {
        self.take(Kind::Unreserved, bytes)
    }

    /// Like [`charge`](Self::charge), for work that cannot wait but can be refused. `None` if the
    /// connection would hold more than three quarters of the limit or is evicted, and for a large
    /// amount in a [congested](Self::is_congested) service.
    pub fn try_charge(&self, bytes: usize) -> Option<BufferCharge> {
        let fits = self.0.usage.bytes.of(Kind::Unreserved) + bytes <= self.limit_bytes() / 4 * 3
            && (bytes <= SMALL_BYTES || !self.is_congested());
        (fits && !self.is_evicted()).then(|| self.charge(bytes))
    }

    /// Waits in turn until the service has room for a response. One that is larger than the share
    /// passes alone. Keep the charge until the response is sent. Cancel safe.
    pub async fn reserve(&self, bytes: usize) -> BufferCharge {
        let _waiting = self.0.usage.waiting.clone();
        self.take_in_turn(Kind::Output, bytes).await
    }

    /// Like [`reserve`](Self::reserve), but `None` instead of waiting.
    pub fn try_reserve(&self, bytes: usize) -> Option<BufferCharge> {
        self.try_take(Kind::Output, bytes)
    }

    /// Like [`reserve`](Self::reserve), for a request or other data from which a response is made. Its
    /// holder can reserve that response without a deadlock.
    pub async fn reserve_input(&self, bytes: usize) -> BufferCharge {
        self.take_in_turn(Kind::Input, bytes).await
    }

    /// Like [`reserve_input`](Self::reserve_input), but `None` instead of waiting.
    pub fn try_reserve_input(&self, bytes: usize) -> Option<BufferCharge> {
        self.try_take(Kind::Input, bytes)
    }

    /// Runs a read whose size only its result shows. Without room for the result, drops it, waits in
    /// turn, and reads again.
    pub(crate) async fn read_in_turn<T, F: Future<Output = T>>(
        &self,
        mut read: impl FnMut() -> F,
        size_bytes: impl Fn(&T) -> usize,
    ) -> (T, BufferCharge) {
        let result = read().await;
        let bytes = size_bytes(&result);
        if let Some(charge) = self.try_reserve(bytes) {
            return (result, charge);
        }
        drop(result);

        let mut charge = self.reserve(bytes).await;
        let _working = self.working();
        let result = read().await;
        charge.set(size_bytes(&result));
        (result, charge)
    }

    fn take(&self, kind: Kind, bytes: usize) -> BufferCharge {
        let mut charge = BufferCharge { buffers: self.clone(), kind, bytes: 0 };
        charge.set(bytes);
        charge
    }

    fn try_take(&self, kind: Kind, bytes: usize) -> Option<BufferCharge> {
        if bytes <= SMALL_BYTES {
            return Some(self.charge(bytes));
        }
        let _first = self.0.share.queues[kind as usize].try_lock().ok()?;
        self.take_if_room(kind, bytes)
    }

    fn take_if_room(&self, kind: Kind, bytes: usize) -> Option<BufferCharge> {
        let Entry { pool, share, .. } = &*self.0;
        let held_bytes = share.bytes.of(kind);
        // Inputs leave a quarter of the share to their responses.
        let kept_bytes = if kind == Kind::Input { held_bytes / 3 } else { 0 };
        let fits = bytes.saturating_add(kept_bytes) <= share.room_bytes();
        if fits || held_bytes == 0 && !self.is_congested() {
            return Some(self.take(kind, bytes));
        }
        share.is_wanted.store(true, Relaxed);
        pool.watch(share);
        None
    }

    async fn take_in_turn(&self, kind: Kind, bytes: usize) -> BufferCharge {
        if bytes <= SMALL_BYTES {
            return self.charge(bytes);
        }
        let Entry { pool, share, .. } = &*self.0;
        let _first = share.queues[kind as usize].lock().await;
        let mut since = Instant::now();
        loop {
            let freed = share.freed.notified();
            if let Some(charge) = self.take_if_room(kind, bytes) {
                return charge;
            }
            // Watches can fill a share for ever. They must only slow the queue.
            if share.bytes.of(kind) == 0 && since.elapsed() >= 10 * TICK {
                return self.take(kind, bytes);
            }
            // A client can make progress with small calls, and never read its large ones.
            if since.elapsed() >= STARVED_TICKS * TICK {
                pool.evict_largest(share, kind);
                since = Instant::now();
            }
            // Only the service's own reservations signal their end.
            timeout(TICK, freed).await.ok();
        }
    }

    /// Whether memory that was not reserved has filled the service's share. Postpone what can wait.
    pub fn is_congested(&self) -> bool {
        self.0.pool.is_congested(&self.0.share)
    }

    /// Notes that bytes of a long transfer have moved. A charge that shrinks counts as progress too.
    pub fn progress(&self) {
        self.0.usage.idle_ticks.store(0, Relaxed);
    }

    /// Notes that the client waits for the node, and so is not stalled, until the result is dropped.
    pub fn working(&self) -> Arc<()> {
        self.0.usage.working.clone()
    }

    /// Counts `data` until its last reference is dropped, for example by the transport.
    pub fn hold(&self, data: Bytes) -> Bytes {
        // The data exists already. Evicting its connection for one piece would make it unreadable.
        self.charge(PIECE_BYTES + data.len().min(self.limit_bytes() / 2)).attach(data)
    }

    /// Whether the connection must be closed. Produce nothing more for it.
    pub fn is_evicted(&self) -> bool {
        self.0.usage.connection.is_evicted.load(Relaxed)
    }

    /// Waits until the connection must be closed.
    pub async fn evicted(&self) {
        let evicted = self.0.usage.connection.evicted.notified();
        if !self.is_evicted() {
            evicted.await;
        }
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        lock(&self.share.connections).remove(&self.id);
    }
}

impl BufferCharge {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Changes the amount without waiting. As a last resort, an increase evicts a connection.
    pub fn set(&mut self, bytes: usize) {
        let change = bytes as i64 - std::mem::replace(&mut self.bytes, bytes) as i64;
        if change == 0 {
            return;
        }

        let Entry { pool, share, usage, .. } = &*self.buffers.0;
        let is_reserved = self.kind != Kind::Unreserved;
        usage.bytes.add(self.kind, change);
        share.bytes.add(self.kind, change);
        if !is_reserved {
            pool.unreserved_bytes.fetch_add(change as usize, Relaxed);
        }

        if change < 0 {
            share.account.give_back(Resource::Buffers, change.unsigned_abs());
            self.buffers.progress();
            if is_reserved {
                share.freed.notify_waiters();
            }
            return;
        }
        share.account.take(Resource::Buffers, change.unsigned_abs());
        if pool.is_congested(share) && !self.buffers.is_evicted() {
            pool.watch(share);
            pool.enforce_ceiling();
        }
    }

    /// Keeps the charge until the last reference to the returned `data` is dropped.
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
