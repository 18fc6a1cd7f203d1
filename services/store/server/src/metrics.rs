//! The store's metrics in `/metrics`.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use synod_store_core::{Error, TimedAnswer, View};

/// Clones count together.
#[derive(Clone, Default)]
pub(crate) struct Metrics {
    counters: [Counter; COUNTERS.len()],
    gauges: [Gauge; GAUGES.len()],
}

const COUNTERS: [(&str, &str); 3] = [
    ("synod_store_calls_done", "Calls that this node coordinated and that reached their quorum"),
    ("synod_store_calls_refused", "Calls that changed nothing"),
    ("synod_store_calls_unknown", "Writes that may be on fewer than W nodes"),
];

const GAUGES: [(&str, &str); 5] = [
    ("synod_store_keys", "Keys of which this node has a copy"),
    ("synod_store_tombstones", "Tombstones on this node"),
    ("synod_store_hints", "Rows that this node has yet to hand off"),
    ("synod_store_round", "Rounds of repair that have ended"),
    ("synod_store_nodes_in_trouble", "Nodes that are down, or whose disk, clock or ring is wrong"),
];

impl Metrics {
    pub(crate) fn register(&self, registry: &mut Registry) {
        for ((name, help), counter) in COUNTERS.into_iter().zip(self.counters.clone()) {
            registry.register(name, help, counter);
        }
        for ((name, help), gauge) in GAUGES.into_iter().zip(self.gauges.clone()) {
            registry.register(name, help, gauge);
        }
    }

    pub(crate) fn count(&self, answer: &Result<TimedAnswer, Error>) {
        let [done, refused, unknown] = &self.counters;
        match answer {
            Ok(_) => done.inc(),
            Err(Error::Invalid(_) | Error::Unavailable(_)) => refused.inc(),
            Err(Error::Unknown(_)) => unknown.inc(),
        };
    }

    pub(crate) fn show(&self, View { node, ring, nodes }: &View) {
        let [keys, tombstones, hints, round, in_trouble] = &self.gauges;
        if let Some(own) =
            nodes.iter().find(|view| view.node == *node).and_then(|view| view.holdings)
        {
            keys.set(own.keys as i64);
            tombstones.set(own.tombstones as i64);
            hints.set(own.hints as i64);
        }
        round.set(ring.round as i64);
        in_trouble.set(
            nodes.iter().filter(|view| view.trouble.is_some() && ring.epoch > 0).count() as i64,
        );
    }
}
