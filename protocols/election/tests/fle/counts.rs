//! Counts the messages of an election in which all nodes begin together, with equal histories, on
//! lossless links.

use std::collections::BTreeSet;

use synod_election::fle::{Notification, State};
use synod_engine::Random;
use synod_sim::{Mix, Span};
use synod_trials::elections::fle;

use crate::fle::harness::{FleNode as _, Harness, idle};

/// A message in flight: sender, receiver and content.
type Flying = (u64, u64, Notification);

/// The number of messages that n nodes send until none is in flight. `next` chooses the delivery
/// order.
fn messages(n: u64, mut next: impl FnMut(&[Flying]) -> usize) -> u64 {
    let mut nodes: Vec<Harness> = (1..=n).map(|id| idle(id, n)).collect();
    let mut flying: Vec<Flying> = Vec::new();
    let mut sent = 0;
    let mut send = |flying: &mut Vec<Flying>, from, outputs: Vec<(u64, Notification)>| {
        sent += outputs.len() as u64;
        flying.extend(outputs.into_iter().map(|(to, notification)| (from, to, notification)));
    };
    for id in 1..=n {
        let outputs = nodes[id as usize - 1].looks(5);
        send(&mut flying, id, outputs.sent());
    }
    while !flying.is_empty() {
        let position = next(&flying);
        let (from, to, notification) = flying.remove(position);
        let outputs = nodes[to as usize - 1].receive(from, notification);
        send(&mut flying, to, outputs.sent());
    }
    assert!(
        nodes
            .iter()
            .all(|node| node.is() == (State::Looking, 1, Some(n)) && node.view().is_closing)
    );
    sent
}

const fn least(n: u64) -> u64 {
    (n - 1) * (2 * n - 1)
}

const fn most(n: u64) -> u64 {
    (n - 1) * n * (n + 1) / 2
}

#[test]
fn where_the_best_vote_always_comes_first_each_node_changes_its_mind_once() {
    for (n, count) in [(3, 10), (5, 36), (7, 78), (9, 136)] {
        assert_eq!((fle::best_first(n), least(n)), (count, count), "{n} nodes");
    }
}

#[test]
fn where_the_worst_vote_always_comes_first_each_node_votes_for_all_better_ones() {
    for (n, count) in [(3, 12), (5, 60), (7, 168), (9, 360)] {
        assert_eq!((fle::worst_first(n), most(n)), (count, count), "{n} nodes");
    }
}

/// Any link that is busy delivers next with the same chance: exponential delays, first in, first out.
#[test]
fn with_exponential_delays_the_mean_is_as_published() {
    const RUNS: u64 = 1000;
    let mut random = Random::new(1);
    let mut any_link = |flying: &[Flying]| {
        let links: BTreeSet<_> = flying.iter().map(|(from, to, _)| (from, to)).collect();
        let link = links.iter().nth(random.below(links.len() as u64) as usize).copied();
        flying.iter().position(|(from, to, _)| link == Some((from, to))).unwrap()
    };
    for (n, mean) in [(3, 11), (5, 46), (7, 109)] {
        let mut total = 0;
        for _ in 0..RUNS {
            let count = messages(n, &mut any_link);
            assert!((least(n)..=most(n)).contains(&count), "{n} nodes sent {count} messages");
            total += count;
        }
        let found = (total + RUNS / 2) / RUNS;
        assert!(found.abs_diff(mean) <= 1, "{n} nodes: a mean of {found}, published {mean}");
    }
}

#[test]
fn in_the_simulator_a_start_takes_between_the_least_and_the_most() {
    let apart =
        Mix { delay: Span::micros(100, 40_000), jitter: Span::micros(0, 20_000), ..Mix::CALM };
    let equal = Mix { delay: Span::millis(5, 5), jitter: Span::NONE, ..Mix::CALM };
    for mix in [Mix::CALM, apart, equal] {
        for n in [3, 5, 7] {
            for seed in 0..50 {
                let count = fle::together(n, &mix, seed);
                assert!((least(n)..=most(n)).contains(&count), "{n} nodes, seed {seed}: {count}");
            }
        }
    }
}
