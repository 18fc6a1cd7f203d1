//! A replicated table under every fault, in some variant. In the end all copies must agree; then a key is deleted while
//! one node is away for longer than the certificate is active, and it must stay deleted.

mod slow_member;

use std::time::Duration;

use bytes::Bytes;
use synod_engine::{NodeId, Random, Token, Without};
use synod_gossip::Direction;
use synod_gossip::anti_entropy::{
    Compare, Config, MEANINGS, Partner, RULES, Replica, Request, Rules, Sanity,
};
use synod_sim::{Mix, Plan, Run, Sim, Transport, encoded_bytes};

use crate::Trial;

pub const TRIAL: Trial = Trial {
    name: "anti-entropy",
    about: "A table kept equal by direct mail, anti-entropy and death certificates",
    rules: RULES,
    meanings: MEANINGS,
    mixes: &Mix::with_slow_links(&[Mix::DEFAULT, Mix::LOSSY, Mix::CRASHY]),
    transports: &[Transport::Datagrams],
    points: &[
        "datagram dropped by a full queue",
        "datagram too large for a link",
        "an entry was learned",
        "a certificate expired",
        "duplicate delivered",
        "partition",
    ],
    without: run_without,
};

fn run_without(plan: Plan, rules: Without) -> Run {
    run(plan, rules)
}

type Group<R> = Sim<Replica<R>, (), Sanity, ()>;

const ROUND: Duration = Duration::from_millis(200);
const ACTIVE_ROUNDS: u32 = 60;

fn config<R: Rules>(random: &mut Random, rules: R) -> Config<R> {
    let tree = Compare::Tree(random.between(1, 8) as u8);
    let config = Config {
        direction: [Direction::Push, Direction::Pull, Direction::PushPull]
            [random.below(3) as usize],
        partner: [Partner::Random, Partner::RoundRobin, Partner::Doubling]
            [random.below(3) as usize],
        compare: [Compare::Stamps, Compare::Checksum, tree][random.below(3) as usize],
        round_ms: ROUND.as_millis() as u64,
        mail_attempts: random.between(0, 3) as u32,
        max_mail: random.between(1, 30) as usize,
        active_rounds: ACTIVE_ROUNDS,
        retention_sites: random.between(1, 3) as usize,
        max_entry_bytes: 100,
        max_packet_bytes: random.between(300, 1100) as usize,
        max_burst: random.between(1, 8) as usize,
        ..Config::with_rules(NodeId(1), (1..=random.between(2, 8)).map(NodeId), rules)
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
    let config = config(&mut random, rules);
    let engines = config.peers.iter().map(|&node| (node, Config { node, ..config.clone() }));
    let mut sim =
        Group::new(plan, engines, (), Sanity::default(), ()).with_message_sizes(encoded_bytes);
    let keys = random.between(1, 40);
    for number in 0..random.between(1, 100) {
        sim.run_for(random.duration(Duration::ZERO, 2 * ROUND));
        let key = random.below(keys).to_string().into();
        let value = random
            .chance(750_000)
            .then(|| vec![number as u8; random.between(0, 98) as usize].into());
        // The writers' clocks are up to two seconds apart.
        let time = sim.now().as_millis() as u64 + random.below(2000);
        let node = NodeId(random.between(1, config.peers.len() as u64));
        sim.request(node, Token(number), Request::Write { key, value, time });
    }
    sim.recover(500 * ROUND, |sim| {
        let first = sim.engine(NodeId(1))?;
        let (node, _) = sim.engines().find(|(_, other)| !other.values().eq(first.values()))?;
        Some(format!("the tables of n1 and {node} differ"))
    });
    write_everywhere(&mut sim, Some(&"doomed".into()), Duration::ZERO);
    write_everywhere(&mut sim, None, (ACTIVE_ROUNDS + 5) * ROUND);
    sim.check_history();
    sim.made()
}

/// Writes at node 1 while node 2 is `away`, and demands that all nodes come to hold the result.
fn write_everywhere<R: Rules>(sim: &mut Group<R>, value: Option<&Bytes>, away: Duration) {
    sim.isolate(&[NodeId(2)]);
    sim.request(
        NodeId(1),
        Token(0),
        Request::Write { key: "last".into(), value: value.cloned(), time: 0 },
    );
    sim.run_for(away);
    sim.recover(500 * ROUND, |sim| {
        let (node, _) = sim.engines().find(|(_, replica)| replica.get(b"last") != value)?;
        Some(format!("{node} never stores {value:?}"))
    });
}
