//! The settings of a node, and the choice of its log.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use synod_consensus::StateMachine;
use synod_engine::{ConfigError, GroupId, NodeId, SmallMap, Sound};
use synod_engines::EngineName;
use synod_log::{Bounds, Part, Timing};
use synod_runtime::{AnySeed, CompareSchedule, Oneshot, Seed};

use super::machine::Machine;
use crate::Tls;
use crate::protocol::paxos::{self, MultiPaxos};
use crate::protocol::raft::{self, Raft};
use crate::protocol::zab::{self, Zab};

pub(super) const GROUP: GroupId = GroupId(0);

type Seeded = Result<Option<AnySeed>, ConfigError>;

/// The settings of a [`Node`](super::Node).
#[derive(Clone, Debug)]
pub struct Config {
    pub(super) name: String,
    pub(super) id: NodeId,
    pub(super) peers: Vec<(u64, String)>,
    pub(super) dir: PathBuf,
    /// The address to listen on. Default: this node's address among the peers.
    pub listen: Option<SocketAddr>,
    /// Whether a new directory waits to be [added](super::Client::add_member) to a running group,
    /// instead of waiting for a [founding](super::Node::found). An existing directory ignores this.
    pub joins: bool,
    /// The authority, and this node's certificate with the common name `node`. Clients then need a
    /// certificate of that authority, and only `root` and `node` may change the members. Without
    /// TLS, the node serves only its own user and root, on its own machine. A directory that has run
    /// with TLS does not start without it.
    pub tls: Option<Tls>,
    /// Whether everyone who reaches the port may do everything. Without TLS, an address beyond loopback
    /// needs this, or the variable `SYNOD_INSECURE=true`.
    pub insecure: bool,
    /// Further users of this machine who may do everything without TLS, by name or uid. Those in the
    /// variable `SYNOD_LOCAL_USERS` count too.
    pub local_users: Vec<String>,
    /// The log. It is the same on all nodes, and cannot be changed later. Default: Raft.
    pub log: Log,
    /// Minimum time for which a node waits for a silent leader. The default of 1 s tolerates short
    /// pauses of the disk and the network. It must be at least 100 ms.
    pub leader_timeout_ms: u64,
    /// Number of log entries after which a snapshot is due. A log that is large in bytes causes one
    /// earlier. The default of 100,000 bounds the commands that a restart applies.
    pub snapshot_every: u64,
    /// The time between two [comparisons](super#comparison-of-replicas) of the replicas. The default is
    /// an hour. Set it to 0 on all nodes if the serialized state holds values that may differ between them.
    /// A changed `Default` is then not detected either.
    /// The replicas of a [`DiskService`](super::DiskService) are never compared.
    pub compare_interval_ms: u64,
}

impl Config {
    /// The node `id` of the group `name`, with its data in `dir`. `peers` has the id and `host:port`
    /// of every node, including this one. Nodes and clients of another name are refused.
    pub fn new(
        name: impl Into<String>,
        id: u64,
        peers: impl IntoIterator<Item = (u64, impl Into<String>)>,
        dir: impl Into<PathBuf>,
    ) -> Self {
        Self {
            name: name.into(),
            id: NodeId(id),
            peers: peers.into_iter().map(|(id, address)| (id, address.into())).collect(),
            dir: dir.into(),
            listen: None,
            joins: false,
            tls: None,
            insecure: false,
            local_users: Vec::new(),
            log: Log::RAFT,
            leader_timeout_ms: 1_000,
            snapshot_every: 100_000,
            compare_interval_ms: 3_600_000,
        }
    }

    pub(super) fn addresses(&self) -> SmallMap<NodeId, String> {
        self.peers.iter().map(|(id, address)| (NodeId(*id), address.clone())).collect()
    }

    /// If not, a state may hold values that differ between runs, and so may its `Default`.
    pub(super) fn compares_states(&self) -> bool {
        self.compare_interval_ms > 0
    }

    pub(super) fn compare_schedule(&self) -> CompareSchedule {
        let mut schedule = CompareSchedule::default();
        let interval_ms = Some(self.compare_interval_ms).filter(|interval_ms| *interval_ms > 0);
        schedule.interval = interval_ms.map(Duration::from_millis);
        schedule
    }

    fn bounds(&self, mut bounds: Bounds, empty: Option<&Machine>) -> Bounds {
        bounds.snapshot_every = self.snapshot_every;

        // A start reads the whole log into memory. A state on disk makes it cheap to keep that short.
        if empty.is_some_and(Machine::has_disk_state) {
            bounds.snapshot_every_bytes = 32 << 20;
            bounds.keep_log_bytes = 32 << 20;
        }

        // A standby cannot cut its log, which must also take the whole migrated state.
        if empty.is_some_and(|empty| empty.program.starts_on_standby.load(Relaxed)) {
            bounds.max_log_bytes = usize::MAX / 4;
        }
        bounds
    }

    fn timing(&self) -> Timing {
        Timing {
            election_timeout_min_ms: self.leader_timeout_ms,
            election_timeout_max_ms: self.leader_timeout_ms.saturating_mul(2),
            ..Timing::default()
        }
    }
}

/// A protocol for the replicated log.
#[derive(Clone, Copy, Debug)]
pub struct Log {
    pub(super) engine: EngineName,
    /// A function instead of an enum, so that a program links only the logs that it names.
    /// Without a machine, it only checks the settings.
    pub(super) seed: fn(&Config, Part, Option<Machine>) -> Seeded,
}

impl Log {
    /// Raft.
    pub const RAFT: Self = Self { engine: EngineName::Raft, seed: raft };
    /// Multi-Paxos.
    pub const PAXOS: Self = Self { engine: EngineName::Paxos, seed: paxos };
    /// ZAB, the protocol of ZooKeeper.
    pub const ZAB: Self = Self { engine: EngineName::Zab, seed: zab };
}

fn raft(config: &Config, part: Part, empty: Option<Machine>) -> Seeded {
    let mut engine = raft::Config { timing: config.timing(), ..raft::Config::of(part, Sound) };
    engine.bounds = config.bounds(engine.bounds, empty.as_ref());
    engine.check()?;
    Ok(empty.map(|empty| AnySeed::new::<Raft, _, Oneshot<_>>(Seed { group: GROUP, engine, empty })))
}

// Inlining defers the compilation of this log to the programs that name it.
#[inline]
fn paxos(config: &Config, part: Part, empty: Option<Machine>) -> Seeded {
    let mut engine = paxos::Config { timing: config.timing(), ..paxos::Config::of(part, Sound) };
    engine.bounds = config.bounds(engine.bounds, empty.as_ref());
    engine.check()?;
    Ok(empty.map(|empty| {
        AnySeed::new::<MultiPaxos, _, Oneshot<_>>(Seed { group: GROUP, engine, empty })
    }))
}

#[inline]
fn zab(config: &Config, part: Part, empty: Option<Machine>) -> Seeded {
    let mut engine = zab::Config::of(part, Sound);
    engine.sync_limit_ms = config.leader_timeout_ms;
    engine.init_limit_ms = engine.init_limit_ms.max(config.leader_timeout_ms.saturating_mul(2));
    // Clients follow redirects, which saves a hop for each later write.
    engine.forward_proposals = false;
    engine.bounds = config.bounds(engine.bounds, empty.as_ref());
    engine.check()?;
    Ok(empty.map(|empty| AnySeed::new::<Zab, _, Oneshot<_>>(Seed { group: GROUP, engine, empty })))
}
