//! The messages between members.
//!
//! All messages are datagrams, which may be lost, duplicated or reordered. No state is durable, so
//! no message waits for a disk write: all are sent *now*.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_engine::{Class, Incarnation, NodeId};

use crate::{Packet, Runs};

/// One incarnation of a node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Member {
    /// The node's id.
    pub node: NodeId,
    /// The incarnation, chosen at random when the node starts.
    pub life: Incarnation,
}

/// The id of a view and of its proposal. Of two proposals, the higher id wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct ViewId {
    /// Higher than every view number that the proposer knew.
    pub number: u64,
    /// Chosen at random by the proposer, because two sides of a partition may reach the same
    /// number.
    pub nonce: u32,
}

/// A message between members. A member of a view is identified by its index in that view.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Message {
    /// A new packet, sent to all members, or a retransmission by any holder in reply to a
    /// [`Nack`](Self::Nack).
    Data {
        /// The view in which the packet was first sent.
        view: ViewId,
        /// The index of the original sender.
        of: u8,
        packet: Arc<Packet>,
        /// In a retransmission, the requester's index and the timestamp of its request.
        answers: Option<(u8, u32)>,
    },
    /// A member's sent and received packet counts. Sent to all at each heartbeat, and to a member
    /// that awaits an acknowledgement.
    Status {
        /// The sender's current view.
        view: ViewId,
        /// The number of the sender's last packet.
        sent: u64,
        /// All members have the sender's packets up to this number.
        stable: u64,
        /// For each member, the sequence number up to which the sender has received all of that
        /// member's packets.
        have: Vec<u64>,
        /// The share of the other members' recent packets that did not reach the sender.
        loss_percent: u8,
        /// Whether the sender leaves the group with this message.
        leaves: bool,
    },
    /// A request to retransmit missing packets, sent to their original sender or another holder.
    Nack {
        /// The view in which the packets were sent.
        view: ViewId,
        /// The index of the original sender.
        of: u8,
        /// The index of the member that should reply.
        asks: u8,
        missing: Runs,
        /// The requester's clock, in microseconds. The reply echoes it.
        stamp_us: u32,
        /// The requester's estimate of the round-trip time, in microseconds.
        round_trip_us: u32,
    },
    /// A greeting to a node outside the sender's view, used to merge groups.
    Hello(Arc<Hello>),
    /// The packets that the sender has from its old view. Sent to all members of the next view.
    Flush(Arc<Flush>),
    /// Parity of a block of the sender's packets, from which any one of them can be rebuilt. Sent
    /// to all after each block while some member's loss is high.
    Parity {
        /// The view in which the packets were sent.
        view: ViewId,
        /// The number of the first packet of the block.
        first: u64,
        /// The number of packets in the block after the first.
        more: u8,
        /// The XOR of the encoded packets, each prefixed with its two-byte length.
        sum: Bytes,
    },
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Hello {
    /// The sender's view.
    pub view: ViewId,
    pub members: Arc<[Member]>,
    /// In a reply, the view named in the receiver's greeting. This lets the receiver recognize
    /// stale replies.
    pub answers: Option<ViewId>,
}

/// See [`Message::Flush`]. A listed member joins the proposal if it knows no higher one.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Flush {
    /// The next view.
    pub next: ViewId,
    /// The members of the next view.
    pub members: Arc<[Member]>,
    /// The sender's current view.
    pub view: ViewId,
    /// For each member of the current view, the packets that the sender has from it.
    pub have: Vec<Runs>,
    /// A bit for each member of the next view whose flush the sender has received.
    pub heard: u32,
    /// Whether the sender has every packet that any member from the same view has.
    pub is_ready: bool,
}

impl synod_engine::Message for Message {
    fn class(&self) -> Class {
        Class::Datagram
    }
}

impl fmt::Display for ViewId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:04x}", self.number, self.nonce >> 16)
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Data { view, of, packet, answers } => {
                write!(f, "Data {packet} of place {of} in {view}")?;
                f.write_str(if answers.is_some() { ", again" } else { "" })
            }
            Self::Status { view, sent, stable, have, leaves, .. } => {
                write!(f, "Status in {view}: sent {sent}, stable {stable}, have {have:?}")?;
                f.write_str(if *leaves { ", leaves" } else { "" })
            }
            Self::Nack { view, of, asks, missing, .. } => {
                write!(f, "Nack {missing} of place {of} in {view}, to place {asks}")
            }
            Self::Parity { view, first, more, .. } => {
                write!(f, "Parity of {first} and {more} more in {view}")
            }
            Self::Hello(hello) => {
                write!(f, "Hello from {} members of {}", hello.members.len(), hello.view)
            }
            Self::Flush(flush) => {
                let Flush { next, members, view, is_ready, .. } = &**flush;
                write!(f, "Flush of {view} for {next} with {} members", members.len())?;
                f.write_str(if *is_ready { ", ready" } else { "" })
            }
        }
    }
}
