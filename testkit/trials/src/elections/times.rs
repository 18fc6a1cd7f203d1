//! Measures the time to replace a crashed leader on lossless links: until the crash is detected,
//! until a new leader exists, and until all nodes know it.

use std::time::Duration;

use synod_consensus::ReplicatedLog;
use synod_election::{Elects, Leadership, bully, failover, maximum, ring};
use synod_engine::{Engine, NodeId, Without};
use synod_paxos::multi::{self, MultiPaxos};
use synod_raft::Raft;
use synod_sim::{Mix, Plan, Sim, Transport};
use synod_zab::Zab;

use super::ledger::Ledger;
use super::logs;

/// Interval between checks of the nodes' state.
const GLANCE: Duration = Duration::from_millis(1);
/// The nodes that elect a leader.
const NODES: [NodeId; 5] = [NodeId(1), NodeId(2), NodeId(3), NodeId(4), NodeId(5)];

/// Mean failover times, in milliseconds since the leader's crash.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Times {
    /// Time until a node stops regarding the crashed node as leader.
    pub missed_ms: u64,
    /// Time until the new leader takes over.
    pub led_ms: u64,
    /// Time until all nodes know the new leader.
    pub known_ms: u64,
}

/// A failover measurement for one election algorithm.
pub struct Succession {
    /// The algorithm's name.
    pub election: &'static str,
    /// Measures the mean over the given number of crashes.
    pub times: fn(u64) -> Times,
}

/// All elections except fast leader election, which relies on ZAB to detect failures.
pub const SUCCESSIONS: [Succession; 7] = [
    Succession { election: "bully", times: bully },
    Succession { election: "Chang-Roberts", times: ring },
    Succession { election: "gossiped maximum", times: maximum },
    Succession { election: "Redis Cluster's", times: failover },
    Succession { election: "Raft's", times: raft },
    Succession { election: "Multi-Paxos's", times: multi_paxos },
    Succession { election: "ZAB's", times: zab },
];

fn bully(seeds: u64) -> Times {
    let engines =
        NODES.map(|node| (node, bully::Config::with_rules(node, NODES, Without::default())));
    mean::<bully::Bully<Without>>(&engines, Elects::leadership, seeds)
}

fn ring(seeds: u64) -> Times {
    let engines =
        NODES.map(|node| (node, ring::Config::with_rules(node, NODES, Without::default())));
    mean::<ring::Ring<Without>>(&engines, Elects::leadership, seeds)
}

fn maximum(seeds: u64) -> Times {
    let engines =
        NODES.map(|node| (node, maximum::Config::with_rules(node, NODES, Without::default())));
    mean::<maximum::Maximum<Without>>(&engines, Elects::leadership, seeds)
}

/// The five are a shard; two others vote with their primary.
fn failover(seeds: u64) -> Times {
    let shards = [NODES.to_vec(), vec![NodeId(6)], vec![NodeId(7)]];
    let shards = shards.map(|nodes| failover::Shard { nodes, has_slots: true });
    let engines = [1, 2, 3, 4, 5, 6, 7].map(NodeId).map(|node| {
        let config = failover::Config::with_rules(node, shards.clone(), Without::default());
        (node, failover::Config { data_age_ms: None, ..config })
    });
    mean::<failover::Failover<Without>>(&engines, Elects::leadership, seeds)
}

fn raft(seeds: u64) -> Times {
    log::<Raft<Without>>(
        |node| synod_raft::Config::with_rules(node, NODES, Without::default()),
        seeds,
    )
}

fn multi_paxos(seeds: u64) -> Times {
    log::<MultiPaxos<Without>>(
        |node| multi::Config::with_rules(node, NODES, Without::default()),
        seeds,
    )
}

fn zab(seeds: u64) -> Times {
    log::<Zab<Without>>(
        |node| synod_zab::Config::with_rules(node, NODES, Without::default()),
        seeds,
    )
}

fn log<L: ReplicatedLog>(config: impl Fn(NodeId) -> L::Config, seeds: u64) -> Times {
    mean::<L>(&NODES.map(|node| (node, config(node))), logs::leadership, seeds)
}

/// The simulation that also counts messages. Another checker would compile it a second time.
type Cluster<E> = Sim<E, (), Ledger<E>, ()>;
type LeadershipOf<E> = fn(&E) -> Option<Leadership>;

/// Measures the mean failover times among [`NODES`]. Any other engines only assist.
fn mean<E: Engine>(
    engines: &[(NodeId, E::Config)],
    leadership_of: LeadershipOf<E>,
    seeds: u64,
) -> Times {
    let mut total = [0; 3];
    for seed in 0..seeds {
        let plan =
            Plan { seed, mix: Mix::CALM, transport: Transport::Datagrams, ..Plan::default() };
        let mut sim = Cluster::<E>::new(plan, engines.to_vec(), (), Ledger::new(|_| "any"), ());
        // Vary the crash time relative to the heartbeats.
        sim.run_for(Duration::from_secs(5) + seed as u32 * Duration::from_millis(17));
        let leadership = |node| sim.engine(node).and_then(leadership_of);
        let old = leadership(NODES[0]).expect("a leader");
        assert!(NODES.iter().all(|node| leadership(*node) == Some(old)), "all follow it");
        sim.crash(old.leader);
        for (total, time) in total.iter_mut().zip(watch(&mut sim, leadership_of, old)) {
            *total += time;
        }
    }
    let [missed_ms, led_ms, known_ms] = total.map(|total| total / seeds);
    Times { missed_ms, led_ms, known_ms }
}

fn watch<E: Engine>(
    sim: &mut Cluster<E>,
    leadership_of: LeadershipOf<E>,
    old: Leadership,
) -> [u64; 3] {
    let begin = sim.now();
    let rest: Vec<_> = NODES.into_iter().filter(|node| *node != old.leader).collect();
    let mut missed = None;
    let mut leads = None;
    loop {
        sim.run_for(GLANCE);
        let time = (sim.now() - begin).as_millis() as u64;
        assert!(time < 30_000, "a leader is elected by now");
        let leaderships: Vec<_> =
            rest.iter().map(|node| sim.engine(*node).and_then(leadership_of)).collect();
        if leaderships.iter().any(|leadership| *leadership != Some(old)) {
            missed.get_or_insert(time);
        }
        // If several nodes lead in turn, the last one counts.
        let leader = rest.iter().zip(&leaderships).filter_map(|(node, leadership)| {
            leadership.filter(|leadership| leadership.leader == *node)
        });
        let latest = leader.max();
        if latest != leads.map(|(leadership, _)| leadership) {
            leads = latest.map(|leadership| (leadership, time));
        }
        if let (Some(missed), Some((leadership, since))) = (missed, leads)
            && leaderships.iter().all(|leadership_of| *leadership_of == Some(leadership))
        {
            return [missed, since, time];
        }
    }
}
