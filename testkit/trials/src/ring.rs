//! Ring elections under every fault: either variant, nodes in any order, delays beyond their bound; when the faults
//! end, all must follow one leader.

use synod_election::ring::{Config, MEANINGS, RULES, Ring, Rules, Safety, Variant};
use synod_engine::{NodeId, Random, Without};
use synod_sim::{Mix, Plan, Run, Sim, Transport};

use crate::fle::{CRASHES, CROSSED};
use crate::{Trial, one_leader};

pub(crate) const TRIAL: Trial = Trial {
    name: "ring",
    about: "Ring elections (LeLann, 1977; Chang and Roberts, 1979)",
    rules: RULES,
    meanings: MEANINGS,
    mixes: &[Mix::CALM, Mix::DEFAULT, Mix::LOSSY, Mix::CRASHY, Mix::SLOW_DISKS, CROSSED, CRASHES],
    transports: &[Transport::Datagrams, Transport::Sessions],
    points: &[
        "a token came home",
        "alone",
        "another round",
        "a leader gave way",
        "two leaders at once",
        "crash between write and sync",
        "duplicate delivered",
        "partition",
    ],
    without: run_without,
};

fn run_without(plan: Plan, rules: Without) -> Run {
    run(plan, rules)
}

/// Simulates the run that the plan's seed determines.
pub fn run<R: Rules>(plan: Plan, rules: R) -> Run {
    let mut random = Random::new(plan.seed);
    let nodes = random.between(1, 7);
    let mut order: Vec<_> = (1..=nodes).map(NodeId).collect();
    for last in (1..order.len()).rev() {
        order.swap(last, random.below(last as u64 + 1) as usize);
    }
    let mut config = Config::with_rules(NodeId(1), order, rules);
    config.variant = [Variant::ChangRoberts, Variant::LeLann][random.below(2) as usize];
    config.delay_ms = random.between(150, 300);
    config.tries = random.between(1, 4) as u32;
    config.heartbeat_ms = random.between(50, 300);
    config.silence_ms = config.delay_ms + random.between(2, 5) * config.heartbeat_ms;
    config.check().expect("the configuration is valid");
    let engines = (1..=nodes).map(|id| (NodeId(id), Config { node: NodeId(id), ..config.clone() }));
    let sim = Sim::<Ring<R>, (), _, ()>::new(plan, engines, (), Safety::default(), ());
    one_leader::run(sim, &mut random, false)
}
