//! The requests, events and timers of a member.

use alloc::sync::Arc;
use core::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_engine::{NodeId, Token};

use crate::{Member, ViewId};

/// The delivery order of a message. Each order holds among the messages that request it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum Order {
    /// Delivered on arrival.
    Unordered,
    /// Delivered after all earlier messages of the same sender.
    Fifo,
    /// Delivered after all messages that the sender had sent or delivered before.
    Causal,
    /// Delivered in the same order at all members. This order is also causal.
    Total,
}

impl Order {
    /// All orders, weakest first.
    pub const ALL: [Self; 4] = [Self::Unordered, Self::Fifo, Self::Causal, Self::Total];
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Request {
    /// Sends a message to all members, including this one. Ends in [`Event::Sent`] or
    /// [`Event::Refused`].
    Cast {
        order: Order,
        /// Whether all members must have the message before any delivers it, so that it survives
        /// the crash of a member that delivered it. Takes two more hops.
        uniform: bool,
        payload: Bytes,
    },
    /// Leaves the group once all members have this member's messages. Ends in [`Event::Left`].
    Leave,
}

/// An event for the local user.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Event {
    /// A view begins, and fixes the membership until the next one. The first view comes at startup
    /// and contains only this node. Members that move from one view to the next together have
    /// delivered the same messages in it.
    ///
    /// A member of this view may reach the next one by way of another view, with other messages. A
    /// transitional view without that member then comes first. It has the number of the view that
    /// ends, and carries no messages.
    View {
        /// The view's id.
        id: ViewId,
        /// The members, sorted by id. The first is the sequencer.
        members: Arc<[Member]>,
    },
    /// A message was sent to the members of the current view.
    Sent {
        /// The request.
        token: Token,
        /// The message's number among those of this member, from 1.
        number: u64,
    },
    /// A message was refused. No state changed.
    Refused {
        /// The request.
        token: Token,
        /// The reason.
        refusal: Refusal,
    },
    /// A message from any member, including this one, is delivered.
    Delivered {
        /// The member that sent the message.
        sender: NodeId,
        /// The message's number among those that the sender sent since it started, from 1.
        number: u64,
        /// The order that the sender requested.
        order: Order,
        /// The message.
        payload: Bytes,
    },
    /// A message from a view that did not include this member. Reported once, right after the
    /// merged view begins, in the original delivery order.
    Earlier {
        /// The member that sent the message.
        sender: NodeId,
        /// The message's number among those that the sender sent since it started, from 1.
        number: u64,
        /// The message.
        payload: Bytes,
    },
    /// A member is holding up the others.
    Slow {
        /// The slow member.
        member: NodeId,
        /// The number of this node's packets that the slow member has not acknowledged.
        behind_packets: u64,
    },
    /// A member is gone, and some of its messages are lost because no remaining member has them.
    /// Also follows a catch-up that could not bring all messages of a sender; see
    /// [`Multicast::missed`](crate::Multicast::missed).
    Lost {
        /// The member that sent the lost messages.
        sender: NodeId,
        /// The number of the first message that may be lost.
        from: u64,
    },
    /// Two processes run under this id and exclude each other. The one that started later is the
    /// member.
    Twins(NodeId),
    /// This node has left the group and stops. All members of its last view have all its messages.
    Left,
}

/// The reason why a message was refused.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Refusal {
    /// The backlog is full. Retry later.
    Busy,
    /// The payload is too large and will never be sent.
    TooLarge {
        /// The maximum payload size.
        max_bytes: usize,
    },
    /// This node is leaving, or has left.
    Leaving,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Timer {
    /// Sends a heartbeat and checks for failed members.
    Heartbeat,
    /// Requests missing packets again.
    Repair,
    /// Checks, after a pause in sending, that the last packets arrived.
    Quiet,
}

impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unordered => "unordered",
            Self::Fifo => "fifo",
            Self::Causal => "causal",
            Self::Total => "total",
        })
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::View { id, members } => {
                write!(f, "view {id}:")?;
                members.iter().try_for_each(|member| write!(f, " {}", member.node))
            }
            Self::Sent { token, number } => write!(f, "sent {number} for {token}"),
            Self::Refused { token, refusal } => write!(f, "refused {token}: {refusal}"),
            Self::Delivered { sender, number, order, .. } => {
                write!(f, "delivered {number} of {sender}, {order}")
            }
            Self::Earlier { sender, number, .. } => write!(f, "told of {number} of {sender}"),
            Self::Slow { member, behind_packets } => {
                write!(f, "waits for {member}, {behind_packets} packets behind")
            }
            Self::Lost { sender, from } => write!(f, "lost what {sender} said from {from} on"),
            Self::Twins(node) => write!(f, "two processes are {node}"),
            Self::Left => write!(f, "left"),
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Busy => write!(f, "the send backlog is full; try again"),
            Self::TooLarge { max_bytes } => write!(f, "larger than {max_bytes} bytes"),
            Self::Leaving => write!(f, "this node is leaving the group"),
        }
    }
}
