//! The data plane of one node: its copies of shards, and the state that its connections share.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::TcpListener;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{io, mem};

use synod_cache_core::{Picture, Report, ShardId};
use synod_cache_keyspace::{Config, Keyspace, Now, Policy};
use synod_cache_scripts::{ScriptCache, Scripts};
use synod_http::{ConnectionSlots, Security, SlotLimits};
use synod_io::sync::lock;
use synod_tls::Connector;
use tokio::sync::watch;

use crate::connection::{Listener, PortKind};
use crate::limits::{Budget, Limits};
use crate::replication::{self, ShardReplication};
use crate::session::ClientInfo;
use crate::shard::{Shard, ShardState};
use crate::threads::DataThreads;

/// Interval between rounds of expiry, eviction and freeing.
const MAINTENANCE_INTERVAL: Duration = Duration::from_millis(50);
/// Time after which the connections of a vanished client are closed.
const SILENCE_MS: u64 = 60_000;

/// The settings and connections that a [`Host`] starts with.
pub(crate) struct HostOptions {
    pub cluster_listeners: Vec<TcpListener>,
    pub plain_listeners: Vec<TcpListener>,
    pub security: Arc<Security>,
    /// Connects to other nodes with this node's certificate.
    pub connector: Connector,
    pub picture: watch::Receiver<Arc<Picture>>,
    pub reports: watch::Sender<Report>,
    /// The number of data threads. 0 chooses it by the number of cores.
    pub threads: usize,
    /// The memory for the keys of all copies on this node. 0 is no limit.
    pub max_memory_bytes: u64,
    /// `None` chooses the policy by the cache's mode.
    pub eviction: Option<Policy>,
    /// Maximum number of connections at both ports together.
    pub max_connections: usize,
    pub replica_timeout_ms: u64,
    pub script_timeout_ms: u64,
}

/// Counters since the node's start.
#[derive(Default, Debug)]
pub(crate) struct Stats {
    /// Connections that were accepted.
    pub connections: AtomicU64,
    /// Connections that were refused because all slots were taken.
    pub refused_connections: AtomicU64,
    /// Connections that were closed for a malformed request or an exceeded limit.
    pub dropped_connections: AtomicU64,
    /// Requests that were received.
    pub commands: AtomicU64,
    /// Requests that were answered with `MOVED`.
    pub redirects: AtomicU64,
    /// Requests that were answered with `TRYAGAIN` or `CLUSTERDOWN`.
    pub unavailable: AtomicU64,
}

/// The settings that `CONFIG SET` changes.
#[derive(Clone, Debug)]
pub(crate) struct Tunables {
    pub max_memory_bytes: u64,
    pub eviction: Option<Policy>,
    /// The limits of Redis's compact encodings that clients have set.
    pub encoding_limits: BTreeMap<&'static str, i64>,
}

/// The data plane of a node.
pub(crate) struct Host {
    pub security: Arc<Security>,
    pub connector: Connector,
    pub reports: watch::Sender<Report>,
    pub stats: Stats,
    pub replication: replication::Counters,
    pub scripts: ScriptCache,
    pub budget: Budget,
    pub limits: Limits,
    pub tunables: Mutex<Tunables>,
    /// The open connections, by their ids.
    pub clients: Mutex<BTreeMap<u64, ClientInfo>>,
    pub threads: DataThreads,
    pub max_connections: usize,
    pub replica_timeout_ms: u64,
    pub script_timeout_ms: u64,
    pub started: Instant,
    picture: watch::Receiver<Arc<Picture>>,
    /// The copies, in ascending order of their ids.
    shards: Mutex<Arc<[Arc<Shard>]>>,
    /// The secret key of the hash tables.
    seed: [u64; 4],
    /// Chosen at random at each start.
    run_number: u8,
}

/// The picture and the copies at one moment. A connection takes a view for each batch of requests.
/// A stale view is harmless, because each copy checks under its lock what it may run.
pub(crate) struct View {
    pub picture: Arc<Picture>,
    /// In ascending order of their ids.
    pub shards: Arc<[Arc<Shard>]>,
    pub now: Now,
}

/// Reads the data threads' clock and the wall clock.
pub(crate) fn now() -> Now {
    Now { monotonic_ms: crate::clock::now_ms(), unix_ms: synod_io::clock::now_ms() }
}

impl Host {
    /// Starts the data threads, and serves both ports until [`stop`](Self::stop).
    pub(crate) fn start(options: HostOptions) -> io::Result<Arc<Self>> {
        Self::start_with(options, Limits::default())
    }

    /// Like [`start`](Self::start), with other limits on clients.
    pub(crate) fn start_with(options: HostOptions, limits: Limits) -> io::Result<Arc<Self>> {
        let HostOptions { max_memory_bytes, eviction, .. } = options;
        let random = || getrandom::u64().map_err(|error| io::Error::other(error.to_string()));
        let host = Arc::new(Self {
            seed: [random()?, random()?, random()?, random()?],
            run_number: random()? as u8,
            security: options.security,
            connector: options.connector,
            reports: options.reports,
            stats: Stats::default(),
            replication: replication::Counters::default(),
            scripts: ScriptCache::default(),
            budget: Budget::new(limits.budget_bytes),
            limits,
            tunables: Mutex::new(Tunables {
                max_memory_bytes,
                eviction,
                encoding_limits: BTreeMap::new(),
            }),
            clients: Mutex::default(),
            threads: DataThreads::start(options.threads)?,
            max_connections: options.max_connections,
            replica_timeout_ms: options.replica_timeout_ms,
            script_timeout_ms: options.script_timeout_ms,
            started: Instant::now(),
            picture: options.picture,
            shards: Mutex::default(),
        });
        let cluster = options.cluster_listeners.into_iter().map(|port| (PortKind::Cluster, port));
        let plain = options.plain_listeners.into_iter().map(|port| (PortKind::Plain, port));
        host.listen(cluster.chain(plain)).inspect_err(|_| host.stop())?;
        host.spawn(host.clone().maintain());
        replication::start(&host);
        Ok(host)
    }

    /// Closes the ports and all connections, and waits for the data threads to end.
    pub(crate) fn stop(&self) {
        self.threads.stop();
    }

    /// Runs `task` on the first data thread.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.threads.first().spawn(task);
    }

    pub(crate) fn picture(&self) -> Arc<Picture> {
        self.picture.borrow().clone()
    }

    /// Follows the picture.
    pub(crate) fn pictures(&self) -> watch::Receiver<Arc<Picture>> {
        self.picture.clone()
    }

    pub(crate) fn view(&self) -> View {
        View { picture: self.picture(), shards: lock(&self.shards).clone(), now: now() }
    }

    /// The copies on this host.
    pub(crate) fn shards(&self) -> Vec<Arc<Shard>> {
        lock(&self.shards).to_vec()
    }

    pub(crate) fn shard(&self, id: ShardId) -> Option<Arc<Shard>> {
        lock(&self.shards).iter().find(|shard| shard.id == id).cloned()
    }

    /// Creates an empty copy of a shard that has none on this host.
    pub(crate) fn add_shard(&self, id: ShardId, replication: ShardReplication) -> Arc<Shard> {
        let state = ShardState { keyspace: self.new_keyspace(), replication };
        let shard = Arc::new(Shard::new(id, state));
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
        Keyspace::new(Config { seed: self.seed, ..Config::default() })
    }

    /// Calls `run` with the Lua interpreter of the current data thread.
    pub(crate) fn with_scripts<T>(&self, run: impl FnOnce(&mut Scripts) -> T) -> T {
        thread_local!(static SCRIPTS: RefCell<Option<Scripts>> = const { RefCell::new(None) });
        let time = Duration::from_millis(self.script_timeout_ms);
        let limits = synod_cache_scripts::Limits { time, ..<_>::default() };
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

    /// Divides the memory limit among the copies, by the slots that each has or is receiving.
    pub(crate) fn share_memory(&self) {
        let ((bytes, policy), shards, picture) =
            (self.memory_limit(), self.shards(), self.picture());
        let weight = |shard: &Arc<Shard>| {
            let arriving = picture.map.move_of(shard.id).filter(|moving| moving.to == shard.id);
            let slots = usize::from(picture.map.slot_count(shard.id));
            (slots + arriving.map_or(0, |moving| moving.slots.len())).max(1) as u128
        };
        let total: u128 = shards.iter().map(weight).sum();
        for shard in &shards {
            let share = (u128::from(bytes) * weight(shard)).div_ceil(total);
            shard.lock().keyspace.set_memory_limit(share.try_into().unwrap_or(usize::MAX), policy);
        }
    }

    /// A number of 7 bits that tells this process's order of keys from that of other hosts.
    pub(crate) fn scan_tag(&self) -> u64 {
        ((self.picture().me.0 % 16) << 3) | u64::from(self.run_number % 8)
    }

    fn change_shards(&self, change: impl FnOnce(&mut Vec<Arc<Shard>>)) {
        let mut shards = lock(&self.shards);
        let mut changed = shards.to_vec();
        change(&mut changed);
        *shards = changed.into();
    }

    fn listen(
        self: &Arc<Self>,
        listeners: impl Iterator<Item = (PortKind, TcpListener)>,
    ) -> io::Result<()> {
        let max = u32::try_from(self.max_connections).unwrap_or(u32::MAX);
        let limits = SlotLimits { max, min_rest_ms: 1_000, patience_ms: 0, silence_ms: SILENCE_MS };
        let slots = ConnectionSlots::new(limits);
        let _runtime = self.threads.first().enter();
        for (kind, listener) in listeners {
            listener.set_nonblocking(true)?;
            let listener = tokio::net::TcpListener::from_std(listener)?;
            let (slots, protocol) = (slots.clone(), Listener { host: self.clone(), kind });
            self.spawn(async move { synod_http::accept(listener, &slots, protocol).await });
        }
        Ok(())
    }

    /// Expires, evicts and frees keys in short steps, between which connections run.
    async fn maintain(self: Arc<Self>) {
        loop {
            self.share_memory();
            let mut is_unfinished = false;
            for shard in self.shards() {
                let state = &mut *shard.lock();
                is_unfinished |= state.keyspace.maintain(now(), &mut state.replication.effects);
                state.replication.commit();
            }
            if is_unfinished {
                tokio::task::yield_now().await;
            } else {
                tokio::time::sleep(MAINTENANCE_INTERVAL).await;
            }
        }
    }
}
