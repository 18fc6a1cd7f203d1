//! Step-by-step tests of node 2 in the ring n1, n2, n3, n4.

use std::time::Duration;

use synod_consensus::Epoch;
use synod_election::ring::{Config, Message, Ring, Timer, Token};
use synod_election::{Event, Leadership, Request};
use synod_engine::{Engine, Input, LinkState, NodeId};
use synod_stage::Stepper;

use crate::elections::harness::{leader_of, recover};

fn node(id: u64) -> Stepper<Ring> {
    let mut node = recover(Config::new(NodeId(id), [1, 2, 3, 4].map(NodeId)), []);
    node.step(Input::Start);
    node
}

fn candidate(round: u64, node: u64) -> Token {
    Token::Candidate { round: Epoch(round), node: NodeId(node) }
}

fn leadership(leader: u64, epoch: u64) -> Leadership {
    Leadership { epoch: Epoch(epoch), leader: NodeId(leader) }
}

fn heartbeat(epoch: u64) -> Message {
    Message::Heartbeat { epoch: Epoch(epoch) }
}

#[test]
fn a_starting_node_waits_for_a_leader_before_it_begins_a_round() {
    let mut node = node(2);
    assert_eq!(leader_of(&node), None);
    let outputs = node.step(Input::Timer(Timer::Patience));
    assert_eq!(outputs.sent(), [(3, Message::Pass(candidate(1, 2)))]);
}

#[test]
fn a_higher_candidate_is_passed_on_and_a_lower_one_stopped() {
    let mut node = node(2);
    let taken = |token| (1, Message::Taken(token));
    let passed = |token| (3, Message::Pass(token));
    let outputs = node.receive(1, Message::Pass(candidate(1, 4)));
    assert_eq!(outputs.sent(), [taken(candidate(1, 4)), passed(candidate(1, 4))]);
    let outputs = node.receive(1, Message::Pass(candidate(1, 1)));
    assert_eq!(outputs.sent(), [taken(candidate(1, 1))]);
    let outputs = node.receive(1, Message::Pass(candidate(2, 1)));
    assert_eq!(outputs.sent(), [taken(candidate(2, 1)), passed(candidate(2, 2))], "another round");
}

#[test]
fn a_node_whose_token_returns_leads_and_announces_it() {
    let mut node = node(4);
    node.request(0, Request::Elect);
    let outputs = node.receive(3, Message::Pass(candidate(1, 4)));
    assert_eq!(
        outputs.events(),
        [Event::Led(leadership(4, 8))],
        "its own of the block after the round's"
    );
    assert_eq!(outputs.persisted().len(), 1);
    assert_eq!(outputs.sent()[1..], [(1, Message::Pass(Token::Leader(leadership(4, 8))))]);
    let outputs = node.receive(3, Message::Pass(Token::Leader(leadership(4, 8))));
    assert_eq!(outputs.sent().len(), 1, "taken, and it has gone round");
}

#[test]
fn a_token_that_returns_after_a_higher_one_passed_elects_no_leader() {
    let mut node = node(2);
    node.request(0, Request::Elect);
    node.receive(1, Message::Pass(candidate(1, 4)));
    assert!(node.receive(1, Message::Pass(candidate(1, 2))).events().is_empty());
}

#[test]
fn an_unresponsive_successor_is_skipped_until_it_responds() {
    let mut node = node(2);
    node.request(0, Request::Elect);
    let offered = |to| vec![(to, Message::Pass(candidate(1, 2)))];
    for to in [3, 3, 4] {
        let outputs = node.step(Input::Timer(Timer::Taking));
        assert_eq!(outputs.sent(), offered(to));
        assert_eq!(outputs.set(Timer::Taking), Some(Duration::from_millis(200)));
    }
    node.receive(4, Message::Taken(candidate(1, 2)));
    assert_eq!(node.engine.view().successor, Some(NodeId(4)));
    node.receive(3, heartbeat(0));
    assert_eq!(node.engine.view().successor, Some(NodeId(3)));
}

#[test]
fn a_successor_whose_link_closes_is_skipped_at_once() {
    let mut node = node(2);
    node.request(0, Request::Elect);
    let outputs = node.step(Input::Link { peer: NodeId(3), state: LinkState::Closed });
    assert_eq!(outputs.sent(), [(4, Message::Pass(candidate(1, 2)))]);
}

#[test]
fn the_only_remaining_node_leads_itself() {
    let mut node = node(2);
    node.request(0, Request::Elect);
    for peer in [3, 4, 1] {
        node.step(Input::Link { peer: NodeId(peer), state: LinkState::Closed });
    }
    assert_eq!(leader_of(&node), Some((2, 6)));
}

#[test]
fn stale_tokens_are_ignored() {
    let mut node = node(2);
    node.receive(4, heartbeat(8));
    assert_eq!(leader_of(&node), Some((4, 8)));
    for late in [Token::Leader(leadership(3, 7)), candidate(8, 3)] {
        let outputs = node.receive(1, Message::Pass(late));
        assert_eq!(outputs.sent(), [(1, Message::Taken(late))]);
    }
    assert!(node.receive(3, heartbeat(7)).events().is_empty());
    assert_eq!(leader_of(&node), Some((4, 8)));
}
