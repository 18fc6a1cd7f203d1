//! The messages between nodes.
//!
//! All messages use one ordered lane, and a node sends a hello to all peers as soon as it adopts a
//! ring. A replica has therefore received the requester's ring before its job, and a requester has
//! received the newer ring before a refusal for its epoch.
//!
//! The engine persists no records: the task that produces a reply syncs the data first. The
//! exceptions are the [previews](crate::Done::take_preview) of a clock and of a new version.

use alloc::boxed::Box;
use core::fmt;

use serde::{Deserialize, Serialize};
use synod_engine::Class;

use crate::{Holdings, Job, Outcome, Ring};

#[derive(Clone, Hash, Debug, Serialize, Deserialize)]
pub enum Message {
    /// The sender's status.
    Hello(Box<Hello>),
    /// A job for the receiver's replica.
    Ask {
        /// The id that the reply repeats.
        id: u64,
        /// The epoch of the ring that the sender uses for quorums.
        epoch: u64,
        job: Job,
    },
    /// The outcome of the job with this id.
    Reply(u64, Outcome),
}

/// The status that a node sends to its peers.
#[derive(Clone, Hash, Debug, Serialize, Deserialize)]
pub struct Hello {
    pub(crate) ring: Ring,
    /// `None` while it cannot use its disk.
    pub(crate) holdings: Option<Holdings>,
    pub(crate) is_disk_low: bool,
    /// Whether the rows on the node's disk belong to another store than its log.
    pub(crate) is_astray: bool,
    /// Whether the node has finished its part of the round, in the epoch of `ring`.
    pub(crate) is_repaired: bool,
    pub(crate) wall_us: Option<u64>,
    /// A lower bound on how far the receiver's clock is ahead. Only the node that is behind can
    /// measure this: to the other, a slow clock looks like a slow network.
    pub(crate) your_lead_us: u64,
}

impl synod_engine::Message for Message {
    fn class(&self) -> Class {
        Class::Ordered { lane: 1 }
    }
}

/// Keys and values stay out of logs.
impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Hello(hello) => write!(f, "hello in epoch {}", hello.ring.epoch),
            Self::Ask { id, epoch, .. } => write!(f, "ask {id} in epoch {epoch}"),
            Self::Reply(id, Outcome::Refused(why)) => write!(f, "refuse {id}: {why}"),
            Self::Reply(id, _) => write!(f, "reply {id}"),
        }
    }
}
