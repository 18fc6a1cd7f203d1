//! The number of connections that a node serves, and the room that it keeps for probes and operators.

use std::sync::Arc;

use rustix::process::{Resource, getrlimit};
use synod_cluster::listening::allow_connections;
use synod_http::{ConnectionSlots, SlotLimits};

use crate::{Code, Status};

/// Memory of the machine for each connection. The rest of it is for the store and the log.
const MEMORY_PER_CONNECTION_BYTES: u64 = 128 << 10;
/// The least and the most open files that are kept for the log, peers, probes and other protocols.
const MIN_OTHER_FILES: u64 = 768;
const MAX_OTHER_FILES: u64 = 4_096;
/// The usual ceiling of Linux on the open files of a process.
const MAX_FILES: u64 = 1 << 20;
/// The open files that [`allow_connections`] adds by itself.
const NODE_FILES: u64 = 512;

/// The slots for callers who find all others taken. Each is evictable half a second after it was taken.
const RESERVE: SlotLimits =
    SlotLimits { max: 64, min_rest_ms: 500, patience_ms: 5_000, silence_ms: SILENCE_MS };
/// Idle time after which a connection may be evicted, in milliseconds.
const MIN_IDLE_MS: u64 = 10_000;
/// Time that a new connection waits for an eviction, in milliseconds. Kubernetes gives a probe a second.
const EVICTION_TIMEOUT_MS: u64 = 700;
/// Time after which a host that accepts no data counts as dead, in milliseconds.
const SILENCE_MS: u64 = 60_000;

/// The methods whose calls may stay open for ever.
const LONG_METHODS: [&str; 6] = [
    "/etcdserverpb.Watch/Watch",
    "/etcdserverpb.Lease/LeaseKeepAlive",
    "/v3lockpb.Lock/Lock",
    "/v3electionpb.Election/Campaign",
    crate::messages::OBSERVE_PATH,
    crate::messages::HEALTH_WATCH_PATH,
];

/// `Unavailable` makes a client try another member.
const FULL: Status =
    Status::constant(Code::Unavailable, "synod: all connections are taken (max_connections)");

/// Derives the limit on connections from this process's limits, and raises its limit on open files
/// as far as they need.
pub(crate) fn default_max_connections() -> u32 {
    let files = getrlimit(Resource::Nofile).maximum.map_or(MAX_FILES, |files| files.min(MAX_FILES));
    let connections = connections_within(files, synod_io::capacity::own_memory_bytes() as u64);
    allow_connections((connections + other_files(files)).saturating_sub(NODE_FILES) as u32);
    connections as u32
}

fn other_files(files: u64) -> u64 {
    (files / 8).clamp(MIN_OTHER_FILES, MAX_OTHER_FILES).min(files / 2)
}

fn connections_within(files: u64, memory_bytes: u64) -> u64 {
    (files - other_files(files)).min(memory_bytes / MEMORY_PER_CONNECTION_BYTES).max(1)
}

pub(crate) fn client_slots(max: u32) -> Arc<ConnectionSlots> {
    let limits =
        SlotLimits { max, min_rest_ms: MIN_IDLE_MS, patience_ms: EVICTION_TIMEOUT_MS, ..RESERVE };
    ConnectionSlots::with_reserve(limits, RESERVE)
}

/// The slots of a listener that serves only metrics and probes, whose requests are all short.
pub(crate) fn monitoring_slots() -> Arc<ConnectionSlots> {
    ConnectionSlots::new(RESERVE)
}

/// Refuses a call that would keep its connection's slot in the reserve.
pub(crate) fn check_reserved(path: &str) -> Result<(), Status> {
    if LONG_METHODS.contains(&path) { Err(FULL) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scarcer_of_files_and_memory_sets_the_limit() {
        assert_eq!(connections_within(65_536, 64 << 30), 61_440);
        assert_eq!(connections_within(65_536, 2 << 30), 16_384);
        assert_eq!(connections_within(1_024, 2 << 30), 512);
    }

    #[test]
    fn every_long_method_exists() {
        assert!(LONG_METHODS.iter().all(|path| crate::dispatch::method(path).is_some()));
    }
}
