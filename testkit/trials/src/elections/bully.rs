//! The bully algorithm's messages.

use std::time::Duration;

use synod_election::bully::{Bully, Config, Message};
use synod_election::{Elects, Request};
use synod_engine::{NodeId, Token, Without};
use synod_sim::{Mix, Plan, Sim, Transport};

use super::ledger::Ledger;

/// Counts the ELECTION, OK and COORDINATOR messages among `n` nodes after the highest crashes and
/// node `first` detects it.
///
/// # Panics
/// If the next highest node does not become leader.
pub fn messages(n: u64, first: u64) -> [u64; 3] {
    let plan = Plan { mix: Mix::CALM, transport: Transport::Datagrams, ..Plan::default() };
    // Only `first` detects the crash, because the timeout is long.
    let config = Config {
        silence_ms: 60_000,
        ..Config::with_rules(NodeId(1), (1..=n).map(NodeId), Without::default())
    };
    let engines = (1..=n).map(|id| (NodeId(id), Config { node: NodeId(id), ..config.clone() }));
    let ledger = Ledger::new(|message| match message {
        Message::Election { .. } => "ELECTION",
        Message::Ok { .. } => "OK",
        Message::Coordinator { .. } => "COORDINATOR",
        Message::Heartbeat { .. } => "heartbeat",
    });
    let mut sim = Sim::<Bully<Without>, (), _, ()>::new(plan, engines, (), ledger, ());
    sim.run_for(Duration::from_secs(3));
    let leader = |sim: &Sim<_, _, _, _>, node| sim.engine(NodeId(node)).and_then(Bully::leadership);
    assert!(
        (1..=n).all(|node| leader(&sim, node).is_some_and(|leadership| leadership.leader.0 == n))
    );
    sim.crash(NodeId(n));
    let counts = |sim: &Sim<Bully<Without>, (), Ledger<Bully<Without>>, ()>| {
        ["ELECTION", "OK", "COORDINATOR"].map(|kind| sim.invariants().sent(kind))
    };
    let before = counts(&sim);
    sim.request(NodeId(first), Token(0), Request::Elect);
    sim.run_for(Duration::from_secs(3));
    assert!(
        (1..n)
            .all(|node| leader(&sim, node).is_some_and(|leadership| leadership.leader.0 == n - 1))
    );
    let after = counts(&sim);
    [0, 1, 2].map(|kind| after[kind] - before[kind])
}
