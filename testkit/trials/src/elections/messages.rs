//! The number of messages of each election, compared with theory.

use synod_election::maximum::Direction;
use synod_election::ring::Variant;

use super::{bully, failover, fle, logs, maximum, ring};

/// An election scenario among n nodes, on lossless links. Heartbeats are not counted.
pub struct Case {
    /// The algorithm's name.
    pub election: &'static str,
    /// Description of the scenario.
    pub when: &'static str,
    /// The theoretical message count, as a formula.
    pub formula: &'static str,
    /// Evaluates the formula for a number of nodes.
    pub expected: fn(u64) -> f64,
    /// Measures the message count for a number of nodes.
    pub counted: fn(u64) -> f64,
}

/// Ring size from which the mean is sampled instead of taken over all orders.
const MANY: u64 = 8;
/// Number of sampled ring orders.
const SOME: usize = 500;
/// Number of gossip runs averaged.
const SPREADS: u64 = 1000;

pub const CASES: [Case; 14] = [
    Case {
        election: "bully",
        when: "the leader has died; the next highest misses it",
        formula: "n-1",
        expected: |n| real(n - 1),
        counted: |n| real(bully::messages(n, n - 1).iter().sum()),
    },
    Case {
        election: "bully",
        when: "the lowest does",
        formula: "n²-n-1",
        expected: |n| real(n * n - n - 1),
        counted: |n| real(bully::messages(n, 1).iter().sum()),
    },
    Case {
        election: "Chang-Roberts",
        when: "all begin; ids rise along the ring",
        formula: "2n-1 and n",
        expected: |n| real(3 * n - 1),
        counted: |n| real(ring::passes_of_all(&[ring::rising(n)]).iter().sum()),
    },
    Case {
        election: "Chang-Roberts",
        when: "mean over all orders",
        formula: "n(1 + 1/2 + … + 1/n) and n",
        expected: |n| (1..=n).map(|k| real(n) / real(k)).sum::<f64>() + real(n),
        counted: mean_ring,
    },
    Case {
        election: "Chang-Roberts",
        when: "ids fall",
        formula: "n(n+1)/2 and n",
        expected: |n| real(n * (n + 1) / 2 + n),
        counted: |n| real(ring::passes_of_all(&[ring::falling(n)]).iter().sum()),
    },
    Case {
        election: "LeLann",
        when: "any number begins",
        formula: "n² and n",
        expected: |n| real(n * n + n),
        counted: |n| real(ring::passes(Variant::LeLann, &ring::rising(n), &[1]).iter().sum()),
    },
    Case {
        election: "gossiped maximum",
        when: "push, until all have heard; mean",
        formula: "about n(log2 n + ln n)",
        expected: |n| real(n) * (real(n).log2() + real(n).ln()),
        counted: mean_spread,
    },
    Case {
        election: "fast leader election",
        when: "all begin, with equal histories; the best vote comes first",
        formula: "(n-1)(2n-1)",
        expected: |n| real((n - 1) * (2 * n - 1)),
        counted: |n| real(fle::best_first(n)),
    },
    Case {
        election: "fast leader election",
        when: "the worst vote comes first",
        formula: "(n-1)n(n+1)/2",
        expected: |n| real((n - 1) * n * (n + 1) / 2),
        counted: |n| real(fle::worst_first(n)),
    },
    Case {
        election: "ZAB's",
        when: "and then, until all follow",
        formula: "7(n-1)",
        expected: |n| real(7 * (n - 1)),
        counted: |n| real(logs::zab(n)),
    },
    Case {
        election: "Redis Cluster's",
        when: "one of n primaries has died",
        formula: "2n-1",
        expected: |n| real(2 * n - 1),
        counted: |n| real(failover::messages(n).iter().sum()),
    },
    Case {
        election: "Raft's",
        when: "one asks by itself, first for pre-votes",
        formula: "4(n-1)",
        expected: |n| real(4 * (n - 1)),
        counted: |n| real(logs::raft(n)[0]),
    },
    Case {
        election: "Raft's",
        when: "one asks, told to take over: no pre-votes",
        formula: "2(n-1)",
        expected: |n| real(2 * (n - 1)),
        counted: |n| real(logs::raft(n)[1]),
    },
    Case {
        election: "Multi-Paxos's",
        when: "one asks",
        formula: "2(n-1)",
        expected: |n| real(2 * (n - 1)),
        counted: |n| real(logs::multi_paxos(n)[0]),
    },
];

fn real(count: u64) -> f64 {
    count as f64
}

fn mean_ring(n: u64) -> f64 {
    let orders = if n < MANY { ring::orders(n, n - 1) } else { ring::some_orders(n, SOME) };
    real(ring::passes_of_all(&orders).iter().sum()) / orders.len() as f64
}

fn mean_spread(n: u64) -> f64 {
    let messages = |seed| maximum::spread(Direction::Push, n, seed).messages;
    real((0..SPREADS).map(messages).sum()) / real(SPREADS)
}
