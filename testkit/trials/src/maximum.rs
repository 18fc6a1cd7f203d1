//! The gossiped maximum under every fault, with any gossip direction. Once the faults end, the
//! highest node must lead.

use synod_election::maximum::{Config, Direction, MEANINGS, Maximum, RULES, Rules, Safety};
use synod_engine::{NodeId, Random, Without};
use synod_sim::{Mix, Plan, Run, Sim, Transport};

use crate::fle::{CRASHES, CROSSED};
use crate::{Trial, one_leader};

pub(crate) const TRIAL: Trial = Trial {
    name: "maximum",
    about: "The highest node leads; its id spreads by gossip",
    rules: RULES,
    meanings: MEANINGS,
    mixes: &[Mix::CALM, Mix::DEFAULT, Mix::LOSSY, Mix::CRASHY, Mix::SLOW_DISKS, CROSSED, CRASHES],
    transports: &[Transport::Datagrams],
    points: &[
        "the highest was forgotten",
        "a leader led anew",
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
    let nodes = random.between(1, 20);
    let config = Config::with_rules(NodeId(1), (1..=nodes).map(NodeId), rules);
    let mut config = config.at_rounds_of(random.between(50, 150));
    config.direction =
        [Direction::Push, Direction::Pull, Direction::PushPull][random.below(3) as usize];
    config.check().expect("the configuration is valid");
    let engines = (1..=nodes).map(|id| (NodeId(id), Config { node: NodeId(id), ..config.clone() }));
    let sim = Sim::<Maximum<R>, (), _, ()>::new(plan, engines, (), Safety::default(), ());
    one_leader::run(sim, &mut random, true)
}
