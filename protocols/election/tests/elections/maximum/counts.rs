//! Counts the rounds until all nodes know the highest id, on lossless links.

use synod_election::maximum::{Direction, Maximum, Timer};
use synod_engine::{Input, NodeId};
use synod_stage::Stepper;
use synod_trials::elections::maximum::{configs, know, spread};

use crate::elections::harness::recover;

const DIRECTIONS: [Direction; 3] = [Direction::Push, Direction::Pull, Direction::PushPull];

/// The mean over some seeds, in tenths.
fn mean(seeds: u64, tenths: impl Fn(u64) -> u64) -> u64 {
    (0..seeds).map(tenths).sum::<u64>() / seeds
}

/// Tenths of rounds needed when all nodes call at the same moment and receive afterwards.
fn in_step(direction: Direction, nodes: u64, seed: u64) -> u64 {
    let node =
        |(id, config): (NodeId, _)| recover::<Maximum>(config, []).with_seed(seed << 32 | id.0);
    let mut cluster: Vec<_> = configs(direction, nodes).map(node).collect();
    for round in 0.. {
        if know(cluster.iter().map(|node| &node.engine), nodes) == nodes {
            return 10 * round;
        }
        let call = |node: &mut Stepper<Maximum>| node.step(Input::Timer(Timer::Round)).sent().pop();
        let calls: Vec<_> = cluster.iter_mut().map(call).collect();
        let mut answers = Vec::new();
        for (from, call) in (1..).zip(calls) {
            let (to, call) = call.expect("one call a round");
            let outputs = cluster[to as usize - 1].receive(from, call);
            answers.extend(outputs.sent().into_iter().map(|(caller, answer)| (to, caller, answer)));
        }
        for (from, to, answer) in answers {
            cluster[to as usize - 1].receive(from, answer);
        }
    }
    unreachable!("there is always another round")
}

/// Within half a round of what is expected of each size.
fn assert_near<const N: usize>(direction: Direction, found: [u64; N], expected: [u64; N]) {
    let is_near = found.iter().zip(expected).all(|(found, expected)| found.abs_diff(expected) <= 5);
    assert!(is_near, "{direction:?}: {found:?} tenths of a round, not {expected:?}");
}

/// Push takes slightly more than log2 n + ln n rounds, as Pittel proved for rumor spreading.
#[test]
#[ignore = "ci: computes for several seconds"]
fn rounds_grow_logarithmically_with_the_cluster() {
    for (direction, expected) in
        DIRECTIONS.into_iter().zip([[61, 119, 180], [52, 98, 137], [32, 60, 80]])
    {
        let found = [(10, 100), (100, 50), (1000, 10)]
            .map(|(nodes, seeds)| mean(seeds, |seed| in_step(direction, nodes, seed)));
        assert_near(direction, found, expected);
    }
}

#[test]
fn staggered_calls_need_fewer_rounds() {
    for (direction, expected) in DIRECTIONS.into_iter().zip([[43, 99], [36, 69], [19, 43]]) {
        let found = [10, 100].map(|nodes| mean(20, |seed| spread(direction, nodes, seed).tenths));
        assert_near(direction, found, expected);
    }
}
