//! Warns when nodes are so far apart that a lost packet looks like a dead leader.
//!
//! A TCP retransmission arrives two or three round trips late. With timeouts shorter than a few
//! round trips, packet loss causes repeated elections although no node is down.

use std::sync::Mutex;
use std::time::Duration;

use synod_engine::{NodeId, SmallMap, Sound};
use synod_engines::settings::LogSettings;
use synod_engines::{EngineName, Wired, with_engine};
use synod_log::Part;

/// Minimum leader timeout, in round trips.
const MIN_TIMEOUT_ROUND_TRIPS: u32 = 5;

/// Compares the round-trip times to a node's peers with its leader timeout.
#[derive(Debug)]
pub struct Distance {
    engine: EngineName,
    /// The log's leader timeout.
    leader_timeout: Duration,
    /// The round-trip time of the last warning about each peer.
    warned: Mutex<SmallMap<NodeId, Duration>>,
}

impl Distance {
    /// Creates the check for a node with this log and these settings.
    pub fn new(engine: EngineName, settings: &LogSettings) -> Self {
        // The membership does not affect the timeout.
        let part = Part::founder(NodeId(1), [NodeId(1)]);
        let leader_timeout =
            with_engine!(engine, Log => Log::patience(&Log::config(part, settings, Sound)));
        Self { engine, leader_timeout, warned: Mutex::default() }
    }

    /// Records a round-trip time to `peer`. Warns if it is too long, and again only if it doubles.
    pub fn observe(&self, peer: NodeId, round_trip: Duration) {
        let Some(advice) = self.advice(round_trip) else { return };
        let mut warned = synod_io::sync::lock(&self.warned);
        if warned.get(&peer).is_some_and(|before| round_trip < 2 * *before) {
            return;
        }
        warned.insert(peer, round_trip);
        tracing::warn!(%peer, round_trip_ms = round_trip.as_millis() as u64, "{advice}");
    }

    /// Suggests settings for this round-trip time, if the configured ones are too short.
    fn advice(&self, round_trip: Duration) -> Option<String> {
        if self.leader_timeout >= MIN_TIMEOUT_ROUND_TRIPS * round_trip {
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
            "this peer is too far away for the log's timeouts: packet loss will cause needless \
             elections; set in [log] of every node: heartbeat_ms = {heartbeat_ms}, {limits}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAR: Duration = Duration::from_millis(100);

    #[test]
    fn the_advised_settings_suit_the_round_trip_time() {
        for engine in [EngineName::Raft, EngineName::Paxos, EngineName::Zab] {
            let advice = |settings: &LogSettings, round_trip| {
                Distance::new(engine, settings).advice(round_trip)
            };
            let defaults = LogSettings::default();
            assert_eq!(advice(&defaults, Duration::from_millis(30)), None);
            let advised = advice(&defaults, FAR).expect("too far");
            let (_, settings) =
                advised.split_once("every node: ").expect("the advice has settings");
            let settings: LogSettings =
                toml::from_str(&settings.replace(", ", "\n")).expect("valid TOML");
            assert_eq!(settings.heartbeat_ms, Some(150));
            assert_eq!(advice(&settings, FAR), None, "{advised}");
        }
    }
}
