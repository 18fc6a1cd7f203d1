//! Step-by-step tests of node 2 of four. Epochs come in blocks of four, and node 2 owns the second
//! of each.

use std::time::Duration;

use synod_consensus::Epoch;
use synod_election::maximum::{Claim, Config, Direction, Maximum, Message, Timer};
use synod_election::{Begun, Event, Leadership, Request};
use synod_engine::{Input, NodeId};
use synod_stage::{Outputs, Stepper};

use crate::elections::harness::recover;

const NEW: Duration = Duration::ZERO;

fn config(direction: Direction) -> Config {
    Config { direction, ..Config::new(NodeId(2), [1, 2, 3, 4].map(NodeId)) }
}

fn node(direction: Direction, records: &[Begun]) -> Stepper<Maximum> {
    let mut node = recover(config(direction), records.iter().copied());
    node.step(Input::Start);
    node
}

fn claim(node: u64, beat: u64, epoch: Option<u64>) -> Claim {
    Claim { node: NodeId(node), beat, epoch: epoch.map(Epoch) }
}

fn gossip(known: u64, claim: Claim, age: Duration) -> Message {
    Message { known: Epoch(known), claim: Some((claim, age)), asks: false }
}

fn led(leader: u64, epoch: u64) -> Event {
    Event::Led(Leadership { epoch: Epoch(epoch), leader: NodeId(leader) })
}

fn sent_message(outputs: &Outputs<Maximum>) -> Message {
    let [(_, message)] = outputs.sent()[..] else { panic!("one call a round") };
    message
}

#[test]
fn each_round_pushes_to_or_pulls_from_one_peer() {
    let first_message =
        |direction| sent_message(&node(direction, &[]).step(Input::Timer(Timer::Round)));
    let own = claim(2, 1, None);
    assert_eq!(first_message(Direction::Push), gossip(0, own, NEW));
    assert_eq!(first_message(Direction::PushPull), Message { asks: true, ..gossip(0, own, NEW) });
    let asks = Message { known: Epoch(0), claim: None, asks: true };
    assert_eq!(first_message(Direction::Pull), asks);
    let mut node = node(Direction::Pull, &[]);
    node.receive(3, gossip(0, claim(4, 7, None), NEW));
    assert_eq!(node.receive(1, asks).sent(), [(1, gossip(0, claim(4, 7, None), NEW))]);
}

#[test]
fn a_node_that_knows_no_higher_one_leads() {
    let mut node = node(Direction::Push, &[]);
    node.receive(1, gossip(0, claim(1, 50, None), NEW));
    let outputs = node.step(Input::Timer(Timer::Patience));
    assert_eq!((outputs.events(), outputs.persisted().len()), (vec![led(2, 2)], 1));
    assert_eq!(
        sent_message(&node.step(Input::Timer(Timer::Round))),
        gossip(2, claim(2, 2, Some(2)), NEW)
    );
}

#[test]
fn a_higher_one_is_waited_for_and_followed_once_it_leads() {
    let mut node = node(Direction::Push, &[]);
    node.step(Input::Timer(Timer::Patience));
    assert!(node.receive(1, gossip(2, claim(3, 5, None), NEW)).events().is_empty(), "not yet");
    assert_eq!(node.receive(1, gossip(7, claim(3, 6, Some(7)), NEW)).events(), [led(3, 7)]);
    assert!(node.receive(1, gossip(7, claim(3, 6, Some(7)), NEW)).set(Timer::Patience).is_none());
    assert!(node.receive(1, gossip(7, claim(3, 7, Some(7)), NEW)).set(Timer::Patience).is_some());
}

#[test]
fn a_claim_ages_on_every_node() {
    let mut node = node(Direction::Push, &[]);
    let silence = Duration::from_millis(config(Direction::Push).silence_ms);
    let old = Duration::from_secs(1);
    let outputs = node.receive(1, gossip(4, claim(4, 5, Some(4)), old));
    assert_eq!(outputs.set(Timer::Patience), Some(silence - old));
    assert_eq!(
        sent_message(&node.step(Input::Timer(Timer::Round))),
        gossip(4, claim(4, 5, Some(4)), old)
    );
    assert_eq!(node.step(Input::Timer(Timer::Patience)).events(), [Event::Leaderless]);
    assert!(node.receive(3, gossip(4, claim(4, 5, Some(4)), silence)).events().is_empty());
}

#[test]
fn a_late_announcement_does_not_win_even_after_a_restart() {
    let mut first = node(Direction::Push, &[]);
    let outputs = first.receive(1, gossip(12, claim(4, 5, Some(12)), NEW));
    let records: Vec<Begun> = outputs.persisted().into_iter().copied().collect();
    let mut again = node(Direction::Push, &records);
    assert!(again.receive(1, gossip(7, claim(3, 9, Some(7)), NEW)).events().is_empty());
    assert_eq!(
        sent_message(&again.step(Input::Timer(Timer::Round))).known,
        Epoch(12),
        "so that n3 learns of it"
    );
}

#[test]
fn a_leader_that_sees_a_later_epoch_begins_another() {
    let mut node = node(Direction::Push, &[]);
    node.step(Input::Timer(Timer::Patience));
    assert_eq!(node.receive(1, gossip(5, claim(1, 9, Some(5)), NEW)).events(), [led(2, 10)]);
}

#[test]
fn the_user_may_ask_for_an_election() {
    let mut node = node(Direction::Push, &[]);
    node.receive(1, gossip(4, claim(4, 5, Some(4)), NEW));
    assert_eq!(node.request(0, Request::Elect).events(), [Event::Leaderless]);
    assert_eq!(
        node.receive(1, gossip(4, claim(4, 5, Some(4)), NEW)).events(),
        [led(4, 4)],
        "the leader is alive"
    );
}
