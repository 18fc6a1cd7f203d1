//! Membership with default settings and one member behind a slow link.
//!
//! The slow member may suspect all others, and may be declared dead itself. The healthy members
//! must never declare each other dead, and must still notice a crash.

use std::time::Duration;

use synod_detector::{Config, Health, Rules, Sanity, Swim};
use synod_engine::{Engine, NodeId, Random};
use synod_sim::{Plan, Run, Sim, encoded_bytes};

use crate::slow_link::SlowLink;

/// The time for which the healthy members are watched.
const WATCHED: Duration = Duration::from_secs(30);
/// The time limit for noticing a crash: twice an unconfirmed suspicion.
const DETECTION: Duration = Duration::from_secs(10);
const RECOVERY: Duration = Duration::from_secs(60);

type Group<R> = Sim<Swim<R>, (), Sanity, ()>;

pub(super) fn run<R: Rules>(plan: Plan, rules: R) -> Run {
    let mut random = Random::new(plan.seed);
    let size = random.between(4, 12);
    let config = Config::with_rules(NodeId(1), [NodeId(1)], rules);
    let engines = (1..=size).map(NodeId).map(|node| (node, Config { node, ..config.clone() }));
    let mut sim =
        Group::new(plan, engines, (), Sanity::default(), ()).with_message_sizes(encoded_bytes);
    sim.recover(RECOVERY, |sim| incomplete(sim, size));

    // The lower rates are too low even for the probes of an idle member.
    let mut link = SlowLink::draw(&mut random, size, &[100, 300, 600, 1_000, 3_000]);
    if random.chance(300_000) {
        // Probes pass only while they carry few updates.
        link.limits.max_datagram_bytes = random.between(15, 60) as usize;
    }
    for direction in link.directions {
        sim.limit_link(link.node, *direction, link.limits);
    }

    if sim.run_until(WATCHED, |sim| false_death(sim, link.node).is_some()) {
        let detail = false_death(&sim, link.node).expect("it was just found");
        sim.stuck(format!("{detail}, though only {link}"));
    }

    let victim = link.draw_healthy(&mut random, size);
    sim.crash(victim);
    let unnoticed = sim.still_missing(DETECTION, |sim| {
        let mut healthy = sim.engines().filter(|(node, _)| *node != link.node);
        let (node, _) =
            healthy.find(|(_, swim)| swim.health(victim).is_some_and(Health::is_live))?;
        Some(format!("{node} has not noticed that {victim} crashed, while {link}"))
    });
    if let Some(detail) = unnoticed {
        sim.stuck(detail);
    }

    sim.recover(RECOVERY, |sim| incomplete(sim, size));
    sim.check_history();
    sim.made()
}

/// Names a healthy member that another one has declared dead.
fn false_death<R: Rules>(sim: &Group<R>, slow: NodeId) -> Option<String> {
    sim.engines().filter(|(node, _)| *node != slow).find_map(|(node, swim)| {
        let mut others = swim.members().filter(|member| member.node != slow);
        let dead = others.find(|member| member.health == Health::Dead)?;
        Some(format!("{node} declared {} dead", dead.node))
    })
}

/// Names a member that does not see all others alive.
fn incomplete<R: Rules>(sim: &Group<R>, size: u64) -> Option<String> {
    let (node, swim) = sim.engines().find(|(_, swim)| swim.view().alive as u64 != size - 1)?;
    Some(format!("{node} does not see all {size} alive: {}", swim.view()))
}
