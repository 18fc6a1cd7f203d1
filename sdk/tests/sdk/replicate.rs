//! Replicated services on real sockets and disks.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_sdk::coordinate::elect;
use synod_sdk::replicate::{Client, Config, Log, Node, Service};
use synod_sdk::{Cluster, Error, ErrorKind};
use tokio::task::{JoinHandle, JoinSet};

use crate::group::Command::{Push, Repeat};
use crate::group::{Group, Ledger, Proxy, TIMEOUT, client, free_address, outgrow_trials, until};
use crate::sim::Forgetful;

async fn survives_crashes_under_load(log: Log) {
    let mut group = Group::start(3, |config, _| {
        config.log = log;
        config.snapshot_every = 50;
    });
    let ledger = client(&group.cluster());
    let next = Arc::new(AtomicU64::new(0));
    let is_over = Arc::new(AtomicBool::new(false));
    let mut writers = JoinSet::new();
    for _ in 0..16 {
        let ledger = ledger.clone();
        let next = next.clone();
        let is_over = is_over.clone();
        writers.spawn(async move {
            let mut written = Vec::new();
            while !is_over.load(SeqCst) {
                let value = next.fetch_add(1, SeqCst);
                written.push((value, ledger.write(Push(value)).await.unwrap()));
            }
            written
        });
    }
    let progress = async || {
        let goal = next.load(SeqCst) + 100;
        until(|| (next.load(SeqCst) >= goal).then_some(())).await;
    };

    for _ in 0..2 {
        progress().await;
        let leader = group.leader().await;
        group.nodes.remove(&leader);
        progress().await;
        group.restart(leader);
    }
    group.nodes.clear();
    (1..=3).for_each(|id| group.restart(id));
    progress().await;
    is_over.store(true, SeqCst);

    let written = writers.join_all().await.concat();
    let values = ledger.read(()).await.unwrap();
    assert_eq!(values.len(), written.len());
    for (value, position) in written {
        assert_eq!(values[position.parse::<usize>().unwrap()], value);
    }
}

#[tokio::test]
async fn each_write_takes_effect_once_while_raft_leaders_crash() {
    survives_crashes_under_load(Log::RAFT).await;
}

#[tokio::test]
async fn each_write_takes_effect_once_while_paxos_leaders_crash() {
    survives_crashes_under_load(Log::PAXOS).await;
}

#[tokio::test]
async fn each_write_takes_effect_once_while_zab_leaders_crash() {
    survives_crashes_under_load(Log::ZAB).await;
}

/// Pushes 1 and 2. The second write is applied, but gets no reply while the proxy is cut.
async fn lose_reply(group: &Group) -> (Proxy, JoinHandle<Result<String, Error>>) {
    let proxy = Proxy::start(group.peers[&1].clone()).await;
    let ledger = client(&proxy.cluster);
    ledger.write(Push(1)).await.unwrap();
    proxy.is_cut.store(true, SeqCst);
    let write = tokio::spawn(async move { ledger.write(Push(2)).await });
    let direct = client(&group.cluster());
    while direct.read(()).await.unwrap() != [1, 2] {
        assert!(!write.is_finished());
    }
    (proxy, write)
}

#[tokio::test]
async fn a_retry_gets_the_first_response_after_snapshots_and_a_restart() {
    let mut group = Group::start(1, |config, _| config.snapshot_every = 5);
    let (proxy, write) = lose_reply(&group).await;
    let ledger = client(&group.cluster());
    for value in 3..=40 {
        ledger.write(Push(value)).await.unwrap();
    }
    group.nodes.remove(&1).unwrap().shutdown().await.unwrap();
    group.restart(1);

    proxy.is_cut.store(false, SeqCst);
    assert_eq!(write.await.unwrap().unwrap(), "1");
    assert_eq!(ledger.read(()).await.unwrap(), Vec::from_iter(1..=40));
}

#[tokio::test]
async fn a_dropped_session_is_replaced_unless_a_write_is_in_doubt() {
    let group = Group::start(1, |_, _| ());
    let idle = client(&group.cluster());
    idle.write(Repeat("x".into(), 1)).await.unwrap();
    let (proxy, write) = lose_reply(&group).await;
    // Nine such responses exceed the 64 MiB that a node keeps.
    for _ in 0..9 {
        client(&group.cluster()).write(Repeat("x".into(), 8_000_000)).await.unwrap();
    }

    proxy.is_cut.store(false, SeqCst);
    assert_eq!(write.await.unwrap().unwrap_err().kind(), ErrorKind::Unknown);
    idle.write(Push(3)).await.unwrap();
    assert_eq!(idle.read(()).await.unwrap(), [1, 2, 3]);
}

#[tokio::test]
async fn a_timeout_is_unknown_only_if_the_command_was_sent() {
    let group = Group::start(1, |_, _| ());
    let proxy = Proxy::start(group.peers[&1].clone()).await;
    let ledger = client(&proxy.cluster.clone().with_timeout(Duration::from_secs(2)));
    while ledger.write(Push(1)).await.is_err() {}

    proxy.is_cut.store(true, SeqCst);
    assert_eq!(ledger.write(Push(2)).await.unwrap_err().kind(), ErrorKind::Unknown);
    assert_eq!(ledger.write(Push(3)).await.unwrap_err().kind(), ErrorKind::Unavailable);
    assert!(!client(&group.cluster()).read(()).await.unwrap().contains(&3));
}

#[tokio::test]
async fn a_client_is_redirected_and_replaces_a_node_that_lost_its_directory() {
    let mut group = Group::start(3, |_, _| ());
    let follower = group.leader().await % 3 + 1;
    client(&Cluster::new([&group.peers[&follower]])).write(Push(1)).await.unwrap();

    let ledger = client(&group.cluster());
    group.wipe(3);
    ledger.remove_member(3).await.unwrap();
    group.configs.get_mut(&3).unwrap().joins = true;
    group.restart(3);
    for _ in 0..2 {
        ledger.add_member(&group.peers[&3]).await.unwrap();
    }

    // The majority now depends on the new member.
    group.nodes.remove(&1);
    ledger.write(Push(2)).await.unwrap();
    assert_eq!(ledger.read(()).await.unwrap(), [1, 2]);
}

#[tokio::test]
async fn a_client_that_outlives_its_group_refuses_the_next() {
    let mut group = Group::start(1, |_, _| ());
    let old = client(&group.cluster());
    old.write(Push(0)).await.unwrap();
    group.wipe(1);
    Node::found(&group.configs[&1]).unwrap();
    group.restart(1);

    let new = client(&group.cluster());
    new.write(Push(1)).await.unwrap();
    assert_eq!(old.read(()).await.unwrap_err().kind(), ErrorKind::Refused);
    assert_eq!(old.write(Push(2)).await.unwrap_err().kind(), ErrorKind::Refused);
    assert_eq!(new.read(()).await.unwrap(), [1]);
}

#[tokio::test]
async fn a_founder_still_leads_after_it_is_configured_to_join() {
    let mut group = Group::start(1, |_, _| ());
    let ledger = client(&group.cluster());
    ledger.write(Push(1)).await.unwrap();
    group.configs.get_mut(&1).unwrap().joins = true;
    group.restart(1);
    assert_eq!(ledger.read(()).await.unwrap(), [1]);
}

#[tokio::test]
async fn a_node_whose_service_panicked_does_not_lead() {
    let group = Group::start(1, |_, _| ());
    let node = &group.nodes[&1];
    assert_eq!(until(|| node.leader()).await, 1);

    // The length of this response overflows.
    let ledger = client(&group.cluster());
    tokio::select! {
        written = ledger.write(Repeat("xx".into(), usize::MAX)) => panic!("{written:?}"),
        cause = node.failed() => assert!(cause.to_string().contains("panicked"), "{cause}"),
    }
    assert!(!node.is_leader());
    assert_eq!(node.leader(), None);
}

#[tokio::test]
async fn invalid_requests_leave_the_node_running() {
    let group = Group::start(1, |_, _| ());
    let ledger = client(&group.cluster());
    let refused = [
        ledger.write(Repeat("x".repeat(1 << 20), 1)).await.unwrap_err(),
        Client::<Ledger>::new("other", &group.cluster()).write(Push(1)).await.unwrap_err(),
        Client::<Forgetful>::new("ledger", &group.cluster()).write(99).await.unwrap_err(),
        ledger.remove_member(1).await.unwrap_err(),
    ];
    assert!(refused.iter().all(|error| error.kind() == ErrorKind::Refused), "{refused:?}");
    let too_large = ledger.write(Repeat("x".into(), 8 << 20)).await.unwrap_err();
    assert_eq!(too_large.kind(), ErrorKind::Failed);
    assert_eq!(ledger.write(Push(1)).await.unwrap(), "0");
}

/// A state that can be decoded only while its numbers are small.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Documents(#[serde(deserialize_with = "small_numbers")] Vec<u64>);

fn small_numbers<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Vec<u64>, D::Error> {
    let numbers = Vec::<u64>::deserialize(from)?;
    let are_small = numbers.iter().all(|number| *number < 3);
    are_small.then_some(numbers).ok_or_else(|| serde::de::Error::custom("a number is too large"))
}

impl Service for Documents {
    type Command = u64;
    type Response = ();
    type Query = ();
    type Answer = usize;

    fn apply(&mut self, number: u64) {
        self.0.push(number);
    }

    fn read(&self, (): ()) -> usize {
        assert!(!self.0.is_empty(), "an injected bug");
        self.0.len()
    }
}

#[tokio::test]
async fn a_query_that_panics_is_refused_and_the_node_continues() {
    let address = free_address();
    let dir = tempfile::tempdir().unwrap();
    let config = Config::new("documents", 1, [(1, &address)], dir.path().join("1"));
    Node::found(&config).unwrap();
    let _node = Node::start::<Documents>(&config).unwrap();
    let cluster = Cluster::new([address]).with_timeout(TIMEOUT);
    let documents = Client::<Documents>::new("documents", &cluster);

    assert_eq!(documents.read(()).await.unwrap_err().kind(), ErrorKind::Refused);
    documents.write(7).await.unwrap();
    assert_eq!(documents.read(()).await.unwrap(), 1);
}

#[tokio::test]
async fn a_snapshot_that_cannot_be_decoded_does_not_replace_the_log() {
    let address = free_address();
    let dir = tempfile::tempdir().unwrap();
    let mut config = Config::new("documents", 1, [(1, &address)], dir.path().join("1"));
    config.snapshot_every = 5;
    Node::found(&config).unwrap();
    let node = Node::start::<Documents>(&config).unwrap();
    let cluster = Cluster::new([address]).with_timeout(TIMEOUT);
    let documents = Client::<Documents>::new("documents", &cluster);
    outgrow_trials(&documents, || 0).await;
    for number in 0..100 {
        documents.write(number).await.unwrap();
    }
    node.shutdown().await.unwrap();

    let _node = Node::start::<Documents>(&config).unwrap();
    assert_eq!(documents.read(()).await.unwrap(), 200);
}

#[test]
fn invalid_settings_create_no_directory() {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("node");
    let config =
        |ids: &[u64]| Config::new("ledger", 1, ids.iter().map(|id| (*id, free_address())), &dir);
    let mut hasty = config(&[1]);
    hasty.leader_timeout_ms = 0;
    for config in [config(&[2]), config(&[1, 1]), hasty] {
        let error = Node::start::<Ledger>(&config).err().unwrap();
        assert_eq!(error.kind(), std::io::ErrorKind::InvalidInput, "{error}");
        assert!(!dir.exists());
    }
}

#[tokio::test]
async fn replicas_and_elections_refuse_a_peer_that_can_never_be_reached() {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("node");
    for wrong in ["127.0.0.1", "127.0.0.1:0", ":3", "http://127.0.0.1:3", "127.0.0.1:2"] {
        let peers = [(1, "127.0.0.1:1"), (2, "127.0.0.1:2"), (3, wrong)];
        for error in [
            Node::start::<Ledger>(&Config::new("ledger", 1, peers, &dir)).err().unwrap(),
            elect::Campaign::start(&elect::Config::new(1, peers, &dir)).err().unwrap(),
        ] {
            assert_eq!(error.kind(), std::io::ErrorKind::InvalidInput, "{error}");
        }
        assert!(!dir.exists());
    }
}

#[test]
fn the_example_fits_in_sixty_lines() {
    assert!(include_str!("../../examples/tickets.rs").lines().count() <= 60);
}
