//! Multicast with the settings of `synod chat` and one member behind a slow link.
//!
//! Members send a burst that overflows the link's queue. The group must stay together, every member
//! must deliver all messages in a time that suits the link's rate, and repairs must not flood the
//! link.

use std::time::Duration;

use synod_engine::{Engine, NodeId, Random};
use synod_multicast::{Bounded, Config, Order, Request, Rules};
use synod_sim::{Plan, Run, encoded_bytes};

use super::catch_up::Promise;
use super::checker::{Checker, Message};
use super::{Cluster, RECOVERS_WITHIN, apart};
use crate::slow_link::SlowLink;

const PAYLOAD_BYTES: u64 = 1_000;
/// The burst may take this many times as long as the link needs for it, and [`GRACE`].
const MAX_SLOWDOWN: u32 = 3;
const GRACE: Duration = Duration::from_secs(5);
/// The link may be offered this many times the bytes of the burst, with heartbeats and repairs.
const MAX_TRAFFIC: u64 = 6;

pub(super) fn run<R: Rules>(plan: Plan, rules: R) -> Run {
    let mut random = Random::new(plan.seed);
    let size = random.between(3, 5);
    let mut config = Config::with_rules(NodeId(1), (1..=size).map(NodeId), rules);
    config.silent_heartbeats = 50;
    let engines = (1..=size).map(NodeId).map(|node| (node, Config { node, ..config.clone() }));
    let plan = Plan { checkpoint_every: u64::MAX, ..plan };
    let checker = Checker::of(Bounded::of(&config), Promise::Nothing);
    let mut sim = Cluster::new(plan, engines, (), checker, ()).with_message_sizes(encoded_bytes);
    sim.run_for(Duration::from_secs(1));
    sim.recover(RECOVERS_WITHIN, |sim| apart(sim, size as usize));
    let Some(view) = sim.engine(NodeId(1)).map(|engine| engine.view().id) else {
        return sim.made();
    };

    // The lowest rate leaves room for data beside the heartbeats.
    let mut link = SlowLink::draw(&mut random, size, &[32_000, 125_000, 1_250_000]);
    link.limits.max_datagram_bytes = config.max_message_bytes;
    // A queue that delays heartbeats for the whole timeout of 2 s is a partition.
    link.limits.queue_bytes = link.limits.queue_bytes.min(link.limits.bytes_per_second as usize);
    for direction in link.directions {
        sim.limit_link(link.node, *direction, link.limits);
    }

    let senders = [link.draw_healthy(&mut random, size), NodeId(random.between(1, size))];
    let order = Order::ALL[random.below(Order::ALL.len() as u64) as usize];
    let messages = random.between(50, 600);
    for number in 1..=messages {
        let message = Message { number, order, uniform: false };
        let payload = message.payload(PAYLOAD_BYTES as usize);
        let cast = Request::Cast { order, uniform: false, payload };
        sim.request(senders[number as usize % 2], message.token(), cast);
    }

    // The slow member sends its half of the burst once to each other member.
    let halves = if senders[1] == link.node { size - 1 } else { 2 };
    let burst_bytes = messages * PAYLOAD_BYTES * halves / 2;
    let transfer_ms = burst_bytes * 1_000 / link.limits.bytes_per_second;
    let limit = GRACE + MAX_SLOWDOWN * Duration::from_millis(transfer_ms);
    let late = sim.still_missing(limit, |sim| {
        let (node, engine) =
            sim.engines().find(|(_, engine)| engine.counts().delivered < messages)?;
        let count = engine.counts().delivered;
        Some(format!("{node} delivered {count} of {messages} messages in {limit:?}"))
    });
    let split = sim.engines().find(|(_, engine)| engine.view().id != view);
    let split = split.map(|(node, engine)| format!("{node} moved to {}", engine.view()));
    let offered = link.directions.iter().map(|direction| sim.offered_bytes(link.node, *direction));
    let offered_bytes = offered.max().unwrap_or(0);
    let flood = (offered_bytes > MAX_TRAFFIC * burst_bytes)
        .then(|| format!("the link was offered {offered_bytes} bytes for {burst_bytes}"));
    if let Some(detail) = split.or(late).or(flood)
        && sim.verdict().is_sound()
    {
        sim.stuck(format!("{detail}, while {link}"));
    }

    sim.recover(RECOVERS_WITHIN, |sim| apart(sim, size as usize));
    sim.check_history();
    sim.made()
}
