//! Measures how often a read misses the preceding write, and the latency of each tuning.
//!
//! A client writes at one node, waits, and reads at another. There are no failures. A message takes
//! 0.2 ms, and one in twenty up to 20 ms more. A disk takes up to 1 ms. This is the question of
//! Bailis et al., "Probabilistically Bounded Staleness" (2012), measured on the engine itself.

use std::time::Duration;

use synod_engine::NodeId;
use synod_sim::{Mix, Odds, Plan, Span};
use synod_store_core::{Call, Command, Config, Conflicts, Keyspace, Level, Operation, Tuning};

use crate::cluster::Cluster;

/// Delays between a write's acknowledgement and the read.
pub const AFTER_MS: [u64; 4] = [0, 5, 10, 25];

/// The usual choices of N, W and R.
pub const TUNINGS: [[u8; 3]; 9] = [
    [3, 1, 1],
    [3, 1, 2],
    [3, 2, 1],
    [3, 2, 2],
    [3, 3, 1],
    [3, 1, 3],
    [5, 1, 1],
    [5, 2, 2],
    [5, 3, 3],
];

const NODES: u64 = 5;

const MIX: Mix = Mix {
    delay: Span::micros(200, 200),
    jitter: Span::micros(100, 100),
    late: Odds { runs_ppm: 1_000_000, low_ppm: 50_000, high_ppm: 50_000 },
    late_by: Span::millis(20, 20),
    ..Mix::CALM
};

#[derive(Clone, Debug)]
pub struct Staleness {
    /// The number of stale reads for each of [`AFTER_MS`].
    pub stale: [u32; 4],
    /// The mean time of a write.
    pub write: Duration,
    /// The mean time of a read.
    pub read: Duration,
}

/// Runs `pairs` pairs of a write and a read for each of [`AFTER_MS`].
///
/// # Panics
/// If the tuning is invalid for five nodes, or `pairs` is 0.
pub fn measure([n, w, r]: [u8; 3], pairs: u32, seed: u64) -> Staleness {
    let config = Config { partition_bits: 4, ..Config::new(NodeId(0)) };
    let plan = Plan { seed, mix: MIX, ..Plan::default() };
    let mut cluster = Cluster::new(plan, config, NODES, NODES, Vec::new());
    cluster.sim.run_for(Duration::from_secs(10));
    let keyspace = Keyspace { name: "k".into(), n, conflicts: Conflicts::Siblings };
    cluster.world.borrow_mut().ring.obey(Command::Create(keyspace)).expect("the store has begun");
    cluster.sim.run_for(Duration::from_secs(10));
    let tuning = Tuning { w: Level::Count(w), r: Level::Count(r), is_sloppy: false };
    let (mut stale, [mut write, mut read]) = ([0; 4], [Duration::ZERO; 2]);
    for pair in 0..4 * u64::from(pairs) {
        let mut call = |node: u64, operation, rest_ms, sum: &mut Duration| {
            let begin = cluster.sim.now();
            let answer =
                cluster.call(1 + node % NODES, Call { keyspace: "k".into(), operation, tuning });
            *sum += cluster.sim.now() - begin;
            cluster.sim.run_for(Duration::from_millis(rest_ms));
            answer.expect("nothing fails")
        };
        let (key, column) = (pair.to_string(), pair as usize % 4);
        let put =
            Operation::Put { key: key.clone().into(), value: Some("v".into()), context: None };
        call(pair, put, AFTER_MS[column], &mut write);
        let answer = call(pair + 1, Operation::Get(key.into()), 25, &mut read);
        stale[column] += u32::from(answer.entries[0].values.is_empty());
    }
    Staleness { stale, write: write / (4 * pairs), read: read / (4 * pairs) }
}
