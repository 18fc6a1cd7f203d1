//! Membership under every fault. Nodes also leave and return; in the end all must see each other alive, and then all
//! must notice a crash.

mod slow_member;

use std::time::Duration;

use synod_detector::{Config, Health, MEANINGS, Member, RULES, Request, Rules, Sanity, Swim};
use synod_engine::{Engine, NodeId, Random, Token, Without};
use synod_sim::{Mix, Plan, Run, Sim, Transport, encoded_bytes};

use crate::Trial;

pub const TRIAL: Trial = Trial {
    name: "swim",
    about: "Membership and failure detection: SWIM with Lifeguard",
    rules: RULES,
    meanings: MEANINGS,
    mixes: &Mix::with_slow_links(&[Mix::DEFAULT, Mix::LOSSY, Mix::CRASHY, Mix::STEPPING]),
    transports: &[Transport::Datagrams],
    points: &[
        "datagram dropped by a full queue",
        "datagram too large for a link",
        "a suspicion was refuted",
        "a member was declared dead",
        "a dead member returned",
        "a member left",
        "a member was forgotten",
        "partition",
    ],
    without: run_without,
};

fn run_without(plan: Plan, rules: Without) -> Run {
    run(plan, rules)
}

const SECOND: Duration = Duration::from_secs(1);

fn config<R: Rules>(random: &mut Random, rules: R) -> Config<R> {
    let config = Config {
        address: vec![0; random.between(0, Member::MAX_ADDRESS_BYTES as u64) as usize].into(),
        relays: random.between(0, 3) as usize,
        confirmations: random.between(0, 7) as usize,
        max_slowdown: random.between(1, 8) as u32,
        max_packet_bytes: random.between(700, 1100) as usize,
        max_departed: random.between(1, 12) as usize,
        ..Config::with_rules(NodeId(1), (1..=random.between(1, 2)).map(NodeId), rules)
    };
    config.check().expect("the configuration is valid");
    config
}

/// Simulates the run that the plan's seed determines.
pub fn run<R: Rules>(plan: Plan, rules: R) -> Run {
    if plan.mix.name == Mix::SLOW_MEMBER.name {
        return slow_member::run(plan, rules);
    }
    let mut random = Random::new(plan.seed);
    let (config, size) = (config(&mut random, rules), random.between(2, 12));
    let engines = (1..=size).map(NodeId).map(|node| (node, Config { node, ..config.clone() }));
    let mut sim = Sim::<Swim<R>, (), _, ()>::new(plan, engines, (), Sanity::default(), ())
        .with_message_sizes(encoded_bytes);
    for _ in 0..3 {
        sim.run_for(random.duration(SECOND, 8 * SECOND));
        let node = NodeId(random.between(1, size));
        sim.request(node, Token(0), Request::Leave);
        sim.run_for(random.duration(Duration::ZERO, SECOND));
        sim.crash(node);
        sim.restart(node);
    }
    // Restarts that the faults have scheduled still come, and would revive the victim below.
    sim.calm();
    sim.run_for(Mix::DEFAULT.crash.length.high);
    sim.recover(60 * SECOND, |sim| {
        let (node, swim) = sim.engines().find(|(_, swim)| swim.view().alive as u64 != size - 1)?;
        Some(format!("{node} does not see all {size} alive: {}", swim.view()))
    });
    let victim = NodeId(random.between(1, size));
    sim.crash(victim);
    let unnoticed = sim.still_missing(60 * SECOND, |sim| {
        let (node, _) =
            sim.engines().find(|(_, swim)| swim.health(victim).is_some_and(Health::is_live))?;
        Some(format!("{node} has not noticed that {victim} crashed"))
    });
    if let Some(detail) = unnoticed {
        sim.stuck(detail);
    }
    sim.check_history();
    sim.made()
}
