//! Tests that nodes with different futures have different fingerprints, because the explorer visits
//! equal states only once.

use synod_consensus::Epoch;
use synod_election::{Elects, bully, maximum, ring};
use synod_engine::{Input, NodeId};
use synod_stage::Stepper;

use crate::elections::failover::behaviour as shards;
use crate::elections::harness::recover;

/// Asserts that two nodes start with equal fingerprints, and differ once one receives `message`.
fn distinguishes<E: Elects>(start: impl Fn() -> Stepper<E>, message: E::Message) {
    let (one, mut other) = (start(), start());
    assert_eq!(one.fingerprint(), other.fingerprint());
    other.receive(3, message);
    assert_ne!(one.fingerprint(), other.fingerprint());
}

#[test]
fn nodes_that_know_different_leaders_have_different_fingerprints() {
    let (epoch, known, nodes) = (Epoch(6), Epoch(6), || [1, 2, 3].map(NodeId));
    fn start<E: Elects>(config: E::Config) -> Stepper<E> {
        let mut node = recover(config, []);
        node.step(Input::Start);
        node
    }
    distinguishes(
        || start::<bully::Bully>(bully::Config::new(NodeId(1), nodes())),
        bully::Message::Heartbeat { epoch },
    );
    distinguishes(
        || start::<ring::Ring>(ring::Config::new(NodeId(1), nodes())),
        ring::Message::Heartbeat { epoch },
    );
    distinguishes(
        || start::<maximum::Maximum>(maximum::Config::new(NodeId(1), nodes())),
        maximum::Message { known, claim: None, asks: false },
    );
    let deposed = synod_election::failover::Message::Update(shards::leadership(6, 12));
    distinguishes(|| shards::node(1, &[]), deposed);
}
