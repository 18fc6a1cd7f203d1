//! Basic Paxos: users at different nodes ask for different values; all must be answered in the end.

use bytes::Bytes;
use synod_engine::quorum::Voters;
use synod_engine::{Engine, NodeId, Without};
use synod_explore::{Ask, Budget, Goal, Scope};
use synod_paxos::basic::{Config, Paxos, RULES, Request, Safety, Value};

use super::lab::Built;
use super::{Model, Size};

pub(crate) const MODEL: Model = Model {
    name: "basic-paxos",
    rules: RULES,
    sizes: &[
        Size::datagrams(2, Budget::NONE),
        Size::datagrams(2, Budget { crashes: 1, ..Budget::NONE }),
        Size::datagrams(1, Budget { timeouts: 1, ..Budget::NONE }),
    ],
    scope,
};

fn scope(size: Size, rules: Without) -> Built {
    let nodes = (1..=u64::from(size.nodes)).map(NodeId);
    let voters: Voters = nodes.clone().collect();
    // Each request at another node.
    let asks = (0..u64::from(size.requests)).map(|number| Ask::<Paxos<Without>> {
        request: Request::Propose(Value(Bytes::from(format!("v{number}")))),
        words: format!("propose * v{number}"),
        node: Some(NodeId(1 + number % u64::from(size.nodes))),
        is_for: |_| true,
    });
    // One node is the learner. Others learn the value only if their user is waiting.
    let learners = [NodeId(size.nodes.into())];
    let config = |id| {
        let config = Config::with_rules(id, nodes.clone(), rules);
        (id, Config { learners: learners.into(), ..config })
    };
    Built::from(Scope {
        nodes: nodes.clone().map(config).collect(),
        invariants: Safety::new(voters),
        asks: asks.collect(),
        network: size.network,
        budget: size.budget,
        is_settled: size.is_settled,
        is_timed: false,
        applied: |_| None,
        goal: Some(Goal { is_reached, of: 64 }),
    })
}

/// No user waits, and the last node, which learns for all, knows what a majority accepted.
fn is_reached(nodes: &[(NodeId, &Paxos<Without>)]) -> bool {
    let views: Vec<_> = nodes.iter().map(|(_, node)| node.view()).collect();
    let accepted = || views.iter().filter_map(|view| view.accepted.as_ref());
    let is_chosen =
        accepted().any(|one| accepted().filter(|other| *other == one).count() * 2 > views.len());
    let is_learned = views.last().is_some_and(|learner| learner.chosen.is_some());
    views.iter().all(|view| view.waiting == 0) && (is_learned || !is_chosen)
}
