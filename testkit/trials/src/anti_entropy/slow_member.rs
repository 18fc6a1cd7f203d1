//! A replicated table with default settings and one node behind a slow link, which carries no
//! datagram above the configured size.
//!
//! A burst of writes overflows the link's queue. The healthy nodes must agree soon. The slow node
//! must catch up over its slow link, in a time that is proportional to the size of the table.

use std::time::Duration;

use synod_engine::{NodeId, Random, Token};
use synod_gossip::anti_entropy::{Config, Request, Rules, Sanity};
use synod_sim::{Plan, Run, encoded_bytes};

use super::{Group, ROUND};
use crate::slow_link::SlowLink;

/// The time limit for the healthy nodes, in rounds.
const MAX_ROUNDS: u32 = 100;
/// The slow node may take this many times as long as its link needs for the table.
const MAX_SLOWDOWN: u32 = 10;

pub(super) fn run<R: Rules>(plan: Plan, rules: R) -> Run {
    let mut random = Random::new(plan.seed);
    let size = random.between(3, 8);
    let config = Config::with_rules(NodeId(1), (1..=size).map(NodeId), rules);
    let engines = (1..=size).map(NodeId).map(|node| (node, Config { node, ..config.clone() }));
    let mut sim =
        Group::new(plan, engines, (), Sanity::default(), ()).with_message_sizes(encoded_bytes);
    sim.run_for(ROUND);

    // Exchanges do not back off, so the link must carry two full packets in each round.
    let mut link = SlowLink::draw(&mut random, size, &[12_000, 32_000, 125_000]);
    link.limits.max_datagram_bytes = config.max_packet_bytes;
    for direction in link.directions {
        sim.limit_link(link.node, *direction, link.limits);
    }

    let keys = random.between(10, 150);
    let mut table_bytes = 0;
    for key in 0..keys {
        let value_bytes = random.between(0, 800);
        let value = Some(vec![key as u8; value_bytes as usize].into());
        let write = Request::Write { key: key.to_string().into(), value, time: 1 };
        sim.request(link.draw_healthy(&mut random, size), Token(key), write);
        table_bytes += value_bytes;
    }

    let transfer = Duration::from_millis(table_bytes * 1_000 / link.limits.bytes_per_second);
    let healthy_limit = MAX_ROUNDS * ROUND;
    let slow_limit = healthy_limit + MAX_SLOWDOWN * transfer;
    for (limit, excused) in [(healthy_limit, Some(link.node)), (slow_limit, None)] {
        let lacking = sim.still_missing(limit, |sim| {
            sim.engines().filter(|(node, _)| Some(*node) != excused).find_map(|(node, replica)| {
                let count = replica.values().count() as u64;
                (count < keys).then(|| format!("{node} has {count} of {keys} keys after {limit:?}"))
            })
        });
        if let Some(detail) = lacking {
            sim.stuck(format!("{detail}, while {link}"));
        }
    }
    sim.check_history();
    sim.made()
}
