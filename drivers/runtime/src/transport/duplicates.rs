//! Refuses the second of two processes with the same node identity, caused by a copied directory.
//!
//! Each would make promises that the other does not know. The process that has a session with this
//! node keeps it, and other processes are turned away. After a restart, that session soon breaks or
//! times out. If it goes on receiving data instead, the caller is a duplicate.
//!
//! A duplicate takes no further part, even if the first process stops: it lacks the votes and
//! entries of the first. It goes on sending hellos, so that its peers report it as long as it runs.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use synod_engine::{Incarnation, NodeId, SmallMap};
use synod_io::sync::lock;
use tracing::error;

use super::keepalive::Keepalive;
use super::refusal::{Failure, Refusal};

/// Maximum number of other processes that are remembered for a session.
const MAX_RIVALS: usize = 16;

/// Number of calls that prove a duplicate, if the session has received data between each two. Fewer
/// may come from a peer that has lost the session while its last data was in flight.
const PROOF_CALLS: u32 = 5;

/// Time after which a duplicate that was not seen again is forgotten.
const FORGET: Duration = Duration::from_secs(10);

/// The processes that hold sessions with this node, and their duplicates.
#[derive(Debug, Default)]
pub(crate) struct DuplicateDetector {
    holders: Mutex<SmallMap<NodeId, Holder>>,
    /// The last time at which a duplicate of each peer has called.
    seen_at: Mutex<SmallMap<NodeId, Instant>>,
    /// Whether a peer has refused this process as a duplicate.
    is_refused: AtomicBool,
}

/// The other side of the latest session with a peer.
#[derive(Debug)]
struct Holder {
    incarnation: Incarnation,
    /// `None` if this node has dialled, since only a hello names a process.
    process: Option<u32>,
    /// Ends with the session.
    keepalive: Weak<Keepalive>,
    rivals: SmallMap<u32, Rival>,
}

/// A process that has called during the session of another.
#[derive(Debug, Default)]
struct Rival {
    calls: u32,
    /// The session's [live intervals](Keepalive::live_intervals) at the last call that has counted.
    live_intervals: u32,
}

impl DuplicateDetector {
    /// Records a new session with `peer`, which lasts as long as its `keepalive`.
    pub(crate) fn linked(
        &self,
        peer: NodeId,
        incarnation: Incarnation,
        process: Option<u32>,
        keepalive: &Arc<Keepalive>,
    ) {
        let keepalive = Arc::downgrade(keepalive);
        let holder = Holder { incarnation, process, keepalive, rivals: SmallMap::new() };
        lock(&self.holders).insert(peer, holder);
    }

    /// Refuses a call from `process` while another process may have the session of `peer`.
    pub(crate) fn check_call(
        &self,
        peer: NodeId,
        incarnation: Incarnation,
        process: u32,
        from: IpAddr,
    ) -> Result<(), Failure> {
        let mut holders = lock(&self.holders);
        let Some(holder) = holders.get_mut(&peer) else { return Ok(()) };
        let Some(keepalive) = holder.keepalive.upgrade() else { return Ok(()) };
        // Another incarnation that has passed the handshake's checks replaces the member.
        if holder.incarnation != incarnation || holder.process == Some(process) {
            return Ok(());
        }

        if holder.rivals.len() > MAX_RIVALS {
            holder.rivals.clear();
        }
        // Time would be no proof: this node may have been paused, or the session may be half open.
        let rival = holder.rivals.entry(process).or_default();
        if keepalive.live_intervals() > rival.live_intervals {
            rival.live_intervals = keepalive.live_intervals();
            rival.calls += 1;
        }
        if rival.calls < PROOF_CALLS {
            return Err(Failure::Broken("the caller's node has a session already".into()));
        }

        let last_seen_at = lock(&self.seen_at).insert(peer, Instant::now());
        if last_seen_at.is_none_or(|at| at.elapsed() >= FORGET) {
            error!(%peer, %from, "two processes are this node: its directory was copied; stop the copy");
        }
        Err(Failure::Refuses(peer, Refusal::Duplicate))
    }

    /// The peers that are two processes.
    pub(crate) fn now(&self) -> Vec<NodeId> {
        let seen_at = lock(&self.seen_at);
        seen_at.iter().filter(|(_, at)| at.elapsed() < FORGET).map(|(peer, _)| *peer).collect()
    }

    /// Records that `peer` has refused this process as a duplicate.
    pub(crate) fn note_refusal(&self, peer: NodeId) {
        if !self.is_refused.swap(true, Ordering::Relaxed) {
            error!(%peer, "this process leaves the cluster until it is restarted: {}", Refusal::Duplicate);
        }
    }

    /// Whether this process is a duplicate, and must open no session.
    pub(crate) fn is_refused(&self) -> bool {
        self.is_refused.load(Ordering::Relaxed)
    }
}
