//! The messages, records, requests and events of a simulated node.

use std::fmt;
use std::sync::Arc;

use synod_election::failover::hosted::{self, Assignment, Assignments};
use synod_engine::{Class, NodeId};
use synod_redis_core::replication::{Ack, Batch, Position, Start};
use synod_redis_core::{HostStatus, Map, Members, MoveId, ShardId, Signal};
use synod_sim::Caller;

/// A client's command on one key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Command {
    Get,
    /// Sets the key unless its value is higher, so a key's value never falls.
    Raise(u64),
    /// `SET key token NX PX`.
    Lock(u64),
    /// Deletes the key if it holds this token.
    Unlock(u64),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Answer {
    /// The command ran on this value, which is 0 for a missing key.
    Was(u64),
    /// The command did not run. The client may try this host.
    Refused(Option<NodeId>),
}

#[derive(Clone, Debug)]
pub(crate) enum Message {
    Election(Signal),
    Status(Box<HostStatus>),
    Map(Arc<Map>),
    /// A frame on a connection to the receiver's copy of `shard`.
    Frame {
        shard: ShardId,
        connection: u64,
        frame: Frame,
    },
}

#[derive(Clone, Debug)]
pub(crate) enum Frame {
    /// Opens a connection from a replica to its primary.
    Follow {
        epoch: u64,
        position: Option<Position>,
    },
    Start(Start),
    Batch(Batch),
    /// A step of a full copy.
    Keys {
        effects: Vec<u8>,
        is_last: bool,
    },
    Ack(Ack),
    /// Opens a connection from the target of a move to its source.
    Import(MoveId),
    /// Keys or writes of the moving slots, and the stage that they complete.
    Moved {
        effects: Vec<u8>,
        completes: Option<Stage>,
    },
}

/// A stage of a move, as its target sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Stage {
    Copied,
    Sealed,
}

#[derive(Clone, Debug)]
pub(crate) enum Record {
    Election(hosted::Memory),
    Map(Arc<Map>),
}

#[derive(Clone, Debug)]
pub(crate) enum Request {
    Command {
        caller: Caller,
        key: u8,
        command: Command,
    },
    /// The election's event with this number reaches the data threads.
    Obey(u64, Assignments),
    /// Tells the planner the members of the cluster.
    Members(Members),
}

#[derive(Clone, Debug)]
pub(crate) enum Event {
    Answer(Caller, Answer),
    Assigned(Assignments),
    /// A copy became the primary.
    Promoted {
        assignment: Box<Assignment>,
        is_empty: bool,
    },
    /// A primary ran a command.
    Served {
        shard: ShardId,
        epoch: u64,
    },
    /// The host gained or lost a complete copy that holds at least one write.
    Holds {
        shard: ShardId,
        has_data: bool,
    },
    Reached(&'static str),
}

impl synod_engine::Message for Message {
    fn class(&self) -> Class {
        match self {
            Self::Election(message) => message.class(),
            Self::Status(_) | Self::Map(_) | Self::Frame { .. } => Class::Ordered { lane: 0 },
        }
    }

    fn counts(&self) -> bool {
        matches!(self, Self::Election(message) if message.counts())
    }
}

impl synod_engine::Record for Record {
    fn checkpoint(&self) -> Option<u64> {
        Some(0)
    }
}

fn describe(map: &Map, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    write!(f, "map {}", map.version)?;
    for (id, shard) in &map.shards {
        write!(f, "; shard {id} has {} slots on {:?}", map.slot_count(*id), shard.copies)?;
    }
    map.moves.iter().try_for_each(|moving| write!(f, "; {moving:?}"))
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Election(message) => message.fmt(f),
            Self::Status(status) => write!(f, "status under map {}", status.version),
            Self::Map(map) => write!(f, "map {}", map.version),
            Self::Frame { shard, frame, .. } => write!(f, "to shard {shard}: {frame:?}"),
        }
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Election(memory) => memory.fmt(f),
            Self::Map(map) => describe(map, f),
        }
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Answer(caller, answer) => write!(f, "call {}: {answer:?}", caller.call),
            Self::Assigned(assignments) => assignments.fmt(f),
            Self::Promoted { assignment, is_empty } => {
                write!(
                    f,
                    "promoted {}: {assignment}",
                    if *is_empty { "empty" } else { "with data" }
                )
            }
            Self::Served { shard, epoch } => write!(f, "served shard {shard} in epoch {epoch}"),
            Self::Holds { shard, has_data: true } => write!(f, "has a copy of shard {shard}"),
            Self::Holds { shard, has_data: false } => write!(f, "has no copy of shard {shard}"),
            Self::Reached(point) => f.write_str(point),
        }
    }
}
