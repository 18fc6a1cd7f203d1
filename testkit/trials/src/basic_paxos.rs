//! Basic Paxos under every fault. Clients propose different values at different nodes and times.
//! After the faults end, one more client proposes in half of the runs. All learners must then learn
//! a value, unless there was no such proposal and nothing was accepted.

use std::time::Duration;

use bytes::Bytes;
use synod_engine::{Engine, NodeId, Random, Token, Without};
use synod_paxos::basic::{Config, Learning, MEANINGS, Paxos, RULES, Request, Rules, Safety, Value};
use synod_sim::{Mix, Odds, Often, Plan, Run, Sim, Span, Transport};

use crate::Trial;

pub(crate) const TRIAL: Trial = Trial {
    name: "basic-paxos",
    about: "Basic Paxos, which agrees on one value (Lamport, 2001)",
    rules: RULES,
    meanings: MEANINGS,
    mixes: &[Mix::DEFAULT, Mix::LOSSY, Mix::CRASHY, Mix::SLOW_DISKS, DUELS, CRASHES],
    transports: &[Transport::Datagrams],
    points: &[
        "a value adopted",
        "a proposer gave way",
        "a learner asked",
        "a learner had a ballot issued",
        "a node was told",
        "a node learned",
        "crash between write and sync",
        "torn tail",
        "duplicate delivered",
        "partition",
    ],
    without: run_without,
};

fn run_without(plan: Plan, rules: Without) -> Run {
    run(plan, rules)
}

/// Links that lose, repeat and delay so much that proposers duel for long. A decision takes tens of
/// milliseconds where all goes well, so the faults are as quick.
pub const DUELS: Mix = Mix {
    name: "duels",
    loss: Odds { runs_ppm: 900_000, low_ppm: 100_000, high_ppm: 500_000 },
    late: Odds { runs_ppm: 900_000, low_ppm: 10_000, high_ppm: 400_000 },
    late_by: Span::millis(1, 500),
    crash: Often::NEVER,
    ..Mix::DEFAULT
};

/// Nodes that crash every few steps.
pub const CRASHES: Mix = Mix {
    name: "crashes",
    crash: Often { runs_ppm: 1_000_000, gap: Span::millis(10, 200), length: Span::millis(1, 50) },
    ..DUELS
};

type Cluster<R> = Sim<Paxos<R>, (), Safety, ()>;

/// Three to five acceptors among up to six nodes; all nodes propose and learn, or only some do.
fn config<R: Rules>(random: &mut Random, rules: R) -> Config<R> {
    let acceptors = random.between(3, 5);
    let nodes = random.between(acceptors, 6);
    let mut config = Config::with_rules(NodeId(1), (1..=nodes).map(NodeId), rules);
    config.acceptors = (1..=acceptors).map(NodeId).collect();
    config.attempt_ms = random.between(20, 200);
    if random.chance(500_000) {
        config.proposers = (random.between(1, nodes)..=nodes).map(NodeId).collect();
        config.learners = (1..=random.between(1, nodes)).map(NodeId).collect();
    }
    let learners: Vec<_> = config.learners.iter().copied().collect();
    let mut any = || learners[random.below(learners.len() as u64) as usize];
    let (one, other) = (any(), any());
    config.learning = match random.below(3) {
        0 => Learning::Everyone,
        1 => Learning::One(one),
        _ => Learning::Few([one, other].into()),
    };
    config.check().expect("the configuration is valid");
    config
}

/// Simulates the run that the plan's seed determines.
pub fn run<R: Rules>(plan: Plan, rules: R) -> Run {
    let mut random = Random::new(plan.seed);
    let config = config(&mut random, rules);
    let nodes = config.proposers.iter().chain(&config.learners).max().map_or(0, |node| node.0);
    let nodes = nodes.max(config.acceptors.len() as u64);
    let engines = (1..=nodes).map(|id| {
        let node = NodeId(id);
        (node, Config { node, ..config.clone() })
    });
    let mut sim = Sim::new(plan, engines, (), Safety::new(config.acceptors.clone()), ());
    sim.run_for(Duration::from_millis(10));
    let pause = Duration::from_millis(random.between(1, 200));
    for number in 0..random.between(1, 20) {
        propose(&mut sim, NodeId(random.between(1, nodes)), number);
        sim.run_for(random.duration(Duration::ZERO, pause));
    }
    sim.calm();
    sim.run_for(Duration::from_millis(1));
    let is_asked = random.chance(500_000);
    if is_asked {
        propose(&mut sim, NodeId(1), 100);
    }
    let missing = sim.still_missing(Duration::from_secs(60), |sim| {
        let ignorant = |node| sim.engine(node).is_none_or(|engine| engine.view().chosen.is_none());
        let is_idle = !is_asked && sim.engines().all(|(_, node)| node.view().accepted.is_none());
        let client = is_asked.then_some(NodeId(1));
        let mut should_know = client.into_iter().chain(config.learners.iter().copied());
        let missing = should_know.find(|node| ignorant(*node)).filter(|_| !is_idle);
        missing.map(|node| format!("{node} has not learned what was chosen"))
    });
    missing.into_iter().for_each(|missing| sim.stuck(missing));
    sim.check_history();
    sim.made()
}

fn propose<R: Rules>(sim: &mut Cluster<R>, node: NodeId, number: u64) {
    let value = Value(Bytes::from(format!("value {number}")));
    sim.request(node, Token(number), Request::Propose(value));
}
