//! A member at one moment, for traces, scripts and reports.

use alloc::vec::Vec;
use core::fmt;

use serde::Serialize;
use synod_engine::NodeId;

use crate::ViewId;

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct View {
    pub id: ViewId,
    /// The members of the view, sorted by id.
    pub members: Vec<NodeId>,
    pub is_changing: bool,
    pub counts: Counts,
}

/// A member's counters since it started.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize)]
pub struct Counts {
    /// Messages sent.
    pub sent: u64,
    /// Messages delivered, including the member's own.
    pub delivered: u64,
    /// Packets sent, without retransmissions.
    pub packets: u64,
    /// Packets retransmitted on request.
    pub repairs: u64,
    /// Parity packets sent.
    pub parities: u64,
    /// Missing packets recovered by retransmission or from parity.
    pub repaired: u64,
    /// Repair requests sent.
    pub nacks: u64,
    /// Duplicate packets received.
    pub duplicates: u64,
    /// Packets for which there was no room.
    pub refused: u64,
}

impl fmt::Display for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "view {} of {:?}", self.id, self.members)?;
        f.write_str(if self.is_changing { ", changing" } else { "" })?;
        write!(f, ", {} sent, {} delivered", self.counts.sent, self.counts.delivered)
    }
}
