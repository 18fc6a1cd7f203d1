//! The messages between nodes.
//!
//! All are datagrams, and any node can handle them at any time. No message is sent *now*, because
//! an epoch is a promise.

use core::fmt;
use core::time::Duration;

use serde::{Deserialize, Serialize};
use synod_consensus::Epoch;
use synod_engine::{Class, NodeId};

/// A node's statement that it is alive and knows no higher node.
///
/// Claims are compared by node, then by beat, so all nodes keep the same claim regardless of
/// arrival order.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Claim {
    /// The claiming node.
    pub node: NodeId,
    /// A heartbeat counter that only the claiming node increments.
    pub beat: u64,
    /// The epoch in which the node leads, if it already does.
    pub epoch: Option<Epoch>,
}

impl Claim {
    pub(crate) fn beats(&self, other: &Self) -> bool {
        (self.node, self.beat) > (other.node, other.beat)
    }
}

/// One call, or the answer to it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Message {
    /// The highest epoch that the sender knows of.
    pub known: Epoch,
    /// The highest claim that the sender knows, and its age excluding time in transit. `None` in a
    /// call that only asks.
    pub claim: Option<(Claim, Duration)>,
    /// Whether the receiver is to answer with its own.
    pub asks: bool,
}

impl synod_engine::Message for Message {
    fn class(&self) -> Class {
        Class::Datagram
    }
}

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at beat {}", self.node, self.beat)?;
        self.epoch.iter().try_for_each(|epoch| write!(f, " leads in epoch {epoch}"))
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "gossip (after epoch {})", self.known)?;
        self.claim.iter().try_for_each(|(claim, age)| write!(f, ": {claim}, {age:?} ago"))?;
        if self.asks { write!(f, "; and you?") } else { Ok(()) }
    }
}
