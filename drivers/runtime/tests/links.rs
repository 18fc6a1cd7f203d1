//! Tests of links: a silent peer, one that sends only keepalives, one with a host name, and one
//! that can dial but cannot be dialled.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::harness::{
    CLUSTER, LineNode, Lines, addresses, begin, config, leader, raft, until, write,
};
use crate::members::change;
use bytes::BytesMut;
use synod_codec::frame;
use synod_consensus::{Change, Contact, Index};
use synod_engine::{GroupId, Incarnation, NodeId, SmallMap};
use synod_raft::{Config, Raft};
use synod_runtime::{Endpoints, NodeConfig, Oneshot, Resolver, Seed, StartError, start_at};
use tempfile::TempDir;

const HELLO: u8 = 1;
const WELCOME: u8 = 2;
const READY: u8 = 4;
const BEAT: u8 = 17;

const TIMEOUT: Duration = Duration::from_millis(400);

/// Starts node 2 of two alone, with short timeouts, so that it keeps requesting votes.
fn alone() -> (TempDir, LineNode, SocketAddr) {
    let dir = tempfile::tempdir().unwrap();
    let addresses = addresses(2);
    let mut config = config(2, dir.path(), &addresses);
    config.limits.link_timeout_ms = TIMEOUT.as_millis() as u64;
    (dir, begin(&config).unwrap(), addresses[1])
}

fn introduce(kind: u8, body: &impl serde::Serialize, out: &mut Vec<u8>) {
    frame::write(kind, 0, out, |out| {
        out.extend_from_slice(b"synod/p2");
        out.extend_from_slice(&14u16.to_le_bytes());
        synod_codec::encode(body, out);
    });
}

/// Opens a link as a fake node 1.
fn link(address: SocketAddr) -> TcpStream {
    let mut stream = TcpStream::connect(address).unwrap();
    let mut out = Vec::new();
    introduce(HELLO, &(CLUSTER, NodeId(1), NodeId(2), Incarnation(7), 0u8), &mut out);
    introduce(READY, &(), &mut out);
    stream.write_all(&out).unwrap();
    stream
}

fn is_connected(node: &LineNode) -> bool {
    node.handle().status().peers.iter().any(|peer| peer.node == NodeId(1) && peer.version.is_some())
}

#[tokio::test]
async fn the_link_to_a_silent_peer_closes() {
    let (_dir, node, address) = alone();
    let begin = Instant::now();
    let mut silent = link(address);
    silent.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    until("it is connected", || is_connected(&node)).await;
    let mut received = Vec::new();
    // The end, or a reset.
    drop(silent.read_to_end(&mut received));
    let took = begin.elapsed();
    assert!(took >= TIMEOUT && took < Duration::from_secs(10), "{took:?}");
    until("all know", || !is_connected(&node)).await;
    let mut received = BytesMut::from(&received[..]);
    let first = frame::read(&mut received, 1 << 20).unwrap().unwrap();
    assert_eq!(first.kind, WELCOME);
}

#[tokio::test]
async fn keepalives_keep_a_link_open() {
    let (_dir, node, address) = alone();
    let mut there = link(address);
    there.set_read_timeout(Some(Duration::from_millis(1))).unwrap();
    until("it is connected", || is_connected(&node)).await;
    let mut beat = Vec::new();
    frame::write(BEAT, 0, &mut beat, |_| {});
    let mut received = Vec::new();
    let begin = Instant::now();
    while begin.elapsed() < 4 * TIMEOUT {
        there.write_all(&beat).unwrap();
        match there.read_to_end(&mut received) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            other => panic!("it hung up: {other:?}"),
        }
        tokio::time::sleep(TIMEOUT / 8).await;
    }
    assert!(is_connected(&node));
}

/// Starts a node with these endpoints.
fn begin_at(config: &NodeConfig, raft: Config, endpoints: Endpoints) -> LineNode {
    let seed = |_: &_| [Seed { group: GroupId(0), engine: raft, empty: Lines::default() }];
    start_at::<Raft, Lines, Oneshot<Lines>, _>(config, endpoints, seed).unwrap()
}

/// An address without a listener.
const NOWHERE: &str = "127.0.0.1:1";

#[tokio::test]
async fn a_peer_is_found_by_its_name_once_that_has_an_address_at_which_it_answers() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let addresses = addresses(2);
    let found: Arc<Mutex<Vec<SocketAddr>>> = Arc::default();
    let nodes = [1, 2].map(|node| {
        let mut config = config(node, dirs[node as usize - 1].path(), &addresses);
        let raft = raft(&config);
        config.peers = SmallMap::new();
        let found = found.clone();
        // The name is gone at first, as that of a machine that is down.
        let resolver = Resolver::of(move |name| {
            assert_eq!(name, "both:7201");
            Ok(found.lock().unwrap().clone())
        });
        let peers = [1, 2].map(|peer| (NodeId(peer), "both:7201".to_owned()));
        let endpoints = Endpoints::default().peers(peers.into()).resolver(resolver);
        begin_at(&config, raft, endpoints.advertise(NOWHERE, format!("clients:{node}")))
    });
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert!(!is_connected(&nodes[1]));
    // A dead address, this node's own, and the right one.
    let all = [NOWHERE.parse().unwrap(), addresses[0], addresses[1]];
    *found.lock().unwrap() = all.to_vec();
    write(&nodes.each_ref(), "they have met").await;
    let knows_address = [(0, 2), (1, 1)].map(|(node, of)| {
        let handle = nodes[node].handle();
        move || handle.client_address(NodeId(of)) == Some(format!("clients:{of}"))
    });
    until("each knows where clients find the other", || knows_address.iter().all(|knows| knows()))
        .await;
}

/// A cluster whose nodes 1 and 2 have a dead address for node 3, which also advertises that
/// address.
struct Firewall {
    dirs: [TempDir; 3],
    addresses: Vec<SocketAddr>,
}

impl Firewall {
    fn new() -> Self {
        Self { dirs: [(); 3].map(|()| tempfile::tempdir().unwrap()), addresses: addresses(3) }
    }

    fn config(&self, node: u64) -> NodeConfig {
        let mut config = config(node, self.dirs[node as usize - 1].path(), &self.addresses);
        config.limits.redial_max_ms = 50;
        if node != 3 {
            config.peers.insert(NodeId(3), NOWHERE.parse().unwrap());
        }
        config
    }

    fn begin(&self, config: &NodeConfig, founders: u64) -> LineNode {
        let node = config.node.0;
        let mut raft = raft(config);
        raft.part.initial_voters = (node <= founders).then(|| (1..=founders).map(NodeId).collect());
        (raft.bounds.snapshot_every, raft.bounds.keep_log_bytes) = (20, 0);
        let own = self.addresses[node as usize - 1].to_string();
        let address = if node == 3 { NOWHERE.to_owned() } else { own };
        begin_at(config, raft, Endpoints::default().advertise(address, ""))
    }
}

#[tokio::test]
async fn a_node_that_cannot_be_dialled_fetches_its_snapshot() {
    let firewall = Firewall::new();
    let nodes = [1, 2].map(|node| firewall.begin(&firewall.config(node), 3));
    for line in 0..100 {
        write(&nodes.each_ref(), &format!("line {line}")).await;
    }
    let behind = firewall.begin(&firewall.config(3), 3);
    let handle = behind.handle();
    until("it has the snapshot", || handle.status().log.snapshot > Index(0)).await;
    let last = nodes[0].handle().status().log.commit;
    until("it has caught up", || handle.status().log.applied >= last).await;
}

/// The newcomer knows only a follower. The leader cannot dial it, and it does not know the leader.
#[tokio::test]
async fn a_newcomer_that_cannot_be_dialled_learns_the_leader_from_others() {
    let firewall = Firewall::new();
    let nodes = [1, 2].map(|node| firewall.begin(&firewall.config(node), 2));
    write(&nodes.each_ref(), "before").await;
    let leader = &nodes[leader(&nodes.each_ref()).await];
    let mut config = firewall.config(3);
    config.peers.remove(&leader.identity().node);
    config.joins = true;
    let newcomer = firewall.begin(&config, 2);
    let contact = Contact {
        incarnation: newcomer.identity().incarnation,
        address: NOWHERE.to_owned(),
        client_address: String::new(),
    };
    change(&nodes.each_ref(), Change::Add { node: NodeId(3), contact }).await;
    let last = leader.handle().status().log.commit;
    let handle = newcomer.handle();
    until("it has the log", || handle.status().log.applied >= last).await;
}

#[test]
fn an_address_that_is_taken_is_named_and_nothing_was_made() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let addresses = addresses(1);
    let [first, second] =
        dirs.each_ref().map(|dir| config(1, &dir.path().join("data"), &addresses));
    let node = begin(&first).unwrap();
    let refused = begin(&second).map(drop).unwrap_err();
    assert!(matches!(refused, StartError::Listen { address, .. } if address == addresses[0]));
    assert!(!second.dir.exists());
    let twin = begin(&first).map(drop).unwrap_err().to_string();
    assert!(twin.contains("in use by a running process"), "{twin}");
    drop(node);
}
