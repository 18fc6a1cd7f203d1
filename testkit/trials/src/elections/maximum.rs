//! Measures the time and messages needed to spread the highest id by gossip.

use std::time::Duration;

use synod_election::maximum::{Config, Direction, Maximum, Rules};
use synod_engine::{Engine, NodeId, Sound, Without};
use synod_sim::{Mix, Plan, Sim, Transport};

use super::ledger::Ledger;

/// Length of a round, in simulated milliseconds.
const ROUND_MS: u64 = 1000;

/// The cost of spreading the highest id to all nodes.
#[derive(Clone, Copy, Debug)]
pub struct Spread {
    /// The time, in tenths of a round.
    pub tenths: u64,
    pub messages: u64,
}

/// The configurations of `nodes` that gossip in this direction.
pub fn configs(direction: Direction, nodes: u64) -> impl Iterator<Item = (NodeId, Config)> {
    configs_with(direction, nodes, Sound)
}

fn configs_with<R: Rules>(
    direction: Direction,
    nodes: u64,
    rules: R,
) -> impl Iterator<Item = (NodeId, Config<R>)> {
    let config =
        Config::with_rules(NodeId(1), (1..=nodes).map(NodeId), rules).at_rounds_of(ROUND_MS);
    let config = Config { direction, ..config };
    (1..=nodes).map(move |id| (NodeId(id), Config { node: NodeId(id), ..config.clone() }))
}

/// Counts the engines that know the highest of `nodes` ids.
pub fn know<'a>(engines: impl Iterator<Item = &'a Maximum>, nodes: u64) -> u64 {
    engines.filter(|engine| engine.view().best.node == NodeId(nodes)).count() as u64
}

/// Measures the spread with unsynchronized rounds.
///
/// # Panics
/// If some node never learns the highest id.
pub fn spread(direction: Direction, nodes: u64, seed: u64) -> Spread {
    let plan = Plan { seed, mix: Mix::CALM, transport: Transport::Datagrams, ..Plan::default() };
    let ledger = Ledger::new(|_| "any");
    let engines = configs_with(direction, nodes, Without::default());
    let mut sim = Sim::<Maximum<Without>, (), _, ()>::new(plan, engines, (), ledger, ());
    let all = |sim: &Sim<Maximum<Without>, _, _, _>| {
        let knowing = sim.engines().filter(|(_, engine)| engine.view().best.node == NodeId(nodes));
        knowing.count() as u64 == nodes
    };
    assert!(sim.run_until(Duration::from_secs(100), all));
    let tenths = sim.now().as_millis() as u64 * 10 / ROUND_MS;
    Spread { tenths, messages: sim.invariants().sent("any") }
}
