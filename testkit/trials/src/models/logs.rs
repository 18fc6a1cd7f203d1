//! Models of the replicated logs. Writes go to the leader. Once faults stop, there must be a
//! leader, and all nodes must have committed the same entries.

use bytes::Bytes;
use synod_consensus::{Options, Request, Role, Scripted};
use synod_engine::{NodeId, Without};
use synod_explore::{Ask, Budget, Explored, Folds, Goal, Scope};
use synod_paxos::multi::MultiPaxos;
use synod_raft::Raft;
use synod_zab::Zab;

use super::lab::Built;
use super::{Model, Size};

pub(crate) const RAFT: Model = Model {
    name: "raft",
    rules: synod_raft::RULES,
    sizes: &[
        Size::links(2, Budget { timeouts: 1, crashes: 1, stalls: 1, ..Budget::NONE }),
        Size::links(0, Budget { timeouts: 2, crashes: 1, ..Budget::NONE }),
        Size::links(2, Budget { timeouts: 1, ..Budget::NONE }).settled(),
        Size::links(1, Budget { timeouts: 1, crashes: 1, stalls: 1, ..Budget::NONE }).settled(),
        Size::links(1, Budget { timeouts: 1, ..Budget::NONE }).settled().in_lanes(),
        Size::datagrams(1, Budget { timeouts: 1, ..Budget::NONE }).settled(),
        Size::datagrams(0, Budget { timeouts: 1, duplicates: 1, ..Budget::NONE }),
    ],
    scope: scope::<Raft<Without>>,
};

/// Two leaders outbid each other without further timeouts, so sizes that allow two have over three
/// million states.
pub(crate) const PAXOS: Model = Model {
    name: "paxos",
    rules: synod_paxos::multi::RULES,
    sizes: &[
        Size::links(2, Budget { timeouts: 1, crashes: 1, stalls: 1, ..Budget::NONE }),
        Size::links(2, Budget { crashes: 1, stalls: 1, ..Budget::NONE }).settled(),
        Size::links(2, Budget { crashes: 1, stalls: 1, ..Budget::NONE }).settled().in_lanes(),
        Size::datagrams(1, Budget { timeouts: 1, crashes: 1, ..Budget::NONE }),
        Size::datagrams(0, Budget { timeouts: 1, duplicates: 1, ..Budget::NONE }),
    ],
    scope: scope::<MultiPaxos<Without>>,
};

/// ZAB requires links, so it has no datagram sizes.
pub(crate) const ZAB: Model = Model {
    name: "zab",
    rules: synod_zab::RULES,
    sizes: &[
        Size::links(1, Budget { timeouts: 1, ..Budget::NONE }),
        Size::links(1, Budget { timeouts: 1, crashes: 1, ..Budget::NONE }).settled(),
        Size::links(1, Budget { crashes: 1, stalls: 1, ..Budget::NONE }).settled(),
        Size::links(1, Budget { crashes: 1, stalls: 1, ..Budget::NONE }).settled().in_lanes(),
        Size {
            nodes: 2,
            ..Size::links(1, Budget { timeouts: 3, crashes: 2, stalls: 1, ..Budget::NONE })
        },
    ],
    scope: scope::<Zab<Without>>,
};

fn scope<L>(size: Size, rules: Without) -> Built
where
    L: Scripted<Rules = Without, Invariants: Folds<L>> + Explored,
{
    let nodes: Vec<_> = (1..=u64::from(size.nodes)).map(NodeId).collect();
    let config = |id: &NodeId| {
        let config = L::founded(*id, &nodes, &Options::new(), rules);
        (*id, config.expect("the default options are valid"))
    };
    let asks = (0..size.requests).map(|number| Ask {
        request: Request::Propose(Bytes::from(format!("w{number}"))),
        words: format!("propose * w{number}"),
        node: None,
        is_for: |log: &L| log.status().role == Role::Leader,
    });
    let scope = Scope::<L, L::Invariants> {
        nodes: nodes.iter().map(config).collect(),
        invariants: L::Invariants::default(),
        asks: asks.collect(),
        network: size.network,
        budget: size.budget,
        is_settled: size.is_settled,
        is_timed: true,
        applied: |event| event.reaches().map(|index| index.0),
        goal: Some(Goal { is_reached, of: 64 }),
    };
    Built::with_view(scope, |log| synod_lab::log::view(log, usize::MAX))
}

fn is_reached<L: Scripted>(nodes: &[(NodeId, &L)]) -> bool {
    let status = || nodes.iter().map(|(_, log)| log.status());
    let leader = status().find(|status| status.role == Role::Leader);
    leader.is_some_and(|leader| {
        status().all(|status| status.leader == leader.leader && status.commit == leader.last)
    })
}
