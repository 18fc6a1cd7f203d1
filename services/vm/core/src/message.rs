//! The messages between relay and replicas, and their requests, events and tasks.
//!
//! No state is persisted, so no message waits for a disk.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};
use synod_engine::{Class, NodeId};

use crate::{Entry, Health, Inbound, LogStop, Notice, Order, Outbound, Position, Progress, Status};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Message {
    /// To all, at every tick and whenever the sender's standing changes. A spare only answers the
    /// status of a primary or relay with its own.
    Status(Status),
    /// Replica to relay: a notice for the user.
    Notice(Notice),
    /// First relay to a spare: be the first primary.
    Appoint,
    /// Primary to a spare: become the backup of this primary.
    Follow(NodeId),
    /// To the backup, for the user: act as if the primary had failed.
    TakeOver,
    /// Relay to the backup: the primary cannot be reached from here, so take over.
    Unreachable,
    /// Relay to primary. Each relay numbers its inputs from 0. It keeps each input, and sends it to
    /// each new primary, until it is stable.
    Inputs {
        /// The number of the first input.
        first: u64,
        /// Consecutive inputs, numbered from `first`.
        inputs: Vec<Inbound>,
        /// The relay has all outputs before this one.
        delivered: u64,
    },
    /// Primary to relay. Both replicas keep each output until it is delivered.
    Outputs {
        /// The sender's epoch. The relay accepts only the primary of the newest epoch.
        epoch: u64,
        /// The number of the first output.
        first: u64,
        /// Consecutive outputs, numbered from `first`.
        outputs: Vec<Outbound>,
        /// Any replica that goes live has all inputs before this number in its log.
        stable: u64,
        /// Relays have confirmed all outputs before this number. A new relay begins here.
        confirmed: u64,
    },
    /// New backup to primary: the position of its guest, which is the start or that of a snapshot.
    Join(Position),
    /// Primary to backup, on the logging channel; without entries at every tick.
    Log {
        /// The number of the first entry.
        first: u64,
        /// Consecutive log entries, numbered from `first`.
        entries: Vec<Entry>,
        /// The number of outputs that the relay has confirmed.
        delivered: u64,
        /// Set once the output rule holds. The backup may then claim the epoch after this one.
        epoch: Option<u64>,
    },
    /// Primary to a backup that began with a snapshot, on the logging channel: the outputs from
    /// before the snapshot that no relay has confirmed.
    Backlog {
        /// The number of the first output.
        first: u64,
        /// Consecutive outputs, numbered from `first`.
        outputs: Vec<Outbound>,
    },
    /// Backup to primary, on the logging channel.
    Ack {
        /// Number of entries received. Outputs wait for this count.
        received: u64,
        /// Number of entries replayed. The primary's guest is paced by this count.
        replayed: u64,
        /// Whether the backup knows that it may claim the next epoch.
        protects: bool,
    },
    /// Between primary and backup, outside the logging channel. Distinguishes a congested channel
    /// from a dead machine.
    Heartbeat,
    /// To a peer that can never go live: halt.
    Dismiss,
    /// Primary to a relay: a newer relay serves the guest.
    Replaced,
}

impl Message {
    /// Whether the message travels on the logging channel, between a primary and its backup.
    pub fn is_on_logging_channel(&self) -> bool {
        matches!(
            self,
            Self::Join(_)
                | Self::Log { .. }
                | Self::Backlog { .. }
                | Self::Ack { .. }
                | Self::Dismiss
        )
    }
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
            Self::Backlog { first, outputs } => write!(f, "backlog {first}+{}", outputs.len()),
            brief => write!(f, "{brief:?}"),
        }
    }
}

#[derive(Clone, Debug)]
pub enum Request {
    /// At a relay: pass this on to the guest. At a primary: the same, for an input that is not
    /// [relayed](Inbound::is_relayed).
    Input(Inbound),
    /// At the relay: let the backup take over.
    Move,
    /// At a replica: the guest's progress. Its entries are already in the stored log.
    Ran(Progress),
    /// At a spare: become a relay. It replaces all relays with lower ids.
    Relay,
    /// At a replica: its stored log has stopped, or has resumed.
    LogStop(Option<LogStop>),
    /// At a replica: the state of its interface or of the arbiter has changed.
    Health(Health),
    /// Halt, for this reason.
    Halt(String),
}

#[derive(Clone, Debug)]
pub enum Event {
    /// At a relay: the next output of the guest. At a primary: the next released output that is not
    /// [relayed](Outbound::is_relayed).
    Output(Outbound),
    /// At the relay: a replica's notice for the user.
    Notice(NodeId, Notice),
    /// At a primary: this many of its own [inputs](Request::Input) survive a failover.
    Stable(u64),
    /// At a replica: for the guest's [`Buffer`](crate::Buffer).
    Order(Order),
    /// The node has halted, for this reason. A relay halts when it is replaced.
    Halted(String),
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

/// I/O that the driver performs. A driver that fails at `Boot` or `Read` requests a
/// [halt](Request::Halt).
#[derive(Clone, Copy, Debug)]
pub enum Task {
    /// Start the guest: at its beginning, or from a snapshot of this primary's.
    Boot(Option<NodeId>),
    /// Read some entries of the stored log, beginning with this one.
    Read(u64),
    /// Test-and-set: write this node's id for this epoch unless one is there, and return the stored
    /// id.
    Claim(u64),
}

#[derive(Clone, Debug)]
pub enum Done {
    /// The guest has started at this position.
    Booted(Position),
    /// At least one entry, beginning with the one of this number.
    Read(u64, Vec<Entry>),
    /// The winner, or why the arbiter did not answer.
    Claimed(Result<NodeId, String>),
}
