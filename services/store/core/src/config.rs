//! Settings and limits.

use synod_engine::{NodeId, Without};

pub const MAX_KEY_BYTES: usize = 4 << 10;

pub const MAX_VALUE_BYTES: usize = 512 << 10;

/// A write is refused that would leave more siblings.
pub const MAX_SIBLINGS: usize = 32;

/// Maximum total size of a row's siblings. Each owner checks this separately, so a merged row may
/// be [`MAX_N`] times as large, which still fits into a message.
pub(crate) const MAX_ROW_BYTES: usize = 2 * MAX_VALUE_BYTES;

/// Maximum size of a node's hints. They also take no more than a quarter of the room on its disk.
pub(crate) const MAX_HINT_BYTES: u64 = 256 << 20;

/// The most copies that a keyspace may ask for.
pub const MAX_N: u8 = 7;

#[derive(Clone, Copy, Debug)]
pub struct Config {
    pub node: NodeId,
    /// Interval between hellos to peers and checks for timeouts. An idle node of a healthy store
    /// lengthens it to a second.
    pub tick_ms: u64,
    /// Time that a call waits for replicas. The default is Cassandra's for writes.
    pub timeout_ms: u64,
    /// Interval between background repair pulls, each from the next peer, even if no round needs
    /// one.
    pub repair_ms: u64,
    /// Minimum duration of a round in which no data moves. Each round costs one entry in the log of
    /// rings.
    pub round_ms: u64,
    /// Maximum clock skew against most peers. Beyond it, the node refuses last-writer-wins writes.
    pub max_skew_ms: u64,
    /// Base-2 logarithm of the number of partitions in a ring that this node founds. The default
    /// gives 16 to each of 64 nodes.
    pub partition_bits: u8,
    /// Rows that scans, repair and handoff take at a time.
    pub page_rows: usize,
    /// Maximum number of hints. Beyond it, repair replaces hinted handoff, and sloppy writes are
    /// refused.
    pub max_hints: u64,
    /// The rules that a simulation has disabled.
    pub rules: Without,
}

impl Config {
    /// The defaults.
    pub fn new(node: NodeId) -> Self {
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
            rules: Without::default(),
        }
    }
}
