//! Rumors with one node behind a slow link, which carries no datagram above the configured size.
//!
//! Every healthy node must receive every rumor, and must stop spreading it although the slow node
//! answers late or never. No datagram may be too large for the link.

use synod_engine::{Engine, NodeId, Random, Token};
use synod_gossip::{Config, Gossip, Request, Rules, Sanity, Stop};
use synod_sim::{Plan, Run, Sim, encoded_bytes};

use super::ROUND;
use crate::slow_link::SlowLink;

/// The time limit for spreading all rumors, in rounds.
const MAX_ROUNDS: u32 = 300;

pub(super) fn run<R: Rules>(plan: Plan, rules: R) -> Run {
    let mut random = Random::new(plan.seed);
    let size = random.between(4, 20);
    let mut config = Config::with_rules(NodeId(1), (1..=size).map(NodeId), rules);
    config.round_ms = ROUND.as_millis() as u64;
    // Rumors miss a node with some probability. This counter makes that negligible.
    config.stop = Stop::Counter(10);
    let engines = (1..=size).map(NodeId).map(|node| (node, Config { node, ..config.clone() }));
    // The link checks the size of the packets, with their encoding.
    let sanity = Sanity::new(config.max_rumors, usize::MAX);
    let mut sim = Sim::<Gossip<R>, (), _, ()>::new(plan, engines, (), sanity, ())
        .with_message_sizes(encoded_bytes);
    sim.run_for(ROUND);

    let mut link = SlowLink::draw(&mut random, size, &[300, 2_000, 8_000]);
    link.limits.max_datagram_bytes = config.max_packet_bytes;
    for direction in link.directions {
        sim.limit_link(link.node, *direction, link.limits);
    }

    let rumors = random.between(1, 30);
    for number in 0..rumors {
        let content = vec![number as u8; random.between(0, config.max_rumor_bytes as u64) as usize];
        let origin = link.draw_healthy(&mut random, size);
        sim.request(origin, Token(number), Request::Start(content.into()));
        sim.run_for(ROUND / 2);
    }
    let unfinished = sim.still_missing(MAX_ROUNDS * ROUND, |sim| {
        let mut healthy = sim.engines().filter(|(node, _)| *node != link.node);
        let (node, gossip) = healthy.find(|(_, gossip)| gossip.view().cold as u64 != rumors)?;
        Some(format!("of {rumors} rumors, {node} has {}, while {link}", gossip.view()))
    });
    let was_too_large = sim.report().sometimes.count("datagram too large for a link") > 0;
    let too_large = was_too_large.then(|| format!("a datagram was too large, while {link}"));
    if let Some(detail) = too_large.or(unfinished)
        && sim.verdict().is_sound()
    {
        sim.stuck(detail);
    }
    sim.check_history();
    sim.made()
}
