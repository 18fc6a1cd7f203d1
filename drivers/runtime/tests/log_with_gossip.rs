//! Tests a log and a gossip engine that share a node's connections.

use std::sync::mpsc::{Receiver, Sender, channel};

use crate::followers::change;
use crate::harness::{Lines, TIMEOUT, addresses, config, raft, until};
use crate::mixed::{LINES, write};
use synod_consensus::{Change, Contact};
use synod_engine::{GroupId, NodeId, Token};
use synod_gossip::{self as gossip, Gossip};
use synod_raft::Raft;
use synod_runtime::solo::User;
use synod_runtime::{
    AnyNode, AnySeed, Endpoints, Identity, NodeConfig, Oneshot, Seed, start_mixed,
};

const NEWS: GroupId = GroupId(3);

/// Forwards gossip events to the test.
struct Listener(Sender<gossip::Event>);

impl User<Gossip> for Listener {
    fn told(&mut self, event: gossip::Event) {
        self.0.send(event).ok();
    }
}

/// Starts a node, which will gossip with three others once they are members.
fn begin(config: &NodeConfig) -> (AnyNode, Receiver<gossip::Event>) {
    let (sender, events) = channel();
    let seeds = |identity: &Identity| {
        let mut lines = raft(config);
        lines.part.incarnation = Some(identity.incarnation);
        lines.part.initial_voters.take_if(|_| config.joins);
        let mut news = gossip::Config::new(config.node, (1..=4).map(NodeId));
        // The first rumor keeps spreading until the fourth node has joined.
        (news.round_ms, news.stop) = (10, gossip::Stop::Counter(10_000));
        let lines = Seed { group: LINES, engine: lines, empty: Lines::default() };
        let news =
            AnySeed::engine::<Gossip, _>(NEWS, news, Listener(sender)).named("news", "gossip");
        vec![AnySeed::new::<Raft, _, Oneshot<_>>(lines).named("lines", "raft"), news.follows(LINES)]
    };
    (start_mixed(config, Endpoints::default(), seeds).unwrap(), events)
}

/// Waits until this rumor arrives.
fn await_rumor(events: &Receiver<gossip::Event>, news: &str) {
    let is_it = |event: gossip::Event| match event {
        gossip::Event::Heard(rumor) => rumor.content[..] == *news.as_bytes(),
        _ => false,
    };
    while !is_it(events.recv_timeout(TIMEOUT).expect("the rumor arrives")) {}
}

#[tokio::test]
async fn a_node_that_joins_the_log_also_receives_gossip() {
    let dir = tempfile::tempdir().unwrap();
    let addresses = addresses(4);
    let config = |node: u64| {
        let mut config = config(node, &dir.path().join(node.to_string()), &addresses);
        config.peers.retain(|peer, _| peer.0 <= 3);
        config.joins = node > 3;
        config
    };
    let (mut nodes, mut receivers): (Vec<_>, Vec<_>) =
        (1..=4).map(|node| begin(&config(node))).unzip();
    write::<Lines>(&nodes, LINES, "a line", 1).await;
    let sender = |node: &AnyNode, news: &'static str| {
        let gossip = node.engine::<Gossip>(NEWS).unwrap();
        gossip.request(Token(1), gossip::Request::Start(news.into())).unwrap();
    };
    sender(&nodes[0], "first");
    await_rumor(&receivers[1], "first");
    await_rumor(&receivers[2], "first");
    assert!(receivers[3].try_recv().is_err(), "it is no member yet");

    let contact = Contact {
        incarnation: nodes[3].identity().incarnation,
        address: addresses[3].to_string(),
        client_address: String::new(),
    };
    let handle = |node: &AnyNode| node.group::<Lines, Oneshot<Lines>>(LINES).unwrap();
    change(&nodes, Change::Add { node: NodeId(4), contact }).await;
    await_rumor(&receivers[3], "first");
    sender(&nodes[3], "second");
    receivers[..3].iter().for_each(|events| await_rumor(events, "second"));

    // Both are there again after a restart. Gossip keeps nothing.
    let (last, _) = (nodes.pop().unwrap(), receivers.pop());
    last.shutdown().await;
    let (last, events) = begin(&config(4));
    nodes.push(last);
    write::<Lines>(&nodes, LINES, "a line", 2).await;
    until("it has caught up", || handle(&nodes[3]).status().log.applied.0 > 2).await;
    sender(&nodes[0], "third");
    await_rumor(&events, "third");
}
