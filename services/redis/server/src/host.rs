//! The data plane of one node: its copies of shards, and the state that its connections share.

use std::cell::RefCell;
use std::net::TcpListener;
use std::ops::Deref;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use std::{io, mem};

use synod_engine::SmallMap;
use synod_io::sync::lock;
use synod_redis_core::{Picture, Report, ShardId};
use synod_redis_keyspace::{Config, EventClasses, Keyspace, Now, Policy};
use synod_redis_scripts::{ScriptCache, Scripts};
use synod_tls::Connector;
use tokio::sync::watch;

use crate::bus::Bus;
use crate::connection::{Listener, PortKind};
use crate::front::{Front, FrontOptions};
use crate::panics::PanicFlag;
use crate::plain::{self, Pool};
use crate::replication::{self, ShardReplication};
use crate::saved::{self, Saved};
use crate::session::Waiters;
use crate::shard::{Shard, ShardState};
use crate::sharded::Sharded;

/// Interval between rounds of expiry, eviction and freeing, while there are commands or keys that expire.
const MAINTENANCE_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) struct HostOptions {
    pub front: FrontOptions,
    pub cluster_listeners: Vec<TcpListener>,
    pub plain_listeners: Vec<TcpListener>,
    /// Connects to other nodes with this node's certificate.
    pub connector: Connector,
    pub picture: watch::Receiver<Arc<Picture>>,
    pub reports: watch::Sender<Report>,
    pub tunables: Tunables,
    pub replica_timeout_ms: u64,
    pub script_timeout_ms: u64,
    /// `None` leaves it to the map.
    pub splits_transactions: Option<bool>,
    /// This node's address for the durable mode, if it serves that.
    pub durable_address: Option<String>,
    /// The data directory and its identity, where the copies are kept over a planned stop.
    pub storage: Option<(PathBuf, [u64; 2])>,
}

/// The settings that `CONFIG SET` changes.
#[derive(Clone, Debug)]
pub(crate) struct Tunables {
    /// The memory for the keys of all copies on this node. 0 is no limit.
    pub max_memory_bytes: u64,
    /// `None` chooses the policy by the cache's mode.
    pub eviction: Option<Policy>,
    pub events: EventClasses,
    pub stream_block: usize,
}

impl Default for Tunables {
    fn default() -> Self {
        Self {
            max_memory_bytes: 0,
            eviction: None,
            events: EventClasses::default(),
            stream_block: 100,
        }
    }
}

/// The data plane of a node.
pub(crate) struct Host {
    pub front: Arc<Front>,
    pub weak: Weak<Self>,
    pub connector: Connector,
    pub pool: Pool,
    pub bus: Bus,
    pub panic: PanicFlag,
    pub reports: watch::Sender<Report>,
    pub replication: replication::Counters,
    pub scripts: ScriptCache,
    pub tunables: Mutex<Tunables>,
    pub replica_timeout_ms: u64,
    pub script_timeout_ms: u64,
    /// The copies from before the last stop that no shard has claimed yet.
    pub saved: Mutex<SmallMap<ShardId, Saved>>,
    splits_transactions: Option<bool>,
    durable_address: Option<String>,
    storage: Option<(PathBuf, [u64; 2])>,
    picture: watch::Receiver<Arc<Picture>>,
    /// The copies, in ascending order of their ids.
    shards: Mutex<Arc<[Arc<Shard>]>>,
    /// The secret key of the hash tables.
    seed: [u64; 4],
}

impl Deref for Host {
    type Target = Front;

    fn deref(&self) -> &Front {
        &self.front
    }
}

/// The picture and the copies at one moment. A connection takes a view for each batch of requests.
/// A stale view is harmless, because each copy checks under its lock what it may run.
pub(crate) struct View {
    pub picture: Arc<Picture>,
    /// In ascending order of their ids.
    pub shards: Arc<[Arc<Shard>]>,
    pub now: Now,
}

fn new_keyspace(seed: [u64; 4]) -> Keyspace {
    let mut keyspace = Keyspace::new(Config { seed, ..Config::default() });
    keyspace.set_sharded();
    keyspace
}

/// Reads the data threads' clock and the wall clock.
pub(crate) fn now() -> Now {
    Now { monotonic_ms: crate::clock::now_ms(), unix_ms: synod_io::clock::now_ms() }
}

impl Host {
    /// Starts the data threads, and serves both ports until [`stop`](Self::stop).
    pub(crate) fn start(options: HostOptions) -> io::Result<Arc<Self>> {
        let random = || getrandom::u64().map_err(|error| io::Error::other(error.to_string()));
        let seed = [random()?, random()?, random()?, random()?];
        let saved = options
            .storage
            .as_ref()
            .map(|(dir, identity)| saved::load(dir, *identity, || new_keyspace(seed)));
        let saved = saved.transpose()?.unwrap_or_default();
        let front = Front::start(options.front)?;
        let host = Arc::new_cyclic(|weak| Self {
            front,
            weak: weak.clone(),
            connector: options.connector,
            pool: Pool::default(),
            bus: Bus::default(),
            panic: PanicFlag::default(),
            reports: options.reports,
            replication: replication::Counters::default(),
            scripts: ScriptCache::default(),
            tunables: Mutex::new(options.tunables),
            replica_timeout_ms: options.replica_timeout_ms,
            script_timeout_ms: options.script_timeout_ms,
            saved: Mutex::new(saved),
            splits_transactions: options.splits_transactions,
            durable_address: options.durable_address,
            storage: options.storage,
            picture: options.picture,
            shards: Mutex::default(),
            seed,
        });

        let cluster = options.cluster_listeners.into_iter().map(|port| (PortKind::Cluster, port));
        let plain = options.plain_listeners.into_iter().map(|port| (PortKind::Plain, port));
        for (kind, listener) in cluster.chain(plain) {
            let (front, owner) = (host.front.clone(), host.clone());
            let open = move |client| Sharded::new(&owner, client);
            host.listen(listener, Listener { front, kind, open }).inspect_err(|_| host.stop())?;
        }
        host.spawn(host.panic.guard(host.clone().maintain()));
        plain::serve_links(&host);
        replication::start(&host);
        Ok(host)
    }

    /// Stops, and writes the copies to the data directory.
    pub(crate) fn stop_and_save(&self) {
        self.stop();
        if let Some((dir, identity)) = &self.storage {
            // A host that stops before it has got its shards must not lose their keys.
            for (id, saved) in mem::take(&mut *lock(&self.saved)) {
                self.add_copy(id, ShardReplication::new(<_>::default()), Some(saved));
            }
            saved::save(self, dir, *identity);
        }
    }

    /// Whether the plain port runs a transaction on several slots as one for each.
    pub(crate) fn splits_transactions(&self) -> bool {
        self.splits_transactions.unwrap_or_else(|| self.picture.borrow().map.splits_transactions())
    }

    /// The end of an error message for something that only the durable mode can do.
    pub(crate) fn durable_advice(&self) -> String {
        match &self.durable_address {
            Some(address) => format!("use the durable mode at {address}"),
            None => "use the durable mode, which the service `redis` adds to the cluster".into(),
        }
    }

    /// Passes a copy's new effects to replication as one unit, and wakes those who wait for them.
    #[inline]
    pub(crate) fn commit(&self, state: &mut ShardState, now: Now) -> Option<replication::Ticket> {
        let ticket = state.replication.commit();
        state.serve_waiters(now);
        state
            .keyspace
            .take_events(0, |channel, message| _ = self.broadcast(b"plain", channel, message));
        ticket
    }

    pub(crate) fn picture(&self) -> Arc<Picture> {
        self.picture.borrow().clone()
    }

    pub(crate) fn pictures(&self) -> watch::Receiver<Arc<Picture>> {
        self.picture.clone()
    }

    pub(crate) fn view(&self) -> View {
        View { picture: self.picture(), shards: lock(&self.shards).clone(), now: now() }
    }

    pub(crate) fn shards(&self) -> Vec<Arc<Shard>> {
        lock(&self.shards).to_vec()
    }

    pub(crate) fn shard(&self, id: ShardId) -> Option<Arc<Shard>> {
        lock(&self.shards).iter().find(|shard| shard.id == id).cloned()
    }

    /// Creates a copy of a shard that has none on this host: the saved one, or else an empty one.
    pub(crate) fn add_shard(&self, id: ShardId, replication: ShardReplication) -> Arc<Shard> {
        let saved = lock(&self.saved).remove(&id);
        self.add_copy(id, replication, saved)
    }

    fn add_copy(
        &self,
        id: ShardId,
        mut replication: ShardReplication,
        saved: Option<Saved>,
    ) -> Arc<Shard> {
        let mut keyspace = saved.map_or_else(
            || self.new_keyspace(),
            |saved| {
                replication.restore(saved.position, saved.map_version);
                saved.keyspace
            },
        );
        // Only a primary may remove expired keys.
        keyspace.set_primary(false);
        let state = ShardState { keyspace, replication, waiters: Waiters::default() };
        let shard = Arc::new(Shard::new(id, state, self.panic.clone()));
        self.change_shards(|shards| {
            assert!(shards.iter().all(|shard| shard.id != id), "shard {id} has a copy here");
            shards.insert(shards.partition_point(|shard| shard.id < id), shard.clone());
        });
        shard
    }

    /// Deletes a copy. Its replication must already refuse all commands.
    pub(crate) fn remove_shard(&self, id: ShardId) {
        let Some(shard) = self.shard(id) else { return };
        self.change_shards(|shards| shards.retain(|shard| shard.id != id));
        // Idle connections still refer to the copy, and freeing its keys can take seconds.
        let keys = mem::replace(&mut shard.lock().keyspace, self.new_keyspace());
        self.threads.first().spawn_blocking(move || drop(keys));
    }

    pub(crate) fn new_keyspace(&self) -> Keyspace {
        new_keyspace(self.seed)
    }

    /// Calls `run` with the Lua interpreter of the current data thread.
    pub(crate) fn with_scripts<T>(&self, run: impl FnOnce(&mut Scripts) -> T) -> T {
        thread_local!(static SCRIPTS: RefCell<Option<Scripts>> = const { RefCell::new(None) });
        let time = Duration::from_millis(self.script_timeout_ms);
        let limits = synod_redis_scripts::Limits { time, ..<_>::default() };
        let new = || Scripts::new(self.scripts.clone(), limits);
        SCRIPTS.with_borrow_mut(|scripts| run(scripts.get_or_insert_with(new)))
    }

    /// The node's memory limit and the eviction policy. Safe mode never evicts, whatever the
    /// node's file says, because that could release a lock.
    pub(crate) fn memory_limit(&self) -> (u64, Policy) {
        let is_safe = self.picture().map.safe;
        let tunables = lock(&self.tunables);
        let chosen = tunables.eviction.filter(|_| !is_safe);
        (tunables.max_memory_bytes, chosen.unwrap_or(Policy::default_for(is_safe)))
    }

    /// Applies the tunables. The memory limit is divided by the slots that each copy has or is receiving.
    pub(crate) fn tune_copies(&self) {
        let ((bytes, policy), shards, picture) =
            (self.memory_limit(), self.shards(), self.picture());
        let weight = |shard: &Arc<Shard>| {
            let arriving = picture.map.move_of(shard.id).filter(|moving| moving.to == shard.id);
            let slots = usize::from(picture.map.slot_count(shard.id));
            (slots + arriving.map_or(0, |moving| moving.slots.len())).max(1) as u128
        };
        // While members change, a host has a third copy for a moment. Making room for it would
        // evict keys that fit before and after.
        let is_passing = |shard: &Arc<Shard>| {
            let placed = picture.map.shards.get(&shard.id);
            placed.is_none_or(|placed| placed.copies.len() > 2 || placed.home.is_none())
        };
        let is_changing = !picture.map.moves.is_empty() || shards.iter().any(is_passing);
        let mut weights = Vec::from_iter(shards.iter().map(weight));
        weights.sort_unstable();
        let total: u128 = weights.iter().rev().take(if is_changing { 2 } else { usize::MAX }).sum();
        let Tunables { events, stream_block, .. } = *lock(&self.tunables);
        for shard in &shards {
            let share = (u128::from(bytes) * weight(shard)).div_ceil(total);
            let keyspace = &mut shard.lock().keyspace;
            keyspace.set_memory_limit(share.try_into().unwrap_or(usize::MAX), policy);
            keyspace.set_event_classes(events);
            keyspace.set_stream_block(stream_block);
        }
    }

    fn change_shards(&self, change: impl FnOnce(&mut Vec<Arc<Shard>>)) {
        let mut shards = lock(&self.shards);
        let mut changed = shards.to_vec();
        change(&mut changed);
        *shards = changed.into();
    }

    /// Expires, evicts and frees keys in short steps, between which connections run.
    async fn maintain(self: Arc<Self>) {
        let mut reports = self.reports.subscribe();
        let mut commands = 0;
        loop {
            self.tune_copies();
            let earlier = mem::replace(&mut commands, self.stats.commands.load(Ordering::Relaxed));
            let mut is_idle = commands == earlier;
            let mut is_unfinished = false;
            let mut used_bytes = 0;
            for shard in self.shards() {
                let state = &mut *shard.lock();
                is_unfinished |= state.keyspace.maintain(now(), &mut state.replication.effects);
                let stats = state.keyspace.stats();
                is_idle &= stats.expiring_keys == 0;
                used_bytes += stats.used_bytes;
                self.commit(state, now());
            }
            self.stats.note_memory(used_bytes);

            if is_unfinished {
                tokio::task::yield_now().await;
            } else if is_idle {
                // The thread wakes for its reports anyway, several times a second.
                reports.changed().await.expect("the host has the sender");
            } else {
                tokio::time::sleep(MAINTENANCE_INTERVAL).await;
            }
        }
    }
}
