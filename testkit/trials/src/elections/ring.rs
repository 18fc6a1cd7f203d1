//! Counts the token passes of ring elections, on lossless FIFO links.

use std::time::Duration;

use synod_election::ring::{Config, Message, Ring, Token, Variant};
use synod_election::{Elects, Request};
use synod_engine::{NodeId, Random, Token as Asked, Without};
use synod_sim::{Mix, Plan, Sim, Span, Transport};

use super::ledger::Ledger;

/// Counts the passes of candidate tokens and of the leader token in a ring of this order, when
/// `starters` begin together.
///
/// # Panics
/// If the highest node does not become leader.
pub fn passes(variant: Variant, order: &[u64], starters: &[u64]) -> [u64; 2] {
    let mix = Mix { jitter: Span::NONE, ..Mix::CALM };
    let plan = Plan { mix, transport: Transport::Datagrams, ..Plan::default() };
    let mut config =
        Config::with_rules(NodeId(1), order.iter().copied().map(NodeId), Without::default());
    // No node starts an election by timeout.
    (config.variant, config.silence_ms) = (variant, 60_000);
    let engines =
        order.iter().map(|id| (NodeId(*id), Config { node: NodeId(*id), ..config.clone() }));
    let ledger = Ledger::new(|message| match message {
        Message::Pass(Token::Candidate { .. }) => "candidate",
        Message::Pass(Token::Leader(_)) => "leader",
        Message::Taken(_) => "taken",
        Message::Heartbeat { .. } => "heartbeat",
    });
    let mut sim = Sim::<Ring<Without>, (), _, ()>::new(plan, engines, (), ledger, ());
    sim.run_for(Duration::from_millis(20));
    starters.iter().for_each(|id| sim.request(NodeId(*id), Asked(0), Request::Elect));
    sim.run_for(Duration::from_secs(2));
    let highest = order.iter().max().copied();
    let leader = |node: &Ring<Without>| node.leadership().map(|leadership| leadership.leader.0);
    assert!(sim.engines().all(|(_, node)| leader(node) == highest));
    ["candidate", "leader"].map(|kind| sim.invariants().sent(kind))
}

/// Ids that rise along the ring: the best order for Chang and Roberts.
pub fn rising(n: u64) -> Vec<u64> {
    (1..=n).collect()
}

/// Ids that fall along the ring: the worst order.
pub fn falling(n: u64) -> Vec<u64> {
    (1..=n).rev().collect()
}

/// Returns all orders of `n` ids that permute only the first `many`. A ring has no beginning, so `n
/// - 1` yields every distinct ring.
pub fn orders(n: u64, many: u64) -> Vec<Vec<u64>> {
    let mut all = Vec::new();
    permute(&mut rising(n), many as usize, &mut |order| all.push(order.to_vec()));
    all
}

/// Heap's algorithm.
fn permute(order: &mut [u64], many: usize, show: &mut impl FnMut(&[u64])) {
    if many <= 1 {
        return show(order);
    }
    for place in 0..many {
        permute(order, many - 1, show);
        order.swap(if many.is_multiple_of(2) { place } else { 0 }, many - 1);
    }
}

/// Returns `count` random orders of `n` ids.
pub fn some_orders(n: u64, count: usize) -> Vec<Vec<u64>> {
    let mut random = Random::new(1);
    let mut shuffled = || {
        let mut order = rising(n);
        for last in (1..order.len()).rev() {
            order.swap(last, random.below(last as u64 + 1) as usize);
        }
        order
    };
    (0..count).map(|_| shuffled()).collect()
}

/// Sums `passes` over rings of these orders, for Chang and Roberts with all nodes starting.
pub fn passes_of_all(orders: &[Vec<u64>]) -> [u64; 2] {
    let passes = orders.iter().map(|order| passes(Variant::ChangRoberts, order, order));
    passes.fold([0, 0], |sum, passes| [sum[0] + passes[0], sum[1] + passes[1]])
}
