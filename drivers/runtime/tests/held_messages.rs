//! Tests of messages that are held until earlier records are durable.

use std::time::Duration;

use synod_consensus::{Epoch, Event, Task};
use synod_engine::{Engine as _, Input, Instant, LinkState, NodeId, Position, Random, TaskId};
use synod_raft::{Config, Message, Raft, Record};
use synod_runtime::host::{Host, Outlets};

const ME: NodeId = NodeId(1);
const AWAY: NodeId = NodeId(2);
const NEAR: NodeId = NodeId(3);

/// Keeps what was sent.
#[derive(Default)]
struct Wire(Vec<(NodeId, Message)>);

impl Outlets<Raft> for Wire {
    fn persist(&mut self, _: Position, _: Record) {}

    fn send(&mut self, to: NodeId, message: Message) {
        self.0.push((to, message));
    }

    fn start(&mut self, _: TaskId, _: Task) {}

    fn emit(&mut self, _: Event) {}
}

impl Wire {
    fn votes(&self, node: NodeId) -> usize {
        let asked = |(to, message): &&(NodeId, Message)| {
            *to == node && matches!(message, Message::Vote { .. })
        };
        self.0.iter().filter(asked).count()
    }
}

/// The simulator and the explorer lose it, so no engine was ever tested with anything else.
#[test]
fn messages_sent_without_a_link_are_not_delivered_in_the_next_session() {
    let mut host = Host::new(
        ME,
        vec![AWAY, NEAR],
        Raft::new(Config::new(ME, [ME, AWAY, NEAR])),
        Random::new(1),
    );
    let mut wire = Wire::default();
    let start = Instant::START;
    host.step(start, Input::Start);
    host.link(start, NEAR, LinkState::Opened, &mut wire);
    host.flush(start, &mut wire);

    let later = start + Duration::from_secs(10);
    host.fire(later, &mut wire);
    host.flush(later, &mut wire);
    let granted = Message::PreVoteReply { term: Epoch(1), granted: true, better: None };
    host.step(later, Input::Message { from: NEAR, message: granted });
    host.flush(later, &mut wire);
    assert_eq!((wire.votes(AWAY), wire.votes(NEAR)), (0, 0), "the term is not durable yet");

    host.link(later, AWAY, LinkState::Opened, &mut wire);
    host.flush(later, &mut wire);
    host.durable(later, host.persisted(), &mut wire);
    assert_eq!((wire.votes(AWAY), wire.votes(NEAR)), (0, 1));
}
