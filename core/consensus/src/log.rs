//! The requests, events and status of a replicated log.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_engine::{Blob, Context, Engine, Instant, NodeId, TaskId, Token};

use crate::{BadChange, Batch, Change, Epoch, Index, Membership};

/// An engine that keeps one log the same on a majority of nodes.
///
/// The `Applied` input of such an engine carries the index that the local state machine has reached.
pub trait ReplicatedLog:
    Engine<Request = Request, Event = Event, Task = Task, Output = Output, Record: LogRecord>
{
    /// Returns the log's current status.
    fn status(&self) -> Status;

    /// Restores the commit index that this node knew before a restart, when it had persisted at
    /// most the replayed records. Optional, and called before the start. The node then need not
    /// wait for a leader to learn that its entries up to `committed` are committed.
    fn recall(&mut self, committed: Index) {
        let _ = committed;
    }

    /// Prevents this node from founding the group, whatever its configuration, because the group
    /// may already exist. Called before the start.
    fn founds_nothing(&mut self) {}

    /// Founds the group with `members`, which include this node. All founding members must get the
    /// same list. Does nothing if the group already has members. Called after the start, between
    /// two inputs.
    fn found(&mut self, context: &mut Context<'_, Self>, members: Arc<Membership>) {
        let _ = (context, members);
    }

    /// The time until which no other leader can be elected, if this node leads and its protocol can
    /// determine it. The time may be in the past.
    fn lease(&self) -> Option<Instant> {
        None
    }
}

/// A record from which a driver can read old log entries.
pub trait LogRecord: synod_engine::Record {
    /// The log entries in this record, if any.
    fn entries(&self) -> Option<&Batch>;
}

/// A request from the local user to a replicated log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    /// Append this command. Ends in [`Event::Committed`], [`Event::Refused`] or [`Event::Unknown`].
    Propose(Bytes),
    /// Get the index that must be applied before a linearizable read. Any member accepts this
    /// request. Ends in [`Event::ReadReady`] or [`Event::Refused`].
    Read,
    /// Change the membership. The listed changes apply together. Ends like a proposal.
    Change(Vec<Change>),
    /// Hand leadership to this voter, or to the best one. Ends in [`Event::Transferred`] or
    /// [`Event::Refused`].
    Transfer(Option<NodeId>),
    /// Write a snapshot early and shorten the log, because the disk that the node's groups share is
    /// low on space. This is a hint that any member accepts; no event answers it.
    Compact,
}

/// An event that a replicated log reports to its local user.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// These entries are committed. Between restarts, each index is reported once, in order,
    /// without gaps.
    Committed {
        /// The entries.
        batch: Batch,
        /// The entries that this node proposed since it started and that are still awaited, in
        /// order.
        own: Vec<(Index, Token)>,
    },
    /// Everything up to the snapshot's index is committed and no longer in the log: replace the
    /// state by the snapshot.
    Install(Snapshot),
    /// These reads are linearizable once everything up to `index` is applied. Follows the events of
    /// all entries up to `index`.
    ReadReady {
        /// The index that must be applied first.
        index: Index,
        /// The tokens of the reads.
        tokens: Vec<Token>,
    },
    /// The request did not take effect and never will. Exception: a transfer target that was
    /// already notified may still take over after the transfer is refused.
    Refused {
        /// The request's token.
        token: Token,
        /// The reason.
        refusal: Refusal,
    },
    /// This proposal may or may not take effect: leadership was lost after it was appended.
    Unknown {
        /// The proposal's token.
        token: Token,
    },
    /// Leadership was handed over, as this request asked.
    Transferred {
        /// The request's token.
        token: Token,
    },
    /// The group's membership, as this node knows it from now on. The change may still be undone
    /// until its entry is committed.
    Members(Arc<Membership>),
    /// This node's role, leader or epoch changed.
    Leadership {
        /// This node's new role.
        role: Role,
        /// The leader, if known.
        leader: Option<NodeId>,
        /// This node's epoch.
        epoch: Epoch,
    },
}

impl Event {
    /// The state machine's applied index after it processes this event, if the event advances it.
    #[must_use]
    pub fn reaches(&self) -> Option<Index> {
        match self {
            Self::Committed { batch, .. } => Some(batch.last()),
            Self::Install(snapshot) => Some(snapshot.index),
            Self::ReadReady { .. }
            | Self::Refused { .. }
            | Self::Unknown { .. }
            | Self::Transferred { .. }
            | Self::Members(_)
            | Self::Leadership { .. } => None,
        }
    }
}

/// The outcome of a call to a replicated service.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Outcome<T> {
    /// The call took effect, with this result.
    Done(T),
    /// The call did not take effect and never will.
    Refused(Refusal),
    /// The call may or may not take effect: leadership was lost, or the node stopped, before the
    /// outcome was known.
    Unknown,
}

/// The reason why a request was refused. Nothing was changed.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Refusal {
    /// This node is not the leader; send the request to the leader.
    NotLeader {
        /// The leader, if this node knows it.
        leader: Option<NodeId>,
    },
    /// A bounded queue is full; ask again later.
    Busy,
    /// The command exceeds this many bytes; it will never be accepted.
    TooLarge {
        /// The size limit in bytes.
        max_bytes: u64,
    },
    /// The disk of the node that received the request is nearly full. The remaining space is
    /// reserved for votes.
    DiskFull {
        /// The node whose disk is full.
        node: NodeId,
        /// Proposals are accepted again once more than this many bytes are free.
        reserve_bytes: u64,
    },
    /// The user cancelled the request before it was forwarded.
    Cancelled,
    /// Another change of members, or a transfer of leadership, is under way, or a new leader has not
    /// committed its first entry; ask again later.
    ChangePending,
    /// This learner is so far behind that it would delay commits; ask again later.
    NotCaughtUp {
        /// The learner.
        node: NodeId,
        /// The number of entries that the learner lacks.
        behind: u64,
    },
    /// Too few of the resulting voters respond to the leader, so neither the change nor any later
    /// entry could be committed. Retry when more are up, or first remove those that are down.
    TooFewVoters,
    /// The membership change is invalid.
    BadChange(BadChange),
    /// Leadership cannot be transferred: the target is not a voter, no voter is both up to date and
    /// allowed to lead, or the target did not take over in time.
    NoSuccessor,
}

/// The state of a state machine after everything up to an index.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Snapshot {
    /// The last entry that the snapshot covers.
    pub index: Index,
    /// The epoch of that entry.
    pub epoch: Epoch,
    /// The blob that holds the state.
    pub blob: Blob,
}

/// Work that a replicated log gives to its local user and to its driver.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Task {
    /// Write the state at any committed index to a blob. Only one such task runs at a time.
    Snapshot,
    /// Read the log entries in a range of records, in order. Record 1 is the first that this engine
    /// replayed or, if there was none to replay, the first that it persisted.
    ReadLog {
        /// The first record.
        first: u64,
        /// The last record.
        last: u64,
    },
}

impl Task {
    /// The id of a snapshot that the driver writes unasked, because the newest one is damaged. The log
    /// adopts it even if it covers no further entry.
    #[doc(hidden)]
    pub const REWRITE: TaskId = TaskId(u64::MAX);
}

/// The result of a [`Task`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Output {
    /// The state after everything up to `index` is durable in `blob`.
    Snapshot {
        /// The last entry that it contains.
        index: Index,
        /// The blob that holds the state.
        blob: Blob,
    },
    /// No snapshot could be written (the disk is full); nothing changed.
    SnapshotFailed,
    /// The log entries in the requested records, in order.
    Log(Vec<Batch>),
    /// Some of the requested records are deleted or unreadable.
    LogFailed,
}

/// A node's role in the consensus protocol.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum Role {
    /// Decides the order of entries.
    Leader,
    /// Follows a leader, or waits for one.
    Follower,
    /// Asks for votes.
    Candidate,
}

/// The externally visible state of a replicated log.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Status {
    /// This node.
    pub node: NodeId,
    /// This node's role.
    pub role: Role,
    /// The leader, if known.
    pub leader: Option<NodeId>,
    /// This node's epoch.
    pub epoch: Epoch,
    /// The last entry in the node's log, durable or not.
    pub last: Index,
    /// The last entry that the node knows to be committed.
    pub commit: Index,
    /// The last entry that the node's state machine has applied.
    pub applied: Index,
    /// The last entry in the node's newest snapshot.
    pub snapshot: Index,
    /// The group's membership.
    pub members: Arc<Membership>,
    /// Whether the entry that holds `members` is committed.
    pub members_settled: bool,
    /// The leader's view of the other members. Empty on other nodes.
    pub peers: Vec<Peer>,
}

/// The leader's view of another member.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Peer {
    /// The member's id.
    pub node: NodeId,
    /// The index up to which the member's log is durable and matches the leader's.
    pub matched: Index,
    /// Whether the member is receiving a snapshot, because the leader's log no longer has the
    /// entries it lacks.
    pub installs: bool,
    /// Whether the member responded recently.
    pub heard: bool,
}

impl fmt::Display for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "snapshot to {}@{}", self.index, self.epoch)
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Candidate => "candidate",
        })
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Committed { batch, own } => write!(f, "committed {batch} (own: {})", own.len()),
            Self::Install(snapshot) => write!(f, "install {snapshot}"),
            Self::ReadReady { index, tokens } => {
                write!(f, "ready at {index}: {} reads", tokens.len())
            }
            Self::Refused { token, refusal } => write!(f, "refused {token}: {refusal}"),
            Self::Unknown { token } => write!(f, "unknown {token}"),
            Self::Transferred { token } => write!(f, "transferred {token}"),
            Self::Members(members) => write!(f, "members {members}"),
            Self::Leadership { role, leader: Some(leader), epoch } => {
                write!(f, "{role} in epoch {epoch}, led by {leader}")
            }
            Self::Leadership { role, leader: None, epoch } => write!(f, "{role} in epoch {epoch}"),
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotLeader { leader: Some(leader) } => write!(f, "not the leader; {leader} is"),
            Self::NotLeader { leader: None } => write!(f, "no leader is known"),
            Self::Busy => write!(f, "too much is under way; try again"),
            Self::TooLarge { max_bytes } => write!(f, "larger than {max_bytes} bytes"),
            Self::DiskFull { node, reserve_bytes } => write!(
                f,
                "the disk of {node} is full: it keeps a reserve of {reserve_bytes} bytes; free space \
                 there"
            ),
            Self::Cancelled => write!(f, "cancelled"),
            Self::ChangePending => {
                write!(
                    f,
                    "a membership change or leadership transfer is in progress, or the leader is new; try again"
                )
            }
            Self::NotCaughtUp { node, behind } => {
                write!(f, "{node} still lacks {behind} entries; try again when it has caught up")
            }
            Self::TooFewVoters => {
                write!(
                    f,
                    "too few of the new voters are running to commit the change; start them first"
                )
            }
            Self::BadChange(bad) => write!(f, "{bad}"),
            Self::NoSuccessor => write!(f, "no voter could take over"),
        }
    }
}
