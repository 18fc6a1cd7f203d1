//! What the local user may ask of a member, what it is told, and the member's timers.

use alloc::sync::Arc;
use core::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_engine::{NodeId, Token};

use crate::{Member, ViewId};

/// In which order a message is delivered. Each order is kept among the messages that ask for it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum Order {
    /// As soon as it arrives.
    Unordered,
    /// After all that its sender sent before.
    Fifo,
    /// After all that its sender had sent or delivered before it sent this.
    Causal,
    /// In the same order everywhere; which is causal too.
    Total,
}

impl Order {
    /// All of them, the weakest first.
    pub const ALL: [Self; 4] = [Self::Unordered, Self::Fifo, Self::Causal, Self::Total];
}

/// What the local user may ask.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Request {
    /// Say this to all members, this one among them. Ends in [`Event::Sent`] or [`Event::Refused`].
    Cast {
        /// In which order it is delivered.
        order: Order,
        /// Whether nobody may deliver it before everybody has it, so that what a member has delivered is not
        /// lost with it. Takes two more hops.
        uniform: bool,
        /// What to say.
        payload: Bytes,
    },
    /// Leave the group, once everybody has what this member said. Ends in [`Event::Left`].
    Leave,
}

/// What the local user is told.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Event {
    /// A view begins: from here on these are the members, until the next one. The first comes when the node starts,
    /// and has no other member. All that go from one view to the next together have delivered the same in it.
    ///
    /// A member of this view may reach the next one by way of another view, with other messages. A transitional view
    /// without that member then comes first. It has the number of the view that ends, and carries no messages.
    View {
        /// Its name.
        id: ViewId,
        /// Who takes part, in the order of their ids. The first is the sequencer.
        members: Arc<[Member]>,
    },
    /// A message is on its way to the members of the present view.
    Sent {
        /// The request.
        token: Token,
        /// The message's number among those of this member, from 1.
        number: u64,
    },
    /// A message was not taken. Nothing was changed.
    Refused {
        /// The request.
        token: Token,
        /// Why.
        refusal: Refusal,
    },
    /// Somebody said this, or this member itself.
    Delivered {
        /// Who.
        sender: NodeId,
        /// The message's number among those that the sender sent since it started, from 1.
        number: u64,
        /// The order that it asked for.
        order: Order,
        /// What was said.
        payload: Bytes,
    },
    /// Somebody said this in a view in which this member was not. Told once, right after the view begins in which they
    /// meet, in the order in which it was delivered there.
    Earlier {
        /// Who.
        sender: NodeId,
        /// The message's number among those that the sender sent since it started, from 1.
        number: u64,
        /// What was said.
        payload: Bytes,
    },
    /// The others wait for this member.
    Slow {
        /// Which.
        member: NodeId,
        /// So many packets of this node are under way to it.
        behind_packets: u64,
    },
    /// A member is gone, and of what it said from this message on something is lost with it: nobody who is left has
    /// all of it. Also follows a catch-up that could not bring all messages of a sender; see
    /// [`Multicast::missed`](crate::Multicast::missed).
    Lost {
        /// Who said it.
        sender: NodeId,
        /// The number of the first message that may be lost.
        from: u64,
    },
    /// Two processes run under this id, and keep each other out. The one that started later is the member.
    Twins(NodeId),
    /// This node is no member any more, and does nothing from here on. Everybody who was there has all that it said.
    Left,
}

/// Why a message was not taken.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Refusal {
    /// Too much waits to be sent; ask again later.
    Busy,
    /// It exceeds this many bytes and will never be sent.
    TooLarge {
        /// The bound.
        max_bytes: usize,
    },
    /// This node leaves, or has left.
    Leaving,
}

/// The timers of a member.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Timer {
    /// Show that this node is there, and look who else is.
    Heartbeat,
    /// Ask again for what is missing.
    Repair,
    /// Nothing was sent for a while: see whether all of it arrived.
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
            Self::Busy => write!(f, "too much waits to be sent; try again"),
            Self::TooLarge { max_bytes } => write!(f, "larger than {max_bytes} bytes"),
            Self::Leaving => write!(f, "this node is leaving the group"),
        }
    }
}
