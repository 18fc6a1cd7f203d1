//! A slow link keeps its rate, its queue and its limit on datagrams, and changes no other run.

use std::time::Duration;

use synod_engine::{LinkState, NodeId, Token};
use synod_sim::{LinkDirection, LinkLimits, Mix, Plan, Report, Sim, Transport};

use crate::toy::{self, Ask, Promises, Toy};

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const C: NodeId = NodeId(3);
const SECOND: Duration = Duration::from_secs(1);

type Toys = Sim<Toy, (), Promises, ()>;

/// Three idle nodes, whose messages take 1,000 bytes with their headers. The link of B carries ten
/// of them a second.
fn limited(transport: Transport, direction: LinkDirection, change: fn(&mut LinkLimits)) -> Toys {
    let plan = Plan { mix: Mix::CALM, transport, ..Plan::default() };
    let mut sim =
        Toys::new(plan, toy::idle(3), (), Promises::default(), ()).with_message_sizes(|_| 960);
    sim.run_for(SECOND);
    let mut limits = LinkLimits::new(10_000);
    change(&mut limits);
    sim.limit_link(B, direction, limits);
    sim
}

/// Makes `node` send `count` messages to each other node, in one lane.
fn burst(sim: &mut Toys, node: NodeId, count: u64) {
    (1..=count).for_each(|number| sim.request(node, Token(number), Ask::Keep(2 * number)));
}

fn received(sim: &Toys, by: NodeId, from: NodeId) -> usize {
    sim.engine(by).expect("up").promised.iter().filter(|(sender, _)| *sender == from).count()
}

#[test]
fn sessions_share_the_rate_and_lose_nothing() {
    let mut sim = limited(Transport::Sessions, LinkDirection::Inbound, |_| {});
    [A, B, C].into_iter().for_each(|node| burst(&mut sim, node, 100));
    sim.run_for(2 * SECOND + SECOND / 20);
    assert_eq!([received(&sim, B, A), received(&sim, B, C)], [10, 10]);
    assert_eq!([received(&sim, A, B), received(&sim, A, C)], [100, 100]);
    assert_eq!(sim.offered_bytes(B, LinkDirection::Inbound), 200_000);

    sim.heal();
    sim.run_for(SECOND / 5);
    assert_eq!([received(&sim, B, A), received(&sim, B, C)], [100, 100]);
}

#[test]
fn an_outbound_limit_covers_the_messages_to_all_peers() {
    let mut sim = limited(Transport::Sessions, LinkDirection::Outbound, |_| {});
    [A, B].into_iter().for_each(|node| burst(&mut sim, node, 100));
    sim.run_for(2 * SECOND + SECOND / 20);
    assert_eq!([received(&sim, A, B), received(&sim, C, B), received(&sim, B, A)], [10, 10, 100]);
}

#[test]
fn a_full_queue_drops_datagrams() {
    let mut sim =
        limited(Transport::Datagrams, LinkDirection::Inbound, |limits| limits.queue_bytes = 5_000);
    burst(&mut sim, A, 20);
    sim.run_for(10 * SECOND);
    assert_eq!([received(&sim, B, A), received(&sim, C, A)], [5, 20]);
}

#[test]
fn only_datagrams_above_the_limit_are_dropped() {
    let arrived = |transport, change| {
        let mut sim = limited(transport, LinkDirection::Inbound, change);
        burst(&mut sim, A, 1);
        sim.run_for(SECOND);
        received(&sim, B, A)
    };
    assert_eq!(arrived(Transport::Datagrams, |limits| limits.max_datagram_bytes = 960), 1);
    assert_eq!(arrived(Transport::Datagrams, |limits| limits.max_datagram_bytes = 959), 0);
    assert_eq!(arrived(Transport::Sessions, |limits| limits.max_datagram_bytes = 959), 1);
}

#[test]
fn a_full_send_buffer_ends_the_session_and_frees_the_link() {
    let mut sim = limited(Transport::Sessions, LinkDirection::Inbound, |limits| {
        limits.send_buffer_bytes = 50_000;
    });
    burst(&mut sim, A, 60);
    sim.run_for(SECOND);
    assert_eq!(sim.report().counts.sessions_lost, 1);
    assert_eq!(sim.engine(B).unwrap().links[&A].0, LinkState::Opened);

    // The five seconds of backlog are gone with their session.
    let before = received(&sim, B, A);
    sim.request(A, Token(0), Ask::Keep(1_000));
    sim.run_for(SECOND / 8);
    assert_eq!(received(&sim, B, A), before + 1);
}

fn busy_run(seed: u64, mix: Mix, has_sizes: bool) -> Report {
    let plan = Plan { seed, mix, ..Plan::default() };
    let sim = Toys::new(plan, toy::configs(3), (), Promises::default(), ());
    if has_sizes { sim.with_message_sizes(|_| 200) } else { sim }.run()
}

#[test]
fn message_sizes_alone_change_no_run() {
    for seed in 0..5 {
        assert_eq!(busy_run(seed, Mix::DEFAULT, true), busy_run(seed, Mix::DEFAULT, false));
    }
}

#[test]
fn congested_runs_are_sound_and_repeatable_and_reach_every_limit() {
    let reports = Vec::from_iter((0..10).map(|seed| busy_run(seed, Mix::CONGESTED, true)));
    for report in &reports {
        assert!(report.verdict.is_sound(), "{report}");
        assert_eq!(*report, busy_run(report.seed, Mix::CONGESTED, true));
    }
    for point in
        ["datagram too large for a link", "datagram dropped by a full queue", "send buffer full"]
    {
        assert!(reports.iter().any(|report| report.sometimes.count(point) > 0), "never: {point}");
    }
}
