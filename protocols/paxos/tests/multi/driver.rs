//! A harness for one Multi-Paxos node, and constructors for the messages that tests send to it.
//!
//! Read on: [`synod_stage::Node`], [`crate::multi::cluster`].

use bytes::Bytes;
use synod_consensus::{Batch, Index, Payload};
use synod_engine::{NodeId, Sound};
use synod_paxos::Ballot;
use synod_paxos::multi::{Message, MultiPaxos};
pub(crate) use synod_stage::Disk;
pub(crate) use synod_stage::words::{add, founders, snapshot};

/// A node of Multi-Paxos and its driver.
pub(crate) type Node<R = Sound> = synod_stage::Node<MultiPaxos<R>>;

pub(crate) fn ballot(round: u64, proposer: u64) -> Ballot {
    Ballot { round, proposer: NodeId(proposer) }
}

/// Values from instance `first` on, accepted in this ballot.
pub(crate) fn values(first: u64, ballot: Ballot, values: &[&'static str]) -> Batch {
    let payloads: Vec<_> =
        values.iter().map(|value| Payload::Command(Bytes::from_static(value.as_bytes()))).collect();
    Batch::new(Index(first), ballot.epoch(), payloads)
}

/// A heartbeat of this ballot's leader, with its chosen index.
pub(crate) fn heartbeat(ballot: Ballot, chosen: u64) -> Message {
    let (prefix, last, round) = (Index::ZERO, None, None);
    Message::Heartbeat { ballot, chosen: Index(chosen), prefix, last, round }
}
