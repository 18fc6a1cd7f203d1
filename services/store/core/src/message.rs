//! What nodes say to each other.
//!
//! All of it travels in one ordered lane, and a node greets everybody as soon as it has a new ring. So whoever is asked
//! has heard of the ring of who asks, and whoever is refused for its epoch has heard of the newer one.
//!
//! The engine persists no records: what a reply promises was synced by the task that made it.

use alloc::boxed::Box;
use core::fmt;

use serde::{Deserialize, Serialize};
use synod_engine::Class;

use crate::{Holdings, Job, Outcome, Ring};

/// What nodes say to each other.
#[derive(Clone, Hash, Debug, Serialize, Deserialize)]
pub enum Message {
    /// How the sender is.
    Hello(Box<Hello>),
    /// A job for the receiver's replica.
    Ask {
        /// Comes back with the reply.
        id: u64,
        /// Of the ring by which the sender counts.
        epoch: u64,
        /// What to do.
        job: Job,
    },
    /// What came of the job with this id.
    Reply(u64, Outcome),
}

/// How a node is.
#[derive(Clone, Hash, Debug, Serialize, Deserialize)]
pub struct Hello {
    pub(crate) ring: Ring,
    /// `None` while it cannot use its disk.
    pub(crate) holdings: Option<Holdings>,
    pub(crate) is_disk_low: bool,
    /// Whether the rows on its disk are not of the store in its log.
    pub(crate) is_astray: bool,
    /// Whether it has done its part of the round, in the epoch of this ring.
    pub(crate) is_repaired: bool,
    pub(crate) wall_us: Option<u64>,
    /// By how much the receiver's clock is ahead at least. Only the one that is behind can tell: to the other, a slow clock
    /// looks like a slow network.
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
