//! Warns when nodes are so far apart that a lost packet looks like a dead leader.
//!
//! A TCP retransmission arrives two or three round trips late. With timeouts shorter than a few
//! round trips, packet loss causes repeated elections although no node is down.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use synod_engine::{NodeId, Sound};
use synod_engines::knobs::LogKnobs;
use synod_engines::{EngineName, Wired, with_engine};
use synod_log::Part;

/// Minimum leader timeout, in round trips.
const PATIENCE_ROUND_TRIPS: u32 = 5;

/// Watches how far away the peers of a node are.
#[derive(Debug)]
pub struct Distance {
    engine: EngineName,
    /// The log's leader timeout.
    patience: Duration,
    /// The round-trip time of the last warning about each peer.
    told: Mutex<BTreeMap<NodeId, Duration>>,
}

impl Distance {
    /// For a node on this log.
    #[must_use]
    pub fn new(engine: EngineName, knobs: &LogKnobs) -> Self {
        // The membership does not affect the timeout.
        let part = Part::founder(NodeId(1), [NodeId(1)]);
        let patience = with_engine!(engine, Log => Log::patience(&Log::config(part, knobs, Sound)));
        Self { engine, patience, told: Mutex::default() }
    }

    /// Records a round-trip time to `peer`. Warns if it is too long, and again only if it doubles.
    pub fn hear(&self, peer: NodeId, round_trip: Duration) {
        let Some(advice) = self.advice(round_trip) else { return };
        let mut told = self.told.lock().unwrap_or_else(PoisonError::into_inner);
        if told.get(&peer).is_some_and(|before| round_trip < 2 * *before) {
            return;
        }
        told.insert(peer, round_trip);
        tracing::warn!(%peer, round_trip_ms = round_trip.as_millis() as u64, "{advice}");
    }

    /// Suggests settings for this round-trip time, if the configured ones are too short.
    fn advice(&self, round_trip: Duration) -> Option<String> {
        if self.patience >= PATIENCE_ROUND_TRIPS * round_trip {
            return None;
        }
        let heartbeat_ms = (round_trip.as_millis() as u64 * 3 / 2).next_multiple_of(10);
        let (shortest, longest) = (10 * heartbeat_ms, 20 * heartbeat_ms);
        let limits = match self.engine {
            EngineName::Raft | EngineName::Paxos => {
                format!("election_timeout_min_ms = {shortest}, election_timeout_max_ms = {longest}")
            }
            EngineName::Zab => format!("sync_limit_ms = {shortest}, init_limit_ms = {longest}"),
        };
        Some(format!(
            "this peer is far away for the time-outs of the log: where packets are lost, leaders will be given up \
             that are well; write into [log] of every node: heartbeat_ms = {heartbeat_ms}, {limits}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAR: Duration = Duration::from_millis(100);

    #[test]
    fn defaults_suit_a_data_centre_and_what_is_advised_suits_the_distance() {
        for engine in [EngineName::Raft, EngineName::Paxos, EngineName::Zab] {
            let advice =
                |knobs: &LogKnobs, round_trip| Distance::new(engine, knobs).advice(round_trip);
            let defaults = LogKnobs::default();
            assert_eq!(advice(&defaults, Duration::from_millis(30)), None);
            let advised = advice(&defaults, FAR).expect("too far");
            let (_, knobs) = advised.split_once("every node: ").expect("it says what to write");
            let knobs: LogKnobs = toml::from_str(&knobs.replace(", ", "\n")).expect("knobs");
            assert_eq!(knobs.heartbeat_ms, Some(150));
            assert_eq!(advice(&knobs, FAR), None, "{advised}");
        }
    }
}
