//! Helpers for nodes that are stepped by hand, and constructors for their messages.

use std::collections::BTreeMap;
use std::time::Duration;

use synod_engine::NodeId;
use synod_paxos::Ballot;
use synod_paxos::basic::{Config, Event, Message, Paxos, Proposal, Record, Request, Value};
use synod_stage::{Stepper, TimedCluster};

pub(crate) type Harness = Stepper<Paxos>;
pub(crate) type Net = TimedCluster<Paxos>;

/// A node with these durable records, which has not started.
pub(crate) fn recover(config: Config, records: impl IntoIterator<Item = Record>) -> Harness {
    config.check().expect("a test's configuration fits");
    Stepper::recover(config, records)
}

/// Starts `count` nodes that are 1 ms apart, each with the record that `record` returns.
pub(crate) fn start(
    count: u64,
    config: &Config,
    seed: u64,
    record: fn(u64) -> Option<Record>,
) -> Net {
    let node = |id| {
        let config = Config { node: NodeId(id), ..config.clone() };
        Stepper::recover(config, record(id)).with_seed(seed << 8 | id)
    };
    let mut net = Net::of((1..=count).map(node), Duration::from_millis(1));
    (1..=count).for_each(|id| net.start(id));
    net
}

/// Removes and returns the values that were reported as chosen, by node.
pub(crate) fn outcomes(net: &mut Net) -> BTreeMap<u64, Value> {
    let mut outcomes = BTreeMap::new();
    for id in net.ids() {
        for event in net.events(id) {
            if let Event::Chosen { value, .. } = event {
                outcomes.insert(id, value);
            }
        }
    }
    outcomes
}

pub(crate) fn propose(value: &'static str) -> Request {
    Request::Propose(value.into())
}

pub(crate) fn ballot(round: u64, proposer: u64) -> Ballot {
    Ballot { round, proposer: NodeId(proposer) }
}

pub(crate) fn proposal(value: &'static str, round: u64, proposer: u64) -> Proposal {
    Proposal { ballot: ballot(round, proposer), value: Value::from(value) }
}

pub(crate) fn prepare(round: u64, proposer: u64) -> Message {
    Message::Prepare { ballot: ballot(round, proposer) }
}

pub(crate) fn promise(round: u64, proposer: u64, accepted: Option<Proposal>) -> Message {
    Message::Promise { ballot: ballot(round, proposer), accepted }
}

pub(crate) fn accept(value: &'static str, round: u64, proposer: u64) -> Message {
    Message::Accept { proposal: proposal(value, round, proposer) }
}

pub(crate) fn accepted(value: &'static str, round: u64, proposer: u64) -> Message {
    Message::Accepted { proposal: proposal(value, round, proposer) }
}
