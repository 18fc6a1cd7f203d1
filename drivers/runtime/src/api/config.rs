//! A node's startup configuration: identity, directory, peers and limits.
//!
//! Next: [`start`](crate::start).

use std::net::SocketAddr;
use std::path::PathBuf;

use synod_engine::{ClusterId, NodeId, SmallMap};

use crate::StartError;
use crate::{FreeSpace, LogDisk, PeerVersion};

#[derive(Clone, Debug)]
pub struct NodeConfig {
    pub node: NodeId,
    /// The cluster id. Stored in a new directory; a directory of another cluster is refused.
    pub cluster: ClusterId,
    /// The name of the engine that the groups run. Stored in a new directory. Directories and peers
    /// with another engine are refused. `None` matches those that name no engine.
    pub engine: Option<&'static str>,
    /// The data directory. Created if missing.
    pub dir: PathBuf,
    /// The listen address for peers. Port 0 takes any free port.
    pub listen: SocketAddr,
    /// Addresses of the founding members, which a new node also contacts to join. An entry for this
    /// node is ignored. The log, not this map, defines the membership.
    pub peers: SmallMap<NodeId, SocketAddr>,
    /// Whether a new directory joins existing groups instead of founding them with its peers. The
    /// choice is encoded in its incarnation.
    pub joins: bool,
    /// Whether a new directory founds a cluster without a [request](crate::Founding::request). A
    /// majority that starts without its volumes then serves an empty cluster.
    pub founds_when_empty: bool,
    pub limits: Limits,
    /// Measures free disk space.
    pub free_space: FreeSpace,
    /// The disk that the log is written to.
    pub log_disk: LogDisk,
    /// The newest peer protocol version to use. Set it below [`PeerVersion::NEWEST`] while a
    /// rollback to an older release must remain possible.
    pub peer_version: PeerVersion,
}

impl NodeConfig {
    /// A node with default bounds.
    pub fn new(
        node: NodeId,
        cluster: ClusterId,
        dir: impl Into<PathBuf>,
        listen: SocketAddr,
        peers: SmallMap<NodeId, SocketAddr>,
    ) -> Self {
        Self {
            node,
            cluster,
            engine: None,
            dir: dir.into(),
            listen,
            peers,
            joins: false,
            founds_when_empty: false,
            limits: Limits::default(),
            free_space: FreeSpace::default(),
            log_disk: LogDisk::default(),
            peer_version: PeerVersion::NEWEST,
        }
    }
}

/// The limits of all queues, and the behaviour beyond them. In a shared queue, a group may take as
/// much as it leaves free for the others.
#[derive(Clone, Debug)]
pub struct Limits {
    /// A longer command is refused as too large.
    pub max_command_bytes: usize,
    /// Maximum number of requests that wait for the core. Further ones are refused as busy.
    pub max_queued_requests: usize,
    /// Maximum bytes of commands that wait for the core. Further ones are refused as busy.
    pub max_queued_request_bytes: usize,
    /// Maximum number of unanswered requests. Further requests are refused as busy.
    pub max_unanswered_requests: usize,
    /// Maximum bytes of records not yet durable. Beyond it, proposals are refused as busy. Beyond
    /// twice this size, a leader's entries are dropped too, and the leader resends them.
    pub max_undurable_bytes: usize,
    /// Maximum number of entries and reads waiting for the state machine. Further requests are
    /// refused as busy.
    pub max_unapplied: usize,
    /// Threads that apply commands, for all groups together. One fewer groups may be stuck in a slow
    /// state machine before others wait.
    pub apply_threads: usize,
    /// Maximum size of a peer message. A longer one closes the connection. Must exceed the engine's
    /// longest message.
    pub max_message_bytes: usize,
    /// Maximum bytes queued for one peer. Beyond it, the session is closed and reopened for the
    /// group that has queued the most.
    pub max_outbox_bytes: usize,
    /// Maximum bytes from peers that wait for the core. Reading from peers pauses at this limit.
    pub max_inbox_bytes: usize,
    /// Maximum size of a received blob (a snapshot).
    pub max_blob_bytes: u64,
    /// Maximum number of inputs of one kind per turn, so that no kind delays the others for long.
    pub max_inputs_per_turn: usize,
    /// Maximum bytes of commands per turn. A leader's engine writes them as one record.
    pub max_command_bytes_per_turn: usize,
    /// Maximum number of concurrent peer handshakes. Further connections wait.
    pub max_handshakes: usize,
    /// Timeout for connecting and completing the handshake, in milliseconds.
    pub handshake_timeout_ms: u64,
    /// The first pause before a peer is dialled again, in milliseconds; it doubles, with jitter.
    pub redial_min_ms: u64,
    pub redial_max_ms: u64,
    /// Time without data from a peer after which its session ends, in milliseconds. The peer may be
    /// dead, paused, or cut off in either direction. Each side sends at least four times per
    /// timeout.
    pub link_timeout_ms: u64,
    /// Time for which the link to a removed member stays open so that it learns of its removal, in
    /// milliseconds.
    pub departure_ms: u64,
    /// Time without progress after which a blob transfer fails, in milliseconds. Includes the
    /// receiver's syncs.
    pub bulk_timeout_ms: u64,
    /// Free space of the directory's file system below which proposals are refused, in bytes. What is
    /// left is kept for deletions, renewals, votes and the log's own upkeep.
    pub disk_reserve_bytes: u64,
    /// Interval between checks of free disk space, in milliseconds.
    pub disk_watch_ms: u64,
    /// Time a record may wait for the disk before a leader transfers leadership, in milliseconds.
    /// Shorter stalls cost only memory; a transfer costs an election.
    pub stall_handover_ms: u64,
    /// The size of a file of the log, in bytes.
    pub log_segment_bytes: u64,
    /// Log size above which the log is trimmed, in bytes. Live records are copied out of the oldest
    /// file. If most of that file is live, the groups that hold most of it are asked for snapshots.
    pub log_trim_above_bytes: u64,
    /// Number of obsolete log files kept for reuse. The files that one snapshot frees are rewritten
    /// before the next. Creating a file costs as much as writing it.
    pub log_spare_segments: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_command_bytes: 2 << 20,
            max_queued_requests: 1 << 16,
            max_queued_request_bytes: 64 << 20,
            max_unanswered_requests: 1 << 17,
            max_undurable_bytes: 64 << 20,
            max_unapplied: 1 << 18,
            apply_threads: 4,
            max_message_bytes: 8 << 20,
            max_outbox_bytes: 64 << 20,
            max_inbox_bytes: 16 << 20,
            max_blob_bytes: 64 << 30,
            max_inputs_per_turn: 4096,
            max_command_bytes_per_turn: 8 << 20,
            max_handshakes: 64,
            handshake_timeout_ms: 1000,
            redial_min_ms: 20,
            redial_max_ms: 500,
            link_timeout_ms: 1_500,
            departure_ms: 5_000,
            bulk_timeout_ms: 10_000,
            disk_reserve_bytes: 256 << 20,
            disk_watch_ms: 200,
            stall_handover_ms: 10_000,
            log_segment_bytes: 64 << 20,
            log_trim_above_bytes: 1 << 30,
            log_spare_segments: 8,
        }
    }
}

impl Limits {
    /// The longest record that the log takes: one fills a file, less the headers.
    pub(crate) fn max_record_bytes(&self) -> u64 {
        self.log_segment_bytes.saturating_sub(128 << 10)
    }

    /// Free space at which a low disk counts as ample again. The margin keeps the next log files
    /// from making it low at once.
    pub(crate) fn ample_bytes(&self) -> u64 {
        self.disk_reserve_bytes.saturating_add(2 * self.log_segment_bytes)
    }

    /// Checks the limits against each other: any accepted input must fit in a record.
    pub(crate) fn check(&self) -> Result<(), StartError> {
        let max = usize::try_from(self.max_record_bytes()).unwrap_or(usize::MAX);
        let turn = self.max_command_bytes_per_turn.saturating_add(self.max_command_bytes);
        // Each command has some bytes of bookkeeping in the record that holds it.
        let bookkeeping = self.max_inputs_per_turn.saturating_mul(16);
        let faults = [
            (self.max_message_bytes > max, "max_message_bytes"),
            (
                turn.saturating_add(bookkeeping) > max,
                "max_command_bytes_per_turn and max_command_bytes together",
            ),
        ];
        match faults.into_iter().find(|(fault, _)| *fault) {
            Some((_, what)) => Err(StartError::Limits(format!(
                "{what} must stay below log_segment_bytes ({}): an accepted request must fit in the log",
                self.log_segment_bytes
            ))),
            None => Ok(()),
        }
    }
}
