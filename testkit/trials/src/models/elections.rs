//! Models of the standalone elections. Once faults stop, all nodes must follow one leader.

use synod_election::{Elects, bully, failover, maximum, ring};
use synod_engine::{NodeId, Without};
use synod_explore::{Ask, Budget, Explored, Folds, Goal, Scope};

use super::lab::Built;
use super::{Model, Size};

pub(crate) const BULLY: Model = Model {
    name: "bully",
    rules: bully::RULES,
    sizes: &[
        Size::datagrams(0, Budget { timeouts: 1, ..Budget::NONE }),
        Size::links(0, Budget { timeouts: 4, crashes: 2, ..Budget::NONE }),
    ],
    scope: bully,
};

pub(crate) const RING: Model = Model {
    name: "ring",
    rules: ring::RULES,
    sizes: &[
        Size::links(0, Budget { timeouts: 2, crashes: 2, ..Budget::NONE }),
        Size::datagrams(0, Budget { timeouts: 1, crashes: 1, ..Budget::NONE }),
        Size::datagrams(0, Budget { timeouts: 2, ..Budget::NONE }),
    ],
    scope: ring,
};

pub(crate) const MAXIMUM: Model = Model {
    name: "maximum",
    rules: maximum::RULES,
    sizes: &[Size::datagrams(0, Budget { timeouts: 4, crashes: 1, ..Budget::NONE })],
    scope: maximum,
};

pub(crate) const FAILOVER: Model = Model {
    name: "failover",
    rules: failover::RULES,
    sizes: &[
        Size { nodes: 4, ..Size::links(2, Budget::NONE) },
        Size { nodes: 4, ..Size::links(1, Budget { timeouts: 1, crashes: 1, ..Budget::NONE }) }
            .settled(),
        Size::datagrams(0, Budget { timeouts: 2, crashes: 1, ..Budget::NONE }),
    ],
    scope: failover,
};

fn nodes(size: Size) -> impl Iterator<Item = NodeId> + Clone {
    (1..=u64::from(size.nodes)).map(NodeId)
}

fn bully(size: Size, rules: Without) -> Built {
    let config = |id| (id, bully::Config::with_rules(id, nodes(size), rules));
    let nodes = nodes(size).map(config);
    scope::<bully::Bully<Without>, _>(size, nodes, bully::Safety::default()).into()
}

fn ring(size: Size, rules: Without) -> Built {
    let config = |id| (id, ring::Config::with_rules(id, nodes(size), rules));
    let nodes = nodes(size).map(config);
    scope::<ring::Ring<Without>, _>(size, nodes, ring::Safety::default()).into()
}

fn maximum(size: Size, rules: Without) -> Built {
    let config = |id| (id, maximum::Config::with_rules(id, nodes(size), rules));
    let nodes = nodes(size).map(config);
    scope::<maximum::Maximum<Without>, _>(size, nodes, maximum::Safety::default()).into()
}

/// The last three nodes are one shard, a primary and two replicas. Each other node is its own
/// shard. Operators request forced failovers to the replicas.
fn failover(size: Size, rules: Without) -> Built {
    type Failover = failover::Failover<Without>;
    let ids: Vec<_> = nodes(size).collect();
    let (alone, shard) = by_shard(&ids);
    let shards = std::iter::once(shard.to_vec()).chain(alone.iter().map(|id| vec![*id]));
    let shards = shards.map(|nodes| failover::Shard { nodes, has_slots: true });
    let config = failover::Config::with_rules(NodeId(1), shards, rules);
    let replicas = shard.iter().skip(1).rev().cycle().take(size.requests.into());
    let asks = replicas.map(|replica| Ask {
        request: failover::Request::Force,
        words: "force *".to_owned(),
        node: Some(*replica),
        is_for: |_: &Failover| true,
    });
    let safety = failover::Safety::new(&config);
    let config = |node: &NodeId| (*node, failover::Config { node: *node, ..config.clone() });
    let is_reached = |nodes: &[(NodeId, &Failover)]| {
        let (alone, shard) = by_shard(nodes);
        is_led(shard) && alone.chunks(1).all(is_led)
    };
    let goal = Some(Goal { is_reached, of: 64 });
    let scope = scope(size, ids.iter().map(config), safety);
    Built::from(Scope { asks: asks.collect(), goal, ..scope })
}

fn by_shard<T>(nodes: &[T]) -> (&[T], &[T]) {
    nodes.split_at(nodes.len().saturating_sub(3))
}

fn scope<E: Explored + Elects, I: Folds<E>>(
    size: Size,
    nodes: impl Iterator<Item = (NodeId, E::Config)>,
    invariants: I,
) -> Scope<E, I> {
    Scope {
        nodes: nodes.collect(),
        invariants,
        asks: Vec::new(),
        network: size.network,
        budget: size.budget,
        is_settled: size.is_settled,
        is_timed: false,
        applied: |_| None,
        goal: Some(Goal { is_reached: is_led, of: 64 }),
    }
}

/// Whether all nodes follow the same leader, which is one of them.
fn is_led<E: Elects>(nodes: &[(NodeId, &E)]) -> bool {
    let leaderships = || nodes.iter().map(|(_, node)| node.leadership());
    let leads = |(id, node): &(NodeId, &E)| {
        node.leadership().is_some_and(|leadership| leadership.leader == *id)
    };
    let first = leaderships().next().flatten();
    first.is_some()
        && leaderships().all(|leadership| leadership == first)
        && nodes.iter().any(leads)
}
