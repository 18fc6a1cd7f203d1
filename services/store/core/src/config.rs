//! Knobs and limits.

use synod_engine::{NodeId, Sound};

/// The longest key.
pub const MAX_KEY_BYTES: usize = 4 << 10;

/// The longest value.
pub const MAX_VALUE_BYTES: usize = 512 << 10;

/// A write is refused that would leave more siblings.
pub const MAX_SIBLINGS: usize = 32;

/// The same for their bytes. Each owner judges by itself, so a merge may make [`MAX_N`] times as much: that still fits a
/// message.
pub(crate) const MAX_ROW_BYTES: usize = 2 * MAX_VALUE_BYTES;

/// Maximum size of a node's hints. They also take no more than a quarter of the room on its disk.
pub(crate) const MAX_HINT_BYTES: u64 = 256 << 20;

/// The most copies that a keyspace may ask for.
pub const MAX_N: u8 = 7;

/// How a node works.
#[derive(Clone, Copy, Debug)]
pub struct Config<R = Sound> {
    /// This node.
    pub node: NodeId,
    /// How often it greets its peers and looks at what is overdue.
    pub tick_ms: u64,
    /// How long a call waits for replicas; Cassandra's default for writes.
    pub timeout_ms: u64,
    /// How often it pulls what it lacks from one more peer, whether or not a round asks for it.
    pub repair_ms: u64,
    /// The least length of a round in which no data moves. Each costs an entry in the log of the ring.
    pub round_ms: u64,
    /// By how much a clock may differ from most others before its node refuses writes of which the last one wins.
    pub max_skew_ms: u64,
    /// A ring that this node founds has two to this power partitions: 16 for each of 64 nodes.
    pub partition_bits: u8,
    /// Rows that scans, repair and handoff take at a time.
    pub page_rows: usize,
    /// Beyond so many hints no more are kept: repair brings what they would have, and sloppy writes are refused.
    pub max_hints: u64,
    /// The rules that it keeps.
    pub rules: R,
}

impl<R> Config<R> {
    /// The defaults.
    pub fn new(node: NodeId, rules: R) -> Self {
        Self {
            node,
            tick_ms: 200,
            timeout_ms: 2_000,
            repair_ms: 10_000,
            round_ms: 60_000,
            max_skew_ms: 500,
            partition_bits: 10,
            page_rows: 1_000,
            max_hints: 1_000_000,
            rules,
        }
    }
}
