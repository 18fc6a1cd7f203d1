//! Shared test helpers: a state machine that keeps lines, and nodes that run Raft.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use synod_consensus::{Index, RestoreError, Role, StateMachine};
use synod_engine::{ClusterId, NodeId, SmallMap};
use synod_raft::{Config, Raft};
use synod_runtime::{Node, NodeConfig, Oneshot, Operation, Outcome, StartError, start};

/// Timeout for expected events, long enough for a slow and busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// A state machine with an odd number of these lines panics when its snapshot is written.
#[allow(dead_code, reason = "not every test program uses it")]
pub(crate) const POISON: &str = "poison";

/// A state machine that keeps every command as a line, and answers how many there are.
#[derive(Clone, Default)]
pub(crate) struct Lines(Vec<Bytes>);

impl StateMachine for Lines {
    type Response = usize;
    type Query = ();
    type Answer = Vec<Bytes>;
    type Frozen = Vec<Bytes>;

    fn apply(&mut self, _: Index, command: &[u8]) -> usize {
        self.0.push(Bytes::copy_from_slice(command));
        self.0.len()
    }

    /// Some commands are brief, so that every test covers both paths.
    fn is_brief(&self, command: &[u8]) -> bool {
        command.last().is_some_and(|last| last % 2 == 0)
    }

    fn read(&self, (): &()) -> Vec<Bytes> {
        self.0.clone()
    }

    fn freeze(&self) -> Vec<Bytes> {
        self.0.clone()
    }

    fn chunks(frozen: &Vec<Bytes>) -> impl Iterator<Item = Bytes> {
        let poison = frozen.iter().filter(|line| **line == POISON.as_bytes()).count();
        assert!(poison.is_multiple_of(2), "an odd number of poisonous lines");
        frozen.iter().cloned()
    }

    fn restore(&self, chunks: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
        Ok(Self(chunks.collect()))
    }
}

pub(crate) type LineNode = Node<Lines, Oneshot<Lines>>;

pub(crate) const CLUSTER: ClusterId = ClusterId(0x5eed);

/// A configuration with small files, for node `node` of a cluster that listens at `addresses`.
pub(crate) fn config(node: u64, dir: &Path, addresses: &[SocketAddr]) -> NodeConfig {
    let ids = (1..).map(NodeId);
    let peers: SmallMap<NodeId, SocketAddr> = ids.zip(addresses.iter().copied()).collect();
    let listen = addresses[node as usize - 1];
    let mut config = NodeConfig::new(NodeId(node), CLUSTER, dir, listen, peers);
    config.limits.log_segment_bytes = 4 << 20;
    config.limits.max_message_bytes = 2 << 20;
    config.limits.max_command_bytes_per_turn = 1 << 20;
    config.limits.handshake_timeout_ms = 5_000;
    config.limits.disk_watch_ms = 20;
    config.limits.disk_reserve_bytes = 1 << 20;
    config
}

/// Returns unused addresses, each only once. The ports are below the ephemeral range, so a
/// restarting node finds its port still free.
pub(crate) fn addresses(count: usize) -> Vec<SocketAddr> {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let start = std::process::id().wrapping_mul(97);
    let next = || 10_000 + start.wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed)) % 22_000;
    let address = || SocketAddr::from(([127, 0, 0, 1], next() as u16));

    // The probe does not listen. A child that another test starts holds a copy of it until `exec`, and
    // a listener would keep the node from the port meanwhile.
    let is_free = |address: &SocketAddr| {
        let probe = tokio::net::TcpSocket::new_v4().unwrap();
        probe.set_reuseaddr(true).unwrap();
        probe.bind(*address).is_ok()
    };
    std::iter::repeat_with(address).filter(is_free).take(count).collect()
}

/// A Raft with short timeouts, unless it is alone: they would only break off its campaign during a slow sync.
pub(crate) fn raft(config: &NodeConfig) -> Config {
    let mut raft = Config::new(config.node, config.peers.keys().copied());
    raft.timing.election_timeout_min_ms = 150;
    raft.timing.election_timeout_max_ms = 300;
    raft.timing.heartbeat_ms = 30;
    if config.peers.len() == 1 { slow_elections(raft) } else { raft }
}

/// Sets election timeouts longer than any pause of the machine, to prevent spontaneous elections.
pub(crate) fn slow_elections(mut raft: Config) -> Config {
    raft.timing.election_timeout_min_ms = 3_000;
    raft.timing.election_timeout_max_ms = 6_000;
    raft
}

pub(crate) fn begin(config: &NodeConfig) -> Result<LineNode, StartError> {
    begin_with(config, raft(config))
}

pub(crate) fn begin_with(config: &NodeConfig, raft: Config) -> Result<LineNode, StartError> {
    start::<Raft, Lines, Oneshot<Lines>>(config, |_| raft, Lines::default())
}

/// Starts a cluster whose leader changes only by a transfer. To avoid waiting for a long timeout,
/// the first node is elected with short timeouts. It then transfers leadership to the second node,
/// and restarts with [`slow_elections`] like the others.
pub(crate) async fn steady(configs: &[NodeConfig]) -> Vec<LineNode> {
    let begin_slow =
        |config: &NodeConfig| begin_with(config, slow_elections(raft(config))).unwrap();
    let mut nodes: Vec<LineNode> = configs[1..].iter().map(begin_slow).collect();
    nodes.insert(0, begin(&configs[0]).unwrap());
    lead(&nodes.iter().collect::<Vec<_>>(), &nodes[1]).await;
    nodes.remove(0).shutdown().await;
    nodes.insert(0, begin_slow(&configs[0]));
    until("all are linked and led", || {
        nodes.iter().all(|node| {
            let status = node.handle().status();
            status.log.leader.is_some() && status.peers.iter().all(|peer| peer.version.is_some())
        })
    })
    .await;
    nodes
}

pub(crate) fn leads(node: &LineNode) -> bool {
    node.handle().status().log.role == Role::Leader
}

/// Waits until one of `nodes` is the leader. Returns its index in `nodes`.
pub(crate) async fn leader(nodes: &[&LineNode]) -> usize {
    let mut position = None;
    until("a leader", || {
        position = nodes.iter().position(|node| leads(node));
        position.is_some()
    })
    .await;
    position.unwrap()
}

/// Hands leadership to this one.
pub(crate) async fn lead(nodes: &[&LineNode], to: &LineNode) {
    let (id, begin) = (to.identity().node, Instant::now());
    while !leads(to) {
        assert!(begin.elapsed() < TIMEOUT, "{id} never leads");
        let old = nodes[leader(nodes).await].handle();
        match old.operate(Operation::Transfer(Some(id))).await {
            Outcome::Done(()) | Outcome::Refused(_) | Outcome::Unknown => {}
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Writes `line` on whichever node leads, until it is done. If an election leaves that unknown, it is not
/// written again where it is the last line.
pub(crate) async fn write(nodes: &[&LineNode], line: &str) -> usize {
    let begin = Instant::now();
    loop {
        for node in nodes {
            match node.handle().write(Bytes::copy_from_slice(line.as_bytes())).await {
                Outcome::Done(count) => return count,
                Outcome::Refused(_) => {}
                Outcome::Unknown => {
                    let all = lines(nodes).await;
                    if all.last().is_some_and(|last| last == line) {
                        return all.len();
                    }
                }
            }
        }
        assert!(begin.elapsed() < TIMEOUT, "nobody takes {line:?}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// All lines, read from whichever node leads.
pub(crate) async fn lines(nodes: &[&LineNode]) -> Vec<String> {
    let begin = Instant::now();
    loop {
        for node in nodes {
            if let Outcome::Done(lines) = node.handle().query(()).await {
                let text = |line: &Bytes| String::from_utf8_lossy(line).into_owned();
                return lines.iter().map(text).collect();
            }
        }
        assert!(begin.elapsed() < TIMEOUT, "nobody answers");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Waits until `holds`, for at most [`TIMEOUT`].
pub(crate) async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let begin = Instant::now();
    while !holds() {
        assert!(begin.elapsed() < TIMEOUT, "never: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// The snapshots and their parts in the directory of a node.
pub(crate) fn blob_files(dir: &Path) -> Vec<std::path::PathBuf> {
    let paths = std::fs::read_dir(dir.join("blobs")).unwrap().map(|file| file.unwrap().path());
    paths.filter(|path| !path.ends_with(synod_runtime::volumes::MARKER_FILE)).collect()
}
