//! Rumors under every fault: nodes of some variant start them at any time, with bounds that are tight in some
//! runs.

mod slow_member;

use std::time::Duration;

use bytes::Bytes;
use synod_engine::{NodeId, Random, Token, Without};
use synod_gossip::{
    Config, Direction, Gossip, Judgement, MEANINGS, RULES, Request, Rules, Sanity, Stop,
};
use synod_sim::{Mix, Plan, Run, Sim, Transport, encoded_bytes};

use crate::Trial;

pub(crate) const TRIAL: Trial = Trial {
    name: "rumor-mongering",
    about: "Rumors that spread from node to node (Demers et al., 1987)",
    rules: RULES,
    meanings: MEANINGS,
    mixes: &Mix::with_slow_links(&[Mix::CALM, Mix::DEFAULT, Mix::LOSSY, Mix::CRASHY]),
    transports: &[Transport::Datagrams],
    points: &[
        "datagram dropped by a full queue",
        "datagram too large for a link",
        "a rumor was heard",
        "a rumor was forgotten",
        "duplicate delivered",
        "partition",
    ],
    without: run_without,
};

fn run_without(plan: Plan, rules: Without) -> Run {
    run(plan, rules)
}

const ROUND: Duration = Duration::from_millis(100);

fn config<R: Rules>(random: &mut Random, rules: R) -> Config<R> {
    let nodes = random.between(2, 40);
    let mut config = Config::with_rules(NodeId(1), (1..=nodes).map(NodeId), rules);
    config.direction =
        [Direction::Push, Direction::Pull, Direction::PushPull][random.below(3) as usize];
    config.judgement = [Judgement::Blind, Judgement::Feedback][random.below(2) as usize];
    let k = random.between(1, 4) as u32;
    config.stop = [Stop::Coin(k), Stop::Counter(k)][random.below(2) as usize];
    config.round_ms = ROUND.as_millis() as u64;
    config.staggered = random.chance(500_000);
    config.max_rumors = random.between(3, 40) as usize;
    config.max_rumor_bytes = 64;
    config.max_packet_bytes = random.between(100, 1100) as usize;
    config.check().expect("the configuration is valid");
    config
}

/// Simulates the run that the plan's seed determines.
pub fn run<R: Rules>(plan: Plan, rules: R) -> Run {
    if plan.mix.name == Mix::SLOW_MEMBER.name {
        return slow_member::run(plan, rules);
    }
    let mut random = Random::new(plan.seed);
    let config = config(&mut random, rules);
    let nodes = config.members.len() as u64;
    let sanity = Sanity::new(config.max_rumors, config.max_packet_bytes);
    let engines = (1..=nodes).map(|id| (NodeId(id), Config { node: NodeId(id), ..config.clone() }));
    let mut sim = Sim::<Gossip<R>, (), _, ()>::new(plan, engines, (), sanity, ())
        .with_message_sizes(encoded_bytes);
    sim.run_for(Duration::from_millis(10));
    for number in 0..random.between(1, 30) {
        let content = vec![number as u8; random.between(0, 64) as usize];
        let node = NodeId(random.between(1, nodes));
        sim.request(node, Token(number), Request::Start(Bytes::from(content)));
        sim.run_for(random.duration(Duration::ZERO, 2 * ROUND));
    }
    sim.calm();
    sim.run_for(20 * ROUND);
    sim.check_history();
    sim.made()
}
