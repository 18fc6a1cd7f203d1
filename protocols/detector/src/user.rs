//! The requests, events and timers of a member.

use core::fmt;

use bytes::Bytes;
use synod_engine::NodeId;

use crate::Member;

/// A request from the local user. Requests are never refused, so no event carries the token.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Request {
    /// Adds a seed. Repeating the request has no effect.
    Meet(NodeId),
    /// Announces that this node leaves, and stops probing. Ends in [`Event::Left`].
    Leave,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Event {
    /// Another member is new, or its health or address changed.
    Changed(Member),
    /// This departed member was evicted to make room.
    Forgot(Member),
    /// Peers know this node's id under another address: from before a restart, or from a second
    /// node with the same id.
    Namesake(Bytes),
    /// This node's departure was sent as often as any update. The node may stop now.
    Left,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Timer {
    /// A protocol period ends and the next begins.
    Period,
    /// The direct probe of this period timed out.
    Timeout,
    /// The probe made on behalf of this prober timed out.
    Relay(NodeId),
    /// Sends pending updates and ages suspicions. Set only while there are any.
    Gossip,
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Changed(member) => write!(f, "{member}"),
            Self::Forgot(member) => write!(f, "forgot {}", member.node),
            Self::Namesake(address) => write!(f, "also known at {address:?}"),
            Self::Left => write!(f, "left"),
        }
    }
}
