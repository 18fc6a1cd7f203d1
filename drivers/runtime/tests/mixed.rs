//! Tests of nodes with different kinds of groups: one keeps lines on Raft, another sums lengths on
//! Multi-Paxos.

use std::fmt::Debug;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use crate::harness::{Lines, TIMEOUT, addresses, config, raft, until};
use bytes::Bytes;
use synod_consensus::{Index, RestoreError, StateMachine};
use synod_engine::{GroupId, NodeId};
use synod_paxos::multi::{self, MultiPaxos};
use synod_raft::Raft;
use synod_runtime::repair::{self, AnyLog};
use synod_runtime::{
    AnyNode, AnySeed, Endpoints, Limits, Lock, NodeConfig, Oneshot, Outcome, Seed, StartError,
    start_mixed,
};
use tempfile::TempDir;

/// Adds up the lengths of its commands.
#[derive(Clone, Copy, Default)]
pub(crate) struct Length(u64);

impl StateMachine for Length {
    type Response = u64;
    type Query = ();
    type Answer = u64;
    type Frozen = u64;

    fn apply(&mut self, _: Index, command: &[u8]) -> u64 {
        self.0 += command.len() as u64;
        self.0
    }
    fn read(&self, (): &()) -> u64 {
        self.0
    }
    fn freeze(&self) -> u64 {
        self.0
    }
    fn chunks(frozen: &u64) -> impl Iterator<Item = Bytes> {
        std::iter::once(Bytes::copy_from_slice(&frozen.to_le_bytes()))
    }
    fn restore(&self, chunks: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
        let bytes: Vec<u8> = chunks.flat_map(|chunk| chunk.to_vec()).collect();
        let bytes = bytes.try_into().map_err(|_| RestoreError("not a length".into()))?;
        Ok(Self(u64::from_le_bytes(bytes)))
    }
}

pub(crate) const LINES: GroupId = GroupId(0);
pub(crate) const LENGTH: GroupId = GroupId(7);
const BULK: GroupId = GroupId(9);

struct Cluster {
    dirs: Vec<TempDir>,
    addresses: Vec<SocketAddr>,
    limits: fn(&mut Limits),
}

impl Cluster {
    fn new(nodes: usize) -> Self {
        let dirs = (0..nodes).map(|_| tempfile::tempdir().unwrap()).collect();
        Self { dirs, addresses: addresses(nodes), limits: |_| {} }
    }

    fn config(&self, node: usize) -> NodeConfig {
        let mut config = config(node as u64 + 1, self.dirs[node].path(), &self.addresses);
        (self.limits)(&mut config.limits);
        config
    }

    /// Starts a node with these services.
    fn begin(&self, node: usize, services: &[Service]) -> AnyNode {
        let config = self.config(node);
        let seeds = |_: &_| services.iter().map(|service| service(&config)).collect();
        start_mixed(&config, Endpoints::default(), seeds).unwrap()
    }

    fn begin_all(&self) -> Vec<AnyNode> {
        (0..self.dirs.len()).map(|node| self.begin(node, &[length, lines])).collect()
    }
}

type Service = fn(&NodeConfig) -> AnySeed;

fn lines(config: &NodeConfig) -> AnySeed {
    let seed = Seed { group: LINES, engine: raft(config), empty: Lines::default() };
    AnySeed::new::<Raft, _, Oneshot<_>>(seed).named("lines", "raft")
}

fn length(config: &NodeConfig) -> AnySeed {
    let mut paxos = multi::Config::new(config.node, config.peers.keys().copied());
    paxos.timing = raft(config).timing;
    (paxos.bounds.snapshot_every, paxos.bounds.keep_log_bytes) = (10, 0);
    let seed = Seed { group: LENGTH, engine: paxos, empty: Length::default() };
    AnySeed::new::<MultiPaxos, _, Oneshot<_>>(seed).named("length", "paxos")
}

/// A group whose state stays small whatever is written.
fn bulk(config: &NodeConfig) -> AnySeed {
    let mut raft = raft(config);
    (raft.bounds.snapshot_every_bytes, raft.bounds.keep_log_bytes) = (4 << 20, 0);
    let seed = Seed { group: BULK, engine: raft, empty: Length::default() };
    AnySeed::new::<Raft, _, Oneshot<_>>(seed).named("bulk", "raft")
}

/// A state machine that responds with a count, which a read returns too.
pub(crate) trait Counts: StateMachine<Query = ()> + 'static {
    fn count(answer: Self::Answer) -> Self::Response;
}

impl Counts for Lines {
    fn count(lines: Vec<Bytes>) -> usize {
        lines.len()
    }
}

impl Counts for Length {
    fn count(length: u64) -> u64 {
        length
    }
}

/// Applies a command exactly once through the leader of `group`, and expects the result `count`.
pub(crate) async fn write<S: Counts>(
    nodes: &[AnyNode],
    group: GroupId,
    command: impl Into<Bytes>,
    count: S::Response,
) where
    S::Response: Send + PartialEq + Debug,
    S::Answer: Send,
{
    let (begin, command) = (Instant::now(), command.into());
    let mut is_unknown = false;
    loop {
        let handles = nodes.iter().filter_map(|node| node.group::<S, Oneshot<S>>(group));
        for handle in handles {
            if is_unknown {
                let Outcome::Done(answer) = handle.query(()).await else { continue };
                if S::count(answer) == count {
                    return;
                }
            }
            match handle.write(command.clone()).await {
                Outcome::Done(response) => {
                    assert_eq!(response, count, "in {group}");
                    return;
                }
                Outcome::Refused(_) => {}
                Outcome::Unknown => is_unknown = true,
            }
        }
        assert!(begin.elapsed() < TIMEOUT, "nobody takes it");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn different_logs_and_state_machines_share_a_node_over_a_restart() {
    let cluster = Cluster::new(3);
    let nodes = cluster.begin_all();
    assert_eq!(nodes[0].groups().collect::<Vec<_>>(), [LINES, LENGTH]);
    assert!(nodes[0].group::<Lines, Oneshot<Lines>>(LENGTH).is_none(), "that is no lines");
    for round in 1..=20 {
        write::<Lines>(&nodes, LINES, "a line", round).await;
        write::<Length>(&nodes, LENGTH, "1234567", 7 * round as u64).await;
    }
    drop(nodes);
    let nodes = cluster.begin_all();
    write::<Lines>(&nodes, LINES, "a line", 21).await;
    write::<Length>(&nodes, LENGTH, "", 140).await;
}

#[tokio::test]
async fn a_service_that_is_switched_off_stops_no_node_and_goes_on_where_it_was() {
    let mut cluster = Cluster::new(1);
    cluster.limits = |limits| {
        (limits.log_trim_above_bytes, limits.log_spare_segments) = (8 << 20, 1);
    };
    let node = [cluster.begin(0, &[length, bulk])];
    for round in 1..=50 {
        write::<Length>(&node, LENGTH, "12", 2 * round).await;
    }
    let length_of = |node: &AnyNode| node.group::<Length, Oneshot<Length>>(LENGTH).unwrap();
    let handle = length_of(&node[0]);
    until("it has a snapshot", || handle.status().log.snapshot > Index(10)).await;
    drop(node);
    // Twice, and each time more is written than the log may hold.
    for run in 0..2 {
        let node = [cluster.begin(0, &[bulk])];
        assert!(node[0].group::<Length, Oneshot<Length>>(LENGTH).is_none());
        for round in 1..=300 {
            write::<Length>(&node, BULK, vec![0; 100_000], (300 * run + round) * 100_000).await;
        }
        let [node] = node;
        node.shutdown().await;
        let lock = Lock::take(cluster.dirs[0].path()).unwrap();
        let checkup = repair::examine_mixed(&lock, &|_, group| match group {
            LENGTH => AnyLog::new::<MultiPaxos>(multi::Config::new(NodeId(1), [NodeId(1)])),
            _ => AnyLog::new::<Raft>(synod_raft::Config::new(NodeId(1), [NodeId(1)])),
        });
        assert_eq!(checkup.unwrap().damage, []);
        let kinds = lock.groups().unwrap();
        let kind = |group| (&*kinds[&group].service, &*kinds[&group].log, kinds[&group].is_on);
        assert_eq!(
            (kind(LENGTH), kind(BULK)),
            (("length", "paxos", false), ("bulk", "raft", true))
        );
    }
    let node = [cluster.begin(0, &[length, bulk])];
    write::<Length>(&node, LENGTH, "1", 101).await;
    write::<Length>(&node, BULK, "1", 60_000_001).await;
}

#[tokio::test]
async fn a_directory_records_the_kind_of_each_group() {
    let cluster = Cluster::new(1);
    drop(cluster.begin(0, &[lines]));
    let config = cluster.config(0);
    let other = |_: &_| vec![lines(&config).named("length", "raft")];
    match start_mixed(&config, Endpoints::default(), other).map(drop) {
        Err(StartError::Replay { why, .. }) => {
            assert_eq!(why, "g0 is lines on raft there, not length on raft");
        }
        other => panic!("{other:?}"),
    }
}

/// The nodes restart one by one, so two are up at any time.
#[tokio::test]
async fn a_service_is_added_while_another_serves() {
    let cluster = Cluster::new(3);
    let mut nodes: Vec<_> = (0..3).map(|node| cluster.begin(node, &[lines])).collect();
    let mut count = 0;
    for node in 0..3 {
        nodes.remove(0).shutdown().await;
        for _ in 0..10 {
            count += 1;
            write::<Lines>(&nodes, LINES, "a line", count).await;
        }
        nodes.push(cluster.begin(node, &[lines, length]));
    }
    write::<Length>(&nodes, LENGTH, "1234567", 7).await;
    write::<Lines>(&nodes, LINES, "a line", count + 1).await;
}
