//! Helpers for batches of seeded random runs, shared by all logs.

use std::ops::Range;

use synod_consensus::ReplicatedLog;
use synod_engine::{Invariants, NodeId, Sometimes};
use synod_log::Bounds;
use synod_sim::replicated::Replicated;
use synod_sim::{Mix, Plan, Report, Sim, Transport};

use super::{Cluster, Load, Register};

/// Creates a simulation of a replicated register on these nodes, under this load.
pub fn cluster<E: ReplicatedLog, I: Invariants<E> + Default>(
    plan: Plan,
    engines: impl IntoIterator<Item = (NodeId, E::Config)>,
    load: Load,
) -> Cluster<E, I> {
    Sim::new(plan, engines, Replicated::new(Register::default()), I::default(), load)
}

/// The voters of a new cluster: three or five.
pub fn voters(seed: u64) -> impl Iterator<Item = NodeId> + Clone + use<> {
    let count = [3, 5][(seed % 2) as usize];
    (1..=count).map(NodeId)
}

/// Bounds that cause frequent snapshots and retain little of the log.
pub fn short_logs(seed: u64) -> Bounds {
    Bounds {
        snapshot_every: 10 + seed % 90,
        keep_log_bytes: 15 * (seed % 20) as usize,
        max_cached_log_bytes: 40 * (seed % 7) as usize,
        ..Bounds::default()
    }
}

/// Like `short_logs`, with small messages and few appends in flight.
pub fn short_logs_and_messages(seed: u64) -> Bounds {
    Bounds {
        max_append_bytes: 64 << (seed % 12),
        max_in_flight_appends: 1 + (seed % 8) as usize,
        ..short_logs(seed)
    }
}

/// Selects faults by seed, so that a batch covers each kind.
pub fn faults(seed: u64) -> (Mix, Transport) {
    match seed % 3 {
        0 => (Mix::DEFAULT, Transport::Sessions),
        1 => (Mix::LOSSY, Transport::Datagrams),
        _ => (Mix::CRASHY, Transport::Sessions),
    }
}

/// Runs all seeds and returns the coverage points reached.
///
/// # Panics
/// If a run fails. The message is the report of the first failed run.
pub fn holds(seeds: Range<u64>, run: impl Fn(u64) -> Report) -> Sometimes {
    let mut all = Sometimes::default();
    for seed in seeds {
        let report = run(seed);
        assert!(report.verdict.is_sound(), "{report}");
        all.merge(&report.sometimes);
    }
    all
}

/// Asserts that a batch reached all these coverage points.
///
/// # Panics
/// With the first point that was not reached.
pub fn assert_reached(reached: &Sometimes, points: &[&str]) {
    for point in points {
        assert!(reached.count(point) > 0, "never: {point}");
    }
}
