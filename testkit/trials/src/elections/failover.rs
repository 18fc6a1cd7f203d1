//! The messages of Redis Cluster's election of replicas.

use std::time::Duration;

use synod_election::Elects;
use synod_election::failover::{Config, Failover, Message, Shard};
use synod_engine::{NodeId, Without};
use synod_sim::{Mix, Plan, Sim, Transport};

use super::ledger::Ledger;

/// Counts the vote requests and votes that replace a crashed primary, with `shards` shards of two
/// nodes.
///
/// # Panics
/// If the replica does not become primary, or votes were requested before the crash.
pub fn messages(shards: u64) -> [u64; 2] {
    let plan = Plan { mix: Mix::CALM, transport: Transport::Datagrams, ..Plan::default() };
    let nodes = (1..=shards)
        .map(|id| Shard { nodes: vec![NodeId(id), NodeId(shards + id)], has_slots: true });
    let config =
        Config { data_age_ms: None, ..Config::with_rules(NodeId(1), nodes, Without::default()) };
    let engines = config.candidates.iter().map(|node| (node, Config { node, ..config.clone() }));
    let ledger = Ledger::new(|message| match message {
        Message::AuthRequest { .. } => "request",
        Message::AuthAck { .. } => "ack",
        _ => "other",
    });
    let mut sim = Sim::<Failover<Without>, (), _, ()>::new(plan, engines, (), ledger, ());
    sim.run_for(Duration::from_secs(2));
    assert_eq!(["request", "ack"].map(|kind| sim.invariants().sent(kind)), [0, 0]);
    sim.crash(NodeId(1));
    sim.run_for(Duration::from_secs(5));
    let leads =
        |node| sim.engine(node).and_then(Elects::leadership).map(|leadership| leadership.leader);
    assert_eq!(leads(NodeId(shards + 1)), Some(NodeId(shards + 1)));
    ["request", "ack"].map(|kind| sim.invariants().sent(kind))
}
