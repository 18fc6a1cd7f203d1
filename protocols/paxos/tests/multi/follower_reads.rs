//! Reads at followers and learners: they ask their leader which index a read must reach, and answer it from
//! their own state.

use synod_consensus::{Event, Index};
use synod_engine::{Sound, Without};
use synod_log::ReadId;
use synod_paxos::multi::{Message, MultiPaxos, RULES, ReadResult, Rules, Timer};
use synod_stage::ReadScenarios;
use synod_stage::outcomes::ready;

use crate::multi::cluster::{Cluster, Founded as _, PaxosCluster as _};
use crate::multi::driver::{Node, add, ballot, founders, heartbeat, snapshot, values};

/// Node 2 of three follows node 1 in its first ballot, and knows of one chosen value.
fn follower<R: Rules>(rules: R) -> Node<R> {
    let mut cluster = Cluster::keeping(rules, 3, |_| {});
    cluster.elect(1);
    cluster.at(1, |node| node.propose(1, "x"));
    cluster.settle();
    let mut node = cluster.nodes.remove(&2).expect("one of three");
    node.sent.clear();
    node.events.clear();
    node
}

fn read_id(message: &Message) -> Option<ReadId> {
    match message {
        Message::ReadIndex { id, .. } => Some(*id),
        _ => None,
    }
}

fn scenarios() -> ReadScenarios<MultiPaxos<Sound>> {
    let first = ballot(1, 1);
    let snapshot = snapshot(9, first.epoch().0);
    ReadScenarios {
        follower: || follower(Sound),
        leader: 1,
        read_timer: Timer::Read,
        election_timer: Timer::Election,
        read_id,
        reply,
        heartbeat: heartbeat(first, 1),
        install: Message::Install { ballot: first, snapshot, members: founders(1..=3) },
        later_epoch: heartbeat(ballot(2, 3), 0),
    }
}

synod_stage::follower_read_tests!(scenarios());

fn answer(id: ReadId, index: u64) -> Message {
    reply(id, ReadResult::Index(Index(index)))
}

fn reply(id: ReadId, result: ReadResult) -> Message {
    Message::ReadIndexReply { ballot: ballot(1, 1), id, result }
}

fn accept(first: u64, words: &[&'static str], chosen: u64) -> Message {
    Message::Accept { batch: values(first, ballot(1, 1), words), chosen: Index(chosen) }
}

#[test]
fn a_read_is_ready_once_the_follower_delivered_up_to_its_index() {
    let mut node = follower(Sound);
    node.read(7);
    let id = scenarios().question(&mut node);
    node.receive(1, answer(id, 3));
    assert_eq!(ready(&mut node), []);
    node.receive(1, accept(2, &["y", "z"], 2));
    assert_eq!(ready(&mut node), []);
    node.receive(1, accept(4, &["u"], 4));
    let position = |wanted: fn(&Event) -> bool| node.events.iter().rposition(wanted).unwrap();
    let delivered = position(|event| matches!(event, Event::Committed { .. }));
    assert!(
        delivered < position(|event| matches!(event, Event::ReadReady { index: Index(3), .. }))
    );
}

#[test]
fn a_learner_serves_reads() {
    let mut cluster = Cluster::start(3);
    cluster.elect(1);
    cluster.join(4, Sound);
    cluster.at(1, |node| node.change(1, [add(4)]));
    cluster.settle();
    cluster.beat(1);
    cluster.at(1, |node| node.propose(2, "x"));
    cluster.settle();
    cluster.at(4, |node| node.read(7));
    cluster.settle();
    assert_eq!(ready(cluster.node(4)), [(2, vec![7])]);
    cluster.assert_sound();
}

/// Whether a read is served by a late answer to an earlier request, which misses values chosen in
/// between.
fn is_stale<R: Rules>(rules: R) -> bool {
    let mut node = follower(rules);
    node.read(7);
    let first = node.sent_to(1).iter().find_map(read_id).expect("the follower asks");
    node.read(8);
    node.receive(1, answer(first, 1));
    ready(&mut node).iter().any(|(_, tokens)| tokens.contains(&8))
}

#[test]
fn read_answer_is_fresh_without_it_a_late_answer_serves_later_reads() {
    assert!(!is_stale(Sound));
    assert!(is_stale(Without::named(RULES, &["read_answer_is_fresh"]).expect("a rule")));
}

#[test]
fn only_the_leader_of_the_ballot_answers() {
    let mut node = follower(Sound);
    node.read(7);
    let id = scenarios().question(&mut node);
    node.receive(3, answer(id, 1));
    let result = ReadResult::Index(Index(1));
    node.receive(1, Message::ReadIndexReply { ballot: ballot(0, 1), id, result });
    assert_eq!(ready(&mut node), []);
    node.receive(1, answer(id, 1));
    assert_eq!(ready(&mut node), [(1, vec![7])]);
}

#[test]
fn reads_of_followers_are_fresh_under_any_order_of_messages() {
    assert!(scenarios().assert_fresh_under_any_order(50, Cluster::start) > 250);
}
