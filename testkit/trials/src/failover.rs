//! Redis Cluster's election of replicas under every fault. Primaries take writes that replicas copy
//! late or never, and operators request failovers. Once the faults end, each shard must have one
//! primary that all its nodes follow.

use std::time::Duration;

use synod_election::Elects;
use synod_election::failover::{
    Config, Failover, MEANINGS, Progress, RULES, Request, Role, Rules, Safety, Shard, View,
};
use synod_engine::{Engine, NodeId, Random, Token, Without};
use synod_sim::{Mix, Plan, Run, Sim, Transport};

use crate::Trial;
use crate::fle::{CRASHES, CROSSED};

pub(crate) const TRIAL: Trial = Trial {
    name: "failover",
    about: "Redis Cluster's election of replicas",
    rules: RULES,
    meanings: MEANINGS,
    mixes: &[Mix::CALM, Mix::DEFAULT, Mix::LOSSY, Mix::CRASHY, Mix::SLOW_DISKS, CROSSED, CRASHES],
    transports: &[Transport::Datagrams],
    points: &[
        "stood for a failed primary",
        "stood to take over",
        "stood by force",
        "elected",
        "votes were split or lost",
        "a primary returned",
        "a primary without a majority stopped",
        "a primary was replaced",
        "two primaries at once",
        "a core must go on alone",
        "crash between write and sync",
        "duplicate delivered",
        "partition",
    ],
    without: run_without,
};

fn run_without(plan: Plan, rules: Without) -> Run {
    run(plan, rules)
}

/// Interval between actions of the local users.
const GLANCE: Duration = Duration::from_millis(50);

type Cluster<R> = Sim<Failover<R>, (), Safety, ()>;

fn config<R: Rules>(random: &mut Random, rules: R) -> Config<R> {
    let mut ids = (1..).map(NodeId);
    let shards: Vec<_> = (0..random.between(1, 5))
        .map(|shard| Shard {
            nodes: ids.by_ref().take(random.between(1, 3) as usize).collect(),
            has_slots: shard == 0 || random.chance(900_000),
        })
        .collect();
    let mut config = Config::with_rules(NodeId(1), shards, rules);
    config.heartbeat_ms = random.between(50, 300);
    // The timeout is long enough to sync a vote on the slowest disk.
    config.timeout_ms = 450 + random.between(1, 5) * config.heartbeat_ms;
    config.stand_ms = random.between(2, 4) * config.heartbeat_ms + 1;
    config.data_age_ms = [None, Some(random.between(500, 20_000))][random.below(2) as usize];
    config.mandate_ms = random.between(500, 5000);
    config.check().expect("the configuration is valid");
    config
}

/// Simulates the run that the plan's seed determines.
pub fn run<R: Rules>(plan: Plan, rules: R) -> Run {
    let mut random = Random::new(plan.seed);
    let config = config(&mut random, rules);
    let engines = config.candidates.iter().map(|node| (node, Config { node, ..config.clone() }));
    let mut sim = Cluster::<R>::new(plan, engines, (), Safety::new(&config), ());
    let operated_ppm = random.between(0, 50_000) as u32;
    for _ in 0..random.between(20, 600) {
        sim.run_for(GLANCE);
        use_it(&mut sim, &config, &mut random);
        if random.chance(operated_ppm) {
            let nodes = sim.nodes();
            let node = nodes[random.below(nodes.len() as u64) as usize];
            let request = [Request::TakeOver, Request::Force][random.below(2) as usize];
            sim.request(node, Token(0), request);
        }
    }
    if config.data_age_ms.is_none() && random.chance(500_000) {
        let core = sim.nodes().iter().copied().filter(|_| random.chance(700_000));
        let core: Vec<_> = core.collect();
        sim.calm_core(&core, random.chance(500_000));
        live(&mut sim, &config, &mut random, Duration::from_secs(2));
        if can_elect(&sim, &config, &core) {
            sim.reached("a core must go on alone");
            settle(&mut sim, &config, &mut random, &core);
        }
    }
    sim.calm();
    let all = sim.nodes().to_vec();
    settle(&mut sim, &config, &mut random, &all);
    sim.check_history();
    sim.made()
}

/// Whether the primary of this shard is one of these nodes, by the latest that any of them knows.
fn has_primary<R: Rules>(sim: &Cluster<R>, shard: usize, nodes: &[NodeId]) -> bool {
    let known = nodes.iter().filter_map(|node| Some(sim.engine(*node)?.leaderships()[shard]));
    known.max().is_some_and(|leadership| nodes.contains(&leadership.leader))
}

/// Whether the isolated `core` contains a majority of the primaries.
fn can_elect<R: Rules>(sim: &Cluster<R>, config: &Config<R>, core: &[NodeId]) -> bool {
    let voting = (0..config.shards.len()).filter(|shard| config.shards[*shard].has_slots);
    let (here, away): (Vec<_>, Vec<_>) =
        voting.map(|shard| has_primary(sim, shard, core)).partition(|is_here| *is_here);
    here.len() > away.len()
}

/// Runs until each shard that has any of these nodes has a primary that they follow.
fn settle<R: Rules>(
    sim: &mut Cluster<R>,
    config: &Config<R>,
    random: &mut Random,
    nodes: &[NodeId],
) {
    for _ in 0..1200 {
        live(sim, config, random, GLANCE);
        if unsettled(sim, config, nodes).is_none() {
            return;
        }
    }
    if let Some(missing) = unsettled(sim, config, nodes)
        && sim.report().verdict.is_sound()
    {
        sim.stuck(missing);
    }
}

fn live<R: Rules>(sim: &mut Cluster<R>, config: &Config<R>, random: &mut Random, time: Duration) {
    let end = sim.now() + time;
    while sim.now() < end && sim.report().verdict.is_sound() {
        sim.run_for(GLANCE);
        use_it(sim, config, random);
    }
}

/// Simulates the data path: primaries take writes, replicas sometimes copy them, and stopping
/// primaries stop.
fn use_it<R: Rules>(sim: &mut Cluster<R>, config: &Config<R>, random: &mut Random) {
    for shard in &*config.shards {
        let views = shard.nodes.iter().filter_map(|node| Some((*node, sim.engine(*node)?.view())));
        let views: Vec<_> = views.collect();
        let leads = |(_, view): &&(NodeId, View)| view.role == Role::Leading;
        if views.iter().filter(leads).count() > 1 {
            sim.reached("two primaries at once");
        }
        for (node, view) in &views {
            let request = match view.role {
                Role::Leading => {
                    let offset = view.progress.offset + random.below(3);
                    Request::Reached(Progress { epoch: view.reign.epoch, offset })
                }
                Role::Stopping { .. } => Request::Stopped(view.progress),
                _ => {
                    let primary = views.iter().find(|(other, of)| {
                        *other == view.reign.leader && of.progress.epoch == view.reign.epoch
                    });
                    let Some((_, primary)) = primary.filter(|_| random.chance(500_000)) else {
                        continue;
                    };
                    Request::Reached(primary.progress)
                }
            };
            sim.request(*node, Token(0), request);
        }
    }
}

/// Describes a node that does not follow its shard's primary, or a shard without one, if any.
fn unsettled<R: Rules>(sim: &Cluster<R>, config: &Config<R>, nodes: &[NodeId]) -> Option<String> {
    let leadership = |node: NodeId| sim.engine(node).and_then(Failover::leadership);
    config.shards.iter().enumerate().find_map(|(position, shard)| {
        if !shard.has_slots && !has_primary(sim, position, nodes) {
            return None; // Nobody replaces it.
        }
        let mut nodes = shard.nodes.iter().copied().filter(|node| nodes.contains(node));
        let all: Vec<_> = nodes.clone().collect();
        let leader =
            nodes.clone().find(|node| leadership(*node).is_some_and(|known| known.leader == *node));
        let Some(leader) = leader else {
            return (!all.is_empty()).then(|| format!("nobody leads {all:?}"));
        };
        let stray = nodes.find(|node| leadership(*node) != leadership(leader))?;
        Some(format!("{stray} does not follow {leader}"))
    })
}
