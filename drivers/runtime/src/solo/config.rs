//! A solo node's startup configuration: identity, directory, peers and limits.

use std::net::SocketAddr;
use std::path::PathBuf;

use synod_engine::{ClusterId, NodeId, SmallMap};
use synod_wal::Options;

use crate::LogDisk;

#[derive(Clone, Debug)]
pub struct Config {
    pub node: NodeId,
    /// The cluster id. Stored in a new directory; a directory of another cluster is refused.
    pub cluster: ClusterId,
    /// The data directory. Created if missing.
    pub dir: PathBuf,
    /// The UDP address to receive on. Port 0 takes any free port.
    pub listen: SocketAddr,
    /// The addresses of the other members. An entry for this node is ignored. Port 0 means that the
    /// address is unknown until that member sends a datagram.
    pub peers: SmallMap<NodeId, SocketAddr>,
    pub limits: Limits,
    pub log_disk: LogDisk,
}

impl Config {
    /// A node with default bounds.
    pub fn new(
        node: NodeId,
        cluster: ClusterId,
        dir: impl Into<PathBuf>,
        listen: SocketAddr,
        peers: SmallMap<NodeId, SocketAddr>,
    ) -> Self {
        let dir = dir.into();
        let limits = Limits::default();
        let log_disk = LogDisk::default();
        Self { node, cluster, dir, listen, peers, limits, log_disk }
    }
}

/// Bounds of all queues.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Maximum size of a sent or received datagram. Should fit in one packet, since a fragmented
    /// datagram is lost if any fragment is.
    pub max_datagram_bytes: usize,
    /// Maximum number of requests waiting for the core. Further requests are refused.
    pub max_queued_requests: usize,
    /// Maximum bytes of records that are not yet durable. Beyond this limit, datagrams are dropped
    /// and requests wait.
    pub max_undurable_bytes: usize,
    /// Maximum number of effects that wait for the disk. Beyond it, datagrams are dropped and
    /// requests wait.
    pub max_held: usize,
    /// Length of a file of the log.
    pub log_segment_bytes: u64,
    /// The log never takes more of the disk than this.
    pub max_log_bytes: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_datagram_bytes: 1_400,
            max_queued_requests: 1_024,
            max_undurable_bytes: 256 << 10,
            max_held: 10_000,
            log_segment_bytes: 1 << 20,
            max_log_bytes: 64 << 20,
        }
    }
}

impl Limits {
    /// The options of the write-ahead log. A record may fill a quarter of a file.
    pub(crate) fn log(&self) -> Options {
        Options {
            segment_bytes: self.log_segment_bytes,
            max_record_bytes: self.log_segment_bytes / 4,
            max_batch_bytes: self.log_segment_bytes / 2,
            copy_above_bytes: self.max_log_bytes / 2,
            max_log_bytes: self.max_log_bytes,
            max_spare_segments: 1,
            reserve_bytes: 0,
        }
    }
}
