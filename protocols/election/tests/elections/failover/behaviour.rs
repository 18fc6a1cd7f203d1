//! Step-by-step tests with six nodes in three shards: n1 to n3 lead, and n4 to n6 are their
//! replicas.

use std::time::Duration;

use synod_consensus::Epoch;
use synod_election::Leadership;
use synod_election::failover::{
    Cause, Config, Event, Failover, Memory, Message, Progress, Request, Role, Rules, Timer,
};
use synod_engine::{Engine, Input, NodeId, Sound, Without};
use synod_stage::{Outputs, Stepper};

use crate::elections::harness::{leader_of, recover};

pub(super) fn config<R: Rules>(node: u64, rules: R) -> Config<R> {
    let shards = [[1, 4], [2, 5], [3, 6]].map(|shard| shard.map(NodeId).to_vec());
    let sound = Config::new(NodeId(node), shards);
    Config { rules, ..Config::with_rules(NodeId(node), sound.shards.iter().cloned(), rules) }
}

/// A started node that has replayed `records`.
pub(crate) fn node(id: u64, records: &[Memory]) -> Stepper<Failover> {
    let mut node = recover(config(id, Sound), records.iter().cloned());
    node.step(Input::Start);
    node
}

pub(crate) fn leadership(leader: u64, epoch: u64) -> Leadership {
    Leadership { epoch: Epoch(epoch), leader: NodeId(leader) }
}

pub(super) fn wrote(epoch: u64, offset: u64) -> Progress {
    Progress { epoch: Epoch(epoch), offset }
}

/// The heartbeat of a node whose primary leads since the beginning.
pub(super) fn heartbeat(leader: u64, progress: Progress, misses: &[u64]) -> Message {
    let misses = misses.iter().copied().map(NodeId).collect();
    Message::Heartbeat { known: Epoch(3), leadership: leadership(leader, leader), progress, misses }
}

fn request(epoch: u64, of: Leadership, cause: Cause) -> Message {
    Message::AuthRequest { epoch: Epoch(epoch), leadership: of, cause }
}

fn ack(epoch: u64) -> Message {
    Message::AuthAck { epoch: Epoch(epoch) }
}

/// Makes two of the three primaries report the third as suspected.
fn fails<R: Rules>(node: &mut Stepper<Failover<R>>, primary: u64) -> Outputs<Failover<R>> {
    let mut others = [1, 2, 3].into_iter().filter(|other| *other != primary);
    let mut report_failure = || {
        let other = others.next().expect("one of two");
        node.receive(other, heartbeat(other, Progress::default(), &[primary]))
    };
    assert!(report_failure().events().is_empty(), "one is not enough");
    report_failure()
}

#[test]
fn a_replica_campaigns_once_a_majority_suspects_its_primary_and_leads_on_a_majority() {
    let mut node = node(4, &[]);
    assert_eq!(leader_of(&node), Some((1, 1)));
    node.request(0, Request::Reached(wrote(1, 10)));
    assert!(
        node.step(Input::Timer(Timer::Silence(NodeId(1)))).events().is_empty(),
        "a replica has no vote"
    );
    let outputs = fails(&mut node, 1);
    assert_eq!(outputs.events(), [Event::Leaderless]);
    let wait = outputs.set(Timer::Stand).expect("its turn comes");
    assert!((Duration::from_millis(500)..=Duration::from_secs(1)).contains(&wait), "{wait:?}");
    let outputs = node.step(Input::Timer(Timer::Stand));
    let asks = request(10, leadership(1, 1), Cause::Failed);
    assert_eq!(outputs.sent(), [1, 2, 3].map(|primary| (primary, asks.clone())), "its own epoch");
    assert!(node.receive(2, ack(10)).events().is_empty());
    assert!(node.receive(2, ack(10)).events().is_empty(), "the same vote again");
    assert!(node.receive(3, ack(9)).events().is_empty(), "for another epoch");
    let outputs = node.receive(3, ack(10));
    assert_eq!(outputs.events(), [Event::Led(leadership(4, 10))]);
    assert_eq!(outputs.persisted().len(), 1, "persisted before it is announced");
    assert_eq!(outputs.sent().len(), 5, "all nodes are notified at once");
}

#[test]
fn a_primary_that_responds_again_is_followed_again() {
    let mut node = node(4, &[]);
    fails(&mut node, 1);
    let outputs = node.receive(2, heartbeat(2, Progress::default(), &[]));
    assert_eq!(outputs.events(), [Event::Led(leadership(1, 1))]);
}

#[test]
fn the_replica_with_more_data_campaigns_first() {
    let shards = [vec![1, 4, 5, 6], vec![2], vec![3]];
    let shards = shards.map(|shard| shard.into_iter().map(NodeId).collect());
    let mut node = recover(Config::new(NodeId(4), shards), []);
    node.step(Input::Start);
    node.request(0, Request::Reached(wrote(1, 10)));
    node.receive(1, heartbeat(1, wrote(1, 30), &[]));
    node.receive(5, heartbeat(1, wrote(1, 11), &[]));
    node.receive(6, heartbeat(1, wrote(0, 99), &[]));
    node.step(Input::Timer(Timer::Silence(NodeId(1))));
    let wait = fails(&mut node, 1).set(Timer::Stand).expect("its turn comes");
    assert!(wait >= Duration::from_millis(1500), "after n5, but not after who is dead: {wait:?}");
    node.receive(6, heartbeat(1, wrote(1, 12), &[]));
    let outputs = node.step(Input::Timer(Timer::Stand));
    assert_eq!(outputs.set(Timer::Stand), Some(Duration::from_secs(1)), "n6 has caught up");
    assert!(!node.step(Input::Timer(Timer::Stand)).sent().is_empty());
}

#[test]
fn a_replica_with_stale_data_does_not_campaign() {
    fn stands<R: Rules>(rules: R) -> bool {
        let mut node = recover(config(4, rules), []);
        node.step(Input::Start);
        let outputs = node.request(0, Request::Reached(wrote(1, 10)));
        assert_eq!(outputs.set(Timer::Age), Some(Duration::from_secs(30)));
        node.step(Input::Timer(Timer::Age));
        fails(&mut node, 1);
        let outputs = node.step(Input::Timer(Timer::Stand));
        assert!(outputs.set(Timer::Stand).is_some(), "perhaps later");
        !outputs.sent().is_empty()
    }
    assert!(!stands(Sound));
    let rules = synod_election::failover::RULES;
    assert!(stands(Without::named(rules, &["stale_data_waits"]).expect("its name")));
}

#[test]
fn a_primary_votes_once_per_epoch_and_remembers_it() {
    let mut first = node(2, &[]);
    let asks = |epoch, shard| request(epoch, leadership(shard, shard), Cause::Force);
    let outputs = first.receive(4, asks(10, 1));
    assert_eq!(outputs.sent(), [(4, ack(10))]);
    let records: Vec<Memory> = outputs.persisted().into_iter().cloned().collect();
    assert_eq!(records.len(), 1, "persisted before it is sent");
    for mut node in [first, node(2, &records)] {
        assert!(node.receive(6, asks(12, 3)).sent().is_empty(), "of the same block of six");
        assert_eq!(node.receive(6, asks(18, 3)).sent(), [(6, ack(18))]);
    }
}

#[test]
fn a_primary_votes_only_after_a_failure_and_for_one_replica_per_shard() {
    let shards = [vec![1, 4, 5], vec![2], vec![3]];
    let shards = shards.map(|shard| shard.into_iter().map(NodeId).collect());
    let mut node = recover::<Failover>(Config::new(NodeId(2), shards), []);
    node.step(Input::Start);
    let asks = |epoch| request(epoch, leadership(1, 1), Cause::Failed);
    assert!(node.receive(4, asks(9)).sent().is_empty(), "n1 is alive");
    node.step(Input::Timer(Timer::Silence(NodeId(1))));
    node.receive(3, heartbeat(3, Progress::default(), &[1]));
    assert_eq!(node.receive(4, asks(9)).sent(), [(4, ack(9))]);
    assert!(node.receive(5, asks(15)).sent().is_empty(), "n4 may have won");
    assert_eq!(node.receive(4, asks(19)).sent(), [(4, ack(19))], "again, if it has not");
    node.step(Input::Timer(Timer::Truce(0)));
    assert_eq!(node.receive(5, asks(25)).sent(), [(5, ack(25))]);
}

#[test]
fn replicas_have_no_vote() {
    let asks = request(10, leadership(1, 1), Cause::Force);
    assert!(node(5, &[]).receive(4, asks).sent().is_empty());
}

#[test]
fn a_candidate_with_a_stale_primary_gets_an_update_and_no_vote() {
    let mut node = node(2, &[]);
    let news = Message::Update(leadership(4, 10));
    assert!(node.receive(4, news.clone()).events().is_empty(), "it is another shard's");
    let outputs = node.receive(1, heartbeat(1, Progress::default(), &[]));
    assert_eq!(outputs.sent(), [(1, news.clone())]);
    let outputs = node.receive(1, request(13, leadership(1, 1), Cause::Force));
    assert_eq!(outputs.sent(), [(1, news)]);
}

#[test]
fn a_primary_leads_while_it_reaches_a_majority_and_returns_unless_replaced() {
    let mut node = node(1, &[]);
    assert_eq!(leader_of(&node), None, "it may have been replaced while it was down");
    let outputs = node.receive(2, heartbeat(2, Progress::default(), &[]));
    assert_eq!(outputs.set(Timer::Return), Some(Duration::from_millis(400)));
    assert_eq!(node.step(Input::Timer(Timer::Return)).events(), [Event::Led(leadership(1, 1))]);
    let outputs = node.step(Input::Timer(Timer::Silence(NodeId(2))));
    assert_eq!(outputs.events(), [Event::Leaderless]);
    node.receive(3, heartbeat(3, Progress::default(), &[]));
    assert_eq!(
        node.receive(3, Message::Update(leadership(4, 10))).events(),
        [Event::Led(leadership(4, 10))]
    );
    assert_eq!(node.engine.view().role, Role::Following);
}
