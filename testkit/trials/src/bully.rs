//! The bully algorithm under every fault, with a bound on delays that mostly does not hold; when the faults end,
//! the highest node must lead.

use synod_election::bully::{Bully, Config, MEANINGS, RULES, Rules, Safety};
use synod_engine::{NodeId, Random, Without};
use synod_sim::{Mix, Plan, Run, Sim, Transport};

use crate::fle::{CRASHES, CROSSED};
use crate::{Trial, one_leader};

pub(crate) const TRIAL: Trial = Trial {
    name: "bully",
    about: "The bully algorithm: the highest node leads (Garcia-Molina, 1982)",
    rules: RULES,
    meanings: MEANINGS,
    mixes: &[Mix::CALM, Mix::DEFAULT, Mix::LOSSY, Mix::CRASHY, Mix::SLOW_DISKS, CROSSED, CRASHES],
    transports: &[Transport::Datagrams],
    points: &[
        "yielded in vain",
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
    let mut config = Config::with_rules(NodeId(1), (1..=nodes).map(NodeId), rules);
    config.delay_ms = random.between(50, 300);
    config.heartbeat_ms = random.between(50, 300);
    config.silence_ms = config.delay_ms + random.between(2, 5) * config.heartbeat_ms;
    config.check().expect("the configuration is valid");
    let engines = (1..=nodes).map(|id| (NodeId(id), Config { node: NodeId(id), ..config.clone() }));
    let sim = Sim::<Bully<R>, (), _, ()>::new(plan, engines, (), Safety::default(), ());
    one_leader::run(sim, &mut random, true)
}
