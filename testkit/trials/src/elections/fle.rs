//! Counts the messages of fast leader election among nodes with equal histories. Messages from a
//! node to itself are not counted.

use std::time::Duration;

use synod_election::fle::{Config, Fle, Request, Safety, Zxid};
use synod_engine::quorum::{Quorum, Voters};
use synod_engine::{NodeId, Token, Without};
use synod_sim::{Mix, Plan, Sim, Span, Transport};

use super::ring::{falling, rising};

/// Message delay in the cases where the arrival order matters.
const DELAY: Duration = Duration::from_millis(20);

/// Counts the messages of `n` nodes that all start at the same time, under `mix`.
///
/// # Panics
/// If they do not elect the highest node.
pub fn together(n: u64, mix: &Mix, seed: u64) -> u64 {
    messages(&rising(n), Duration::ZERO, mix, seed)
}

/// Counts the messages when every node receives the best vote first, and changes its vote once.
pub fn best_first(n: u64) -> u64 {
    one_by_one(&falling(n))
}

/// Counts the messages when every node receives the worst vote first, and adopts each better one in
/// turn.
pub fn worst_first(n: u64) -> u64 {
    one_by_one(&rising(n))
}

/// Starts the nodes in this order, all before the first message arrives.
fn one_by_one(order: &[u64]) -> u64 {
    let mix = Mix { delay: Span { low: DELAY, high: DELAY }, jitter: Span::NONE, ..Mix::CALM };
    let gap = DELAY / (order.len() as u32 + 1);
    messages(order, gap, &mix, 0)
}

fn messages(order: &[u64], gap: Duration, mix: &Mix, seed: u64) -> u64 {
    let nodes: Vec<_> = order.iter().copied().map(NodeId).collect();
    let voters = Quorum::of(Voters::new(nodes.clone()));
    let plan = Plan { seed, mix: mix.clone(), transport: Transport::Datagrams, ..Plan::default() };
    // No node starts an election until requested.
    let engines = nodes
        .iter()
        .map(|node| (*node, Config::with_rules(*node, Voters::new([]), Without::default())));
    let mut sim = Sim::<Fle<Without>, (), _, ()>::new(plan, engines, (), Safety::default(), ());
    // Wait until all nodes are up.
    sim.run_for(Duration::from_millis(20));
    for node in &nodes {
        let request = Request::Look { epoch: 1, zxid: Zxid::new(1, 5), voters: voters.clone() };
        sim.request(*node, Token(0), request);
        sim.run_for(gap);
    }
    // Count before any retransmission.
    sim.run_for(Duration::from_millis(199) - gap * nodes.len() as u32);
    let sent = sim.report().counts.delivered;
    sim.run_for(Duration::from_secs(1));
    let highest = nodes.into_iter().max();
    assert!(sim.engines().all(|(_, node)| node.leader() == highest));
    sent
}
