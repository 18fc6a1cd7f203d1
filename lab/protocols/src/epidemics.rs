//! Gossip protocols, and the measurement of how one update spreads.

pub(crate) mod anti_entropy;
pub(crate) mod rumors;
pub(crate) mod swim;

use std::time::Duration;

use serde_json::{Value, json};
use synod_engine::{NodeId, SmallSet};
use synod_lab::{Setting, Setup};
use synod_sim::{Odds, Plan, Transport};

/// Length of a gossip round, and of SWIM's protocol period.
const ROUND_MS: u64 = 1000;

/// Maximum number of points of a curve. Later changes move its last point.
const MAX_POINTS: usize = 200;

const NODES: Setting = Setting::number("nodes", "Nodes", 3, 50, 50);

pub(crate) const LOSS: Setting = Setting::number("loss", "Loss (%)", 0, 50, 0);

/// A plan that loses the share of messages that [`LOSS`] gives.
pub(crate) fn plan(setup: &Setup) -> Plan {
    let mut plan = setup.plan(Transport::Datagrams);
    let ppm = setup.number("loss") as u32 * 10_000;
    plan.mix.loss = Odds { runs_ppm: 1_000_000, low_ppm: ppm, high_ppm: ppm };
    plan
}

/// A count over time.
#[derive(Default)]
struct Curve {
    /// The time of each change, and the count from then on.
    points: Vec<(Duration, usize)>,
}

impl Curve {
    fn record(&mut self, now: Duration, count: usize) {
        if self.points.last().is_none_or(|(_, last)| *last != count) {
            self.points.truncate(MAX_POINTS - 1);
            self.points.push((now, count));
        }
    }

    /// The time from the first point to `time`, in rounds with two decimals.
    fn rounds(&self, time: Duration) -> f64 {
        let start = self.points.first().map_or(time, |(start, _)| *start);
        ((time - start).as_millis() as u64 * 100 / ROUND_MS) as f64 / 100.0
    }

    /// Pairs of round and count, extended to `now`.
    fn to_json(&self, now: Duration) -> Value {
        let end = self.points.last().map(|(_, count)| (now, *count));
        let points = self.points.iter().copied().chain(end);
        points.map(|(time, count)| json!([self.rounds(time), count])).collect()
    }
}

/// The progress of the latest update.
#[derive(Default)]
struct Spread {
    informed: SmallSet<NodeId>,
    /// Messages that carried the update.
    copies: u64,
    curve: Curve,
}

impl Spread {
    /// An update that only `origin` has.
    fn starting_at(origin: NodeId) -> Self {
        Self { informed: [origin].into(), ..Self::default() }
    }

    fn sample(&mut self, now: Duration) {
        self.curve.record(now, self.informed.len());
    }

    /// The paper's measures. The residue is the number of running nodes without the update.
    fn to_json(&self, now: Duration, running: usize) -> Value {
        json!({
            "running": running,
            "informed": self.informed.len(),
            "residue": running.saturating_sub(self.informed.len()),
            "copies": self.copies,
            "rounds": self.curve.rounds(now),
            "last_change": self.curve.points.last().map(|(time, _)| self.curve.rounds(*time)),
            "curve": self.curve.to_json(now),
        })
    }
}
