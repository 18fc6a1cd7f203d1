//! What the relay and the replicas say to each other, and to their drivers.
//!
//! Nothing is persisted, so no message waits for a disk.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};
use synod_engine::{Class, NodeId};

use crate::{Entry, Inbound, Notice, Order, Outbound, Position, Progress, Status};

/// A word between two nodes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Message {
    /// Replica to relay, at every tick and whenever its standing changes.
    Status(Status),
    /// Replica to relay: something that the user should know.
    Notice(Notice),
    /// Relay to a spare: be the first primary.
    Appoint,
    /// Relay to a spare: become the backup of this primary.
    Follow(NodeId),
    /// Relay to the backup: act as if the primary had failed.
    TakeOver,
    /// Relay to primary. Each input is kept, and sent to each new primary, until it is stable.
    Inputs {
        /// The number of the first.
        first: u64,
        /// The inputs.
        inputs: Vec<Inbound>,
        /// The relay has all outputs before this one.
        delivered: u64,
    },
    /// Primary to relay. Both replicas keep each output until it is delivered.
    Outputs {
        /// The relay hears only the primary of the newest epoch.
        epoch: u64,
        /// The number of the first.
        first: u64,
        /// The outputs.
        outputs: Vec<Outbound>,
        /// Whoever goes live has all inputs before this one in its log.
        stable: u64,
    },
    /// A new backup to the primary: its guest stands here, at the start or where a snapshot was taken.
    Join(Position),
    /// Primary to backup, on the logging channel; without entries at every tick.
    Log {
        /// The number of the first.
        first: u64,
        /// The entries.
        entries: Vec<Entry>,
        /// As the relay last said.
        delivered: u64,
        /// From the first message that has it, the output rule holds: the backup may claim the epoch after this one.
        epoch: Option<u64>,
    },
    /// Backup to primary, on the logging channel.
    Ack {
        /// It has so many entries; outputs wait for this.
        received: u64,
        /// Its guest has taken in so many; the primary's guest waits for this.
        replayed: u64,
        /// Whether it knows that it may claim.
        protects: bool,
    },
    /// Between primary and backup, beside the logging channel: tells a channel that is congested from a dead machine.
    Heartbeat,
    /// To a peer that can never go live: halt.
    Dismiss,
}

impl synod_engine::Message for Message {
    fn class(&self) -> Class {
        if matches!(self, Self::Heartbeat) { Class::Datagram } else { Class::Ordered { lane: 0 } }
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Inputs { first, inputs, .. } => write!(f, "inputs {first}+{}", inputs.len()),
            Self::Outputs { first, outputs, .. } => write!(f, "outputs {first}+{}", outputs.len()),
            Self::Log { first, entries, .. } => write!(f, "log {first}+{}", entries.len()),
            brief => write!(f, "{brief:?}"),
        }
    }
}

/// What a driver asks of its engine.
#[derive(Clone, Debug)]
pub enum Request {
    /// At the relay: pass this on to the guest.
    Input(Inbound),
    /// At the relay: let the backup take over.
    Move,
    /// At a replica: its guest did this, and the entries are in its stored log.
    Ran(Progress),
    /// At a replica: it cannot go on, for this reason.
    Halt(String),
}

/// What an engine tells its driver.
#[derive(Clone, Debug)]
pub enum Event {
    /// At the relay: the next output of the guest.
    Output(Outbound),
    /// At the relay: what a replica has to tell.
    Notice(NodeId, Notice),
    /// At the relay: this replica has no part any more, whether it knows or not.
    Retired(NodeId),
    /// At the relay: no link is open to a replica that has the guest.
    Lost,
    /// At a replica: for the guest's [`Buffer`](crate::Buffer).
    Order(Order),
    /// At a replica: it will do nothing more, for this reason.
    Halted(String),
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

/// What touches the world. A driver that fails at the first two asks to [halt](Request::Halt).
#[derive(Clone, Copy, Debug)]
pub enum Task {
    /// Start the guest: at its beginning, or from a snapshot of this primary's.
    Boot(Option<NodeId>),
    /// Read some entries of the stored log, beginning with this one.
    Read(u64),
    /// Test-and-set: write this node's name for this epoch unless there is one, and say which is there.
    Claim(u64),
}

/// What a task came to.
#[derive(Clone, Debug)]
pub enum Done {
    /// The guest stands here.
    Booted(Position),
    /// At least one entry, beginning with the one of this number.
    Read(u64, Vec<Entry>),
    /// The winner, or why the arbiter did not answer.
    Claimed(Result<NodeId, String>),
}
