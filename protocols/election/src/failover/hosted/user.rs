//! The local user's requests, and the assignments that it gets in return.

use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};
use synod_engine::{Instant, NodeId};

use crate::failover::Progress;

/// A request from the local user. Requests get no direct answer, so their tokens are ignored.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Request {
    /// Sets the hosts and shards. Needed after each start and each change.
    Layout(Layout),
    /// Reports the local copies. Needed at least once per heartbeat, even without copies.
    Report(Report),
}

/// The hosts, and the intended placement of the shards.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Layout {
    /// Rises with each change. A layout with a lower version is ignored.
    pub version: u64,
    pub hosts: Vec<NodeId>,
    /// Whether a shard waits for a copy that is in sync until its host leaves the cluster. Otherwise
    /// it waits only while the copy is in its [`Placement`].
    pub is_safe: bool,
    pub shards: Vec<Placement>,
}

/// The intended placement of a shard.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Placement {
    /// The shard's id, which is never reused.
    pub shard: u32,
    /// The voters of the shard's first election. They must be the same in every layout.
    pub founders: Vec<NodeId>,
    /// The hosts that should hold a copy. A primary hands over to a host that is listed before it.
    pub hosts: Vec<NodeId>,
}

/// The state of the local copies.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Report {
    /// The user's monotonic clock. Leases are expressed in this clock.
    pub now: Instant,
    /// All local copies.
    pub copies: Vec<CopyReport>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct CopyReport {
    pub shard: u32,
    /// The [`Assignment::serial`] that the copy had applied when this state was read.
    pub serial: u64,
    /// The copy's position. `None` if it is empty, or in the middle of a full copy.
    pub progress: Option<Progress>,
    /// The in-sync set that a primary wants recorded.
    pub wanted: InSync,
    /// A primary's replicas that have a complete copy and follow its writes.
    pub caught_up: Vec<NodeId>,
    /// The target of a handover, once writes are paused and the target has all of them.
    pub handover_ready: Option<NodeId>,
}

/// The replicas that have every acknowledged write. Each epoch starts with none, in version 0.
///
/// The primary must wait for the replicas of every version from [`Assignment::recorded`] on.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct InSync {
    /// Rises with each change.
    pub version: u64,
    /// The replicas, without the primary.
    pub replicas: Vec<NodeId>,
}

/// The assignments of all shards, ordered by id. Each event replaces the previous one.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Assignments(pub Vec<Assignment>);

/// The state of a shard, and this host's part in it.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Assignment {
    pub shard: u32,
    /// Rises whenever `role`, `epoch` or `handover_to` changes. Starts at 1 after each restart.
    pub serial: u64,
    /// The shard's latest epoch; 0 before its first election.
    pub epoch: u64,
    /// The primary; `None` during an election.
    pub primary: Option<NodeId>,
    pub role: Role,
    /// A primary may run commands before this time, in the clock of [`Report::now`].
    pub lease: Option<Instant>,
    /// The hosts that should hold a copy now, including the primary.
    pub copies: Vec<NodeId>,
    /// The replicas that are in sync, according to the latest term.
    pub in_sync: Vec<NodeId>,
    /// For a primary, the latest [`InSync::version`] that a majority has recorded.
    pub recorded: u64,
    /// Asks a primary to pause writes until this replica has all of them.
    pub handover_to: Option<NodeId>,
    /// The data that was lost when this epoch began.
    pub loss: Option<Loss>,
    /// The hosts that vote for this shard.
    pub voters: Vec<NodeId>,
}

/// The role of a host in a shard.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub enum Role {
    /// Holds no copy, and drops the one that it had.
    #[default]
    None,
    /// Keeps its copy unchanged: runs no command and does not replicate.
    Idle,
    Replica,
    /// Feeds the replicas, and runs commands while it has a lease.
    Primary,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Loss {
    /// All copies were lost, and the shard started empty.
    Everything,
    /// All copies that were in sync were lost, and another copy took over.
    RecentWrites,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Everything => "all copies were lost, so the shard started empty",
            Self::RecentWrites => "no copy was in sync, so recent writes may be lost",
        })
    }
}

impl fmt::Display for Assignment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "shard {} in epoch {}: {:?}", self.shard, self.epoch, self.role)?;
        match self.primary {
            Some(primary) => write!(f, ", led by {primary}, in sync {:?}", self.in_sync)?,
            None => write!(f, ", no primary")?,
        }
        self.handover_to
            .iter()
            .try_for_each(|successor| write!(f, ", handing over to {successor}"))?;
        self.loss.iter().try_for_each(|loss| write!(f, " ({loss})"))
    }
}

impl fmt::Display for Assignments {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, assignment) in self.0.iter().enumerate() {
            write!(f, "{}{assignment}", if index == 0 { "" } else { "; " })?;
        }
        Ok(())
    }
}
