//! Tests of the runtime's support for standalone tools: leases that are kept, and names that move.

use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use synod_consensus::Role;
use synod_engine::{GroupId, NodeId, SmallMap};
use synod_gossip::{self as gossip, Gossip};
use synod_raft::Raft;
use synod_runtime::{
    AnySeed, Disk, Endpoints, FreeSpace, Oneshot, Resolver, Seed, solo, start_mixed,
};

use crate::harness::{CLUSTER, TIMEOUT, addresses, config, raft, slow_elections, until};

#[tokio::test]
async fn a_group_that_keeps_its_leadership_does_not_hand_over_on_a_low_disk() {
    let addresses = addresses(2);
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let is_low = Arc::new(AtomicBool::new(false));
    let nodes = [1, 2].map(|id| {
        let mut config = config(id, dirs[id as usize - 1].path(), &addresses);
        let is_low = is_low.clone();
        config.free_space =
            FreeSpace::of(move |_| Ok(if is_low.load(Ordering::Relaxed) { 0 } else { u64::MAX }));
        let seed = Seed { group: GroupId(0), engine: slow_elections(raft(&config)), empty: () };
        let seed = AnySeed::new::<Raft, (), Oneshot<()>>(seed).keeps_leadership();
        start_mixed(&config, Endpoints::default(), |_| vec![seed]).unwrap()
    });
    let handles = nodes.each_ref().map(|node| node.group::<(), Oneshot<()>>(GroupId(0)).unwrap());
    let leader = || handles.iter().find(|handle| handle.status().log.role == Role::Leader);
    until("one leads", || leader().is_some()).await;
    let leader = leader().unwrap();
    let epoch = leader.status().log.epoch;

    is_low.store(true, Ordering::Relaxed);
    until("the disk is low", || leader.status().disk == Disk::Low).await;
    tokio::time::sleep(Duration::from_millis(500)).await;
    let status = leader.status().log;
    assert_eq!((status.role, status.epoch), (Role::Leader, epoch));
}

#[tokio::test]
async fn a_solo_node_follows_its_own_name_and_that_of_a_peer() {
    let peer = [(); 2].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
    let peer_at = peer.each_ref().map(|socket| socket.local_addr().unwrap());
    let own_at = addresses(2);
    let moves = Arc::new(Mutex::new([0, 0]));
    let resolver = Resolver::of({
        let moves = moves.clone();
        let own_at = own_at.clone();
        move |name| {
            let [own, peer] = *moves.lock().unwrap();
            Ok(vec![if name == "own:1" { own_at[own] } else { peer_at[peer] }])
        }
    });
    let names = [(NodeId(1), "own:1".to_owned()), (NodeId(2), "peer:1".to_owned())];
    let endpoints = Endpoints::fixed_group(names.into()).resolver(resolver);

    let dir = tempfile::tempdir().unwrap();
    let peers = SmallMap::from([(NodeId(2), peer_at[0])]);
    let config = solo::Config::new(NodeId(1), CLUSTER, dir.path(), own_at[0], peers);
    let mut engine = gossip::Config::new(NodeId(1), [NodeId(1), NodeId(2)]);
    engine.round_ms = 20;
    let node = solo::start_at::<Gossip, _>(&config, &endpoints, |_| engine, ()).unwrap();
    node.request(synod_engine::Token(1), gossip::Request::Start("news".into())).unwrap();
    let source = |socket: &UdpSocket| -> SocketAddr {
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        socket.recv_from(&mut [0; 2_000]).expect("a datagram arrives").1
    };
    assert_eq!(source(&peer[0]), own_at[0]);

    *moves.lock().unwrap() = [0, 1];
    assert_eq!(source(&peer[1]), own_at[0]);

    *moves.lock().unwrap() = [1, 1];
    until("it sends from its new address", || source(&peer[1]) == own_at[1]).await;
    peer[1].send_to(b"garbage", own_at[1]).unwrap();
    until("it receives there", || node.counts().garbage == 1).await;
}
