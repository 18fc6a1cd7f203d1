//! Step-by-step tests of node 2 of four. Epochs come in blocks of four, and node 2 owns the second
//! of each.

use std::time::Duration;

use synod_consensus::Epoch;
use synod_election::bully::{Bully, Config, Message, Timer};
use synod_election::{Begun, Event, Leadership, Request};
use synod_engine::{Input, NodeId};
use synod_stage::{Outputs, Stepper};

use crate::elections::harness::{leader_of, recover};

fn node(id: u64, records: &[Begun]) -> Stepper<Bully> {
    let config = Config::new(NodeId(id), [1, 2, 3, 4].map(NodeId));
    recover(config, records.iter().copied())
}

fn waits(outputs: &Outputs<Bully>) -> Option<Duration> {
    outputs.set(Timer::Patience)
}

fn election(known: u64) -> Message {
    Message::Election { known: Epoch(known) }
}

fn ok(known: u64) -> Message {
    Message::Ok { known: Epoch(known) }
}

fn coordinator(epoch: u64) -> Message {
    Message::Coordinator { epoch: Epoch(epoch) }
}

fn heartbeat(epoch: u64) -> Message {
    Message::Heartbeat { epoch: Epoch(epoch) }
}

fn led(leader: u64, epoch: u64) -> Event {
    Event::Led(Leadership { epoch: Epoch(epoch), leader: NodeId(leader) })
}

#[test]
fn a_starting_node_asks_the_higher_ones_and_leads_if_none_answers() {
    let mut node = node(2, &[]);
    let outputs = node.step(Input::Start);
    assert_eq!(outputs.sent(), [(3, election(0)), (4, election(0))]);
    assert_eq!(waits(&outputs), Some(Duration::from_millis(400)), "a question and an answer");
    let outputs = node.step(Input::Timer(Timer::Patience));
    assert_eq!(outputs.sent(), [(1, coordinator(2))]);
    assert_eq!(outputs.persisted().len(), 1, "persisted before it is announced");
    assert_eq!(outputs.events(), [led(2, 2)]);
    let outputs = node.step(Input::Timer(Timer::Patience));
    assert_eq!(outputs.sent(), [1, 3, 4].map(|other| (other, heartbeat(2))));
}

#[test]
fn the_highest_node_sends_no_election_message() {
    let mut node = node(4, &[]);
    assert_eq!(node.step(Input::Start).sent(), [1, 2, 3].map(|other| (other, coordinator(4))));
}

#[test]
fn an_answered_node_yields_and_retries_without_an_announcement() {
    let mut node = node(2, &[]);
    node.step(Input::Start);
    let outputs = node.receive(3, ok(0));
    assert_eq!(waits(&outputs), Some(Duration::from_millis(800)));
    assert_eq!(waits(&node.receive(4, ok(0))), None, "it yields already");
    let outputs = node.step(Input::Timer(Timer::Patience));
    assert_eq!(outputs.sent(), [(3, election(0)), (4, election(0))]);
    let outputs = node.receive(4, coordinator(4));
    assert_eq!(outputs.events(), [led(4, 4)]);
    assert_eq!(waits(&outputs), Some(Duration::from_secs(1)));
}

#[test]
fn an_asked_node_answers_and_takes_over() {
    let mut node = node(2, &[]);
    node.step(Input::Start);
    node.receive(4, coordinator(4));
    let outputs = node.receive(1, election(4));
    assert_eq!(outputs.sent(), [(1, ok(4)), (3, election(4)), (4, election(4))]);
    assert_eq!(outputs.events(), [Event::Leaderless]);
    assert_eq!(node.receive(1, election(4)).sent(), [(1, ok(4))], "it asks already");
}

#[test]
fn an_asked_leader_announces_itself() {
    let mut node = node(4, &[]);
    node.step(Input::Start);
    assert_eq!(node.receive(1, election(3)).sent(), [(1, ok(4)), (1, coordinator(4))]);
    let outputs = node.receive(1, election(7));
    let announced = [1, 2, 3].map(|other| (other, coordinator(12)));
    assert_eq!(outputs.sent(), [&[(1, ok(7))], &announced[..]].concat(), "its epoch was past");
}

#[test]
fn a_heartbeat_replaces_a_lost_announcement() {
    let mut node = node(2, &[]);
    node.step(Input::Start);
    assert_eq!(node.receive(4, heartbeat(4)).events(), [led(4, 4)]);
    let outputs = node.receive(4, heartbeat(4));
    assert!(outputs.events().is_empty() && outputs.persisted().is_empty());
    assert_eq!(waits(&outputs), Some(Duration::from_secs(1)), "the leader is alive");
}

#[test]
fn a_late_announcement_does_not_win_even_after_a_restart() {
    let mut first = node(2, &[]);
    first.step(Input::Start);
    let outputs = first.receive(4, coordinator(12));
    let records: Vec<Begun> = outputs.persisted().into_iter().copied().collect();
    for mut node in [first, node(2, &records)] {
        let outputs = node.receive(3, coordinator(7));
        assert_eq!(outputs.sent(), [(3, election(12))], "so that it announces itself again");
        assert!(outputs.events().is_empty());
    }
}

#[test]
fn a_lower_leader_is_deposed_and_a_stale_one_is_notified() {
    let mut node = node(4, &[]);
    let outputs = node.receive(2, heartbeat(10));
    assert!(outputs.sent().is_empty(), "it has not started yet, and will");
    node.step(Input::Start);
    assert_eq!(leader_of(&node), Some((4, 16)));
    assert_eq!(node.receive(2, heartbeat(10)).sent(), [(2, coordinator(16))]);
    let outputs = node.receive(3, heartbeat(19));
    assert_eq!(outputs.events(), [Event::Leaderless, led(4, 24)]);
}

#[test]
fn the_user_may_ask_for_an_election() {
    let mut node = node(2, &[]);
    node.step(Input::Start);
    node.receive(4, coordinator(4));
    let outputs = node.request(0, Request::Elect);
    assert_eq!(outputs.sent(), [(3, election(4)), (4, election(4))]);
    assert_eq!(outputs.events(), [Event::Leaderless]);
}
