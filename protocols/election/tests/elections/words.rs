//! Tests the text that logs, traces and narratives show for elections.

use std::time::Duration;

use synod_consensus::Epoch;
use synod_election::{Begun, Candidates, Event, Leadership, bully, failover, maximum, ring};
use synod_engine::{NodeId, Record as _};

use crate::elections::failover::behaviour as shards;

#[test]
fn events_and_records_are_displayed_in_words() {
    let leadership = Leadership { epoch: Epoch(7), leader: NodeId(4) };
    assert_eq!(leadership.to_string(), "n4 in epoch 7");
    assert_eq!(Event::Led(leadership).to_string(), "led by n4 in epoch 7");
    assert_eq!(Event::Leaderless.to_string(), "leaderless");
    assert_eq!(Candidates::new([4, 2].map(NodeId)).to_string(), "{n2, n4}");
    assert_eq!(Begun(leadership).to_string(), "Begun n4 in epoch 7");
    assert_eq!(Begun(leadership).checkpoint(), Some(0), "the last one is enough");
}

#[test]
fn messages_are_displayed_with_the_terms_of_their_papers() {
    let (epoch, known) = (Epoch(7), Epoch(3));
    let leadership = Leadership { epoch, leader: NodeId(4) };
    let bully = [
        (bully::Message::Election { known }, "ELECTION (after epoch 3)"),
        (bully::Message::Ok { known }, "OK (after epoch 3)"),
        (bully::Message::Coordinator { epoch }, "COORDINATOR in epoch 7"),
        (bully::Message::Heartbeat { epoch }, "heartbeat of epoch 7"),
    ];
    let leader = ring::Token::Leader(leadership);
    let ring = [
        (ring::Message::Pass(leader), "pass on leader n4 in epoch 7"),
        (ring::Message::Taken(leader), "taken: leader n4 in epoch 7"),
        (ring::Message::Heartbeat { epoch }, "heartbeat of epoch 7"),
    ];
    let claim = maximum::Claim { node: NodeId(4), beat: 9, epoch: Some(epoch) };
    bully.iter().for_each(|(message, words)| assert_eq!(message.to_string(), *words));
    ring.iter().for_each(|(message, words)| assert_eq!(message.to_string(), *words));
    let claim = Some((claim, Duration::from_millis(20)));
    let gossip = maximum::Message { known, claim, asks: true };
    let words = "gossip (after epoch 3): n4 at beat 9 leads in epoch 7, 20ms ago; and you?";
    assert_eq!(gossip.to_string(), words);
}

#[test]
fn failover_messages_are_displayed_with_the_terms_of_redis() {
    use failover::{Cause, Event, Message, Progress};
    let (epoch, known) = (Epoch(7), Epoch(3));
    let leadership = Leadership { epoch: Epoch(1), leader: NodeId(1) };
    let progress = Progress { epoch: Epoch(1), offset: 10 };
    let heartbeat = |misses| Message::Heartbeat { known, leadership, progress, misses };
    let asks = |cause| Message::AuthRequest { epoch, leadership, cause };
    let messages = [
        (
            heartbeat(vec![]),
            "heartbeat (after epoch 3): led by n1 in epoch 1, has write 10 of epoch 1",
        ),
        (
            heartbeat(vec![NodeId(2)]),
            "heartbeat (after epoch 3): led by n1 in epoch 1, has write 10 of epoch 1, misses [n2]",
        ),
        (Message::Update(leadership), "UPDATE: led by n1 in epoch 1"),
        (asks(Cause::Failed), "AUTH_REQUEST for epoch 7: n1 in epoch 1 has failed"),
        (asks(Cause::HandOver), "AUTH_REQUEST for epoch 7: n1 in epoch 1 hands over"),
        (asks(Cause::Force), "AUTH_REQUEST for epoch 7: n1 in epoch 1 is deposed"),
        (Message::AuthAck { epoch }, "AUTH_ACK for epoch 7"),
        (Message::HandOver, "hand over"),
        (Message::Stopped { epoch, progress }, "stopped to lead in epoch 7 at write 10 of epoch 1"),
    ];
    messages.iter().for_each(|(message, words)| assert_eq!(message.to_string(), *words));
    assert_eq!(Event::Led(leadership).to_string(), "led by n1 in epoch 1");
    assert_eq!(Event::Stop.to_string(), "stop");
    assert_eq!(Event::Leaderless.to_string(), "leaderless");
    let mut node = shards::node(2, &[]);
    let outputs = node.receive(4, Message::Update(shards::leadership(4, 10)));
    let memory = outputs.persisted()[0];
    let words = "Memory voted in epoch 0, n4 in epoch 10, n2 in epoch 2, n3 in epoch 3";
    assert_eq!((memory.to_string().as_str(), memory.checkpoint()), (words, Some(0)));
}
