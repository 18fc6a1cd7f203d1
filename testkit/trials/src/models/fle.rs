//! The model of ZooKeeper's election alone, without the layer above it.

use synod_election::fle::{Config, Fle, RULES, Request, Safety, Zxid};
use synod_engine::quorum::{Quorum, Voters};
use synod_engine::{NodeId, Without};
use synod_explore::{Ask, Budget, Scope};

use super::lab::Built;
use super::{Model, Size};

pub(crate) const MODEL: Model = Model {
    name: "fle",
    rules: RULES,
    sizes: &[
        Size::links(1, Budget::NONE),
        Size { nodes: 2, ..Size::links(2, Budget { timeouts: 2, crashes: 1, ..Budget::NONE }) },
    ],
    scope,
};

fn scope(size: Size, rules: Without) -> Built {
    let nodes = (1..=u64::from(size.nodes)).map(NodeId);
    let voters = Quorum::from(nodes.clone().collect::<Voters>());
    let asks = (0..u64::from(size.requests)).map(|number| Ask::<Fle<Without>> {
        request: Request::Look { epoch: 0, zxid: Zxid::default(), voters: voters.clone() },
        words: "look *".to_owned(),
        node: Some(NodeId(1 + number % u64::from(size.nodes))),
        is_for: |_| true,
    });
    Built::from(Scope {
        nodes: nodes.map(|id| (id, Config::with_rules(id, voters.clone(), rules))).collect(),
        invariants: Safety::default(),
        asks: asks.collect(),
        network: size.network,
        budget: size.budget,
        is_settled: size.is_settled,
        is_timed: false,
        applied: |_| None,
        // Agreement on a leader is the job of the layer above.
        goal: None,
    })
}
