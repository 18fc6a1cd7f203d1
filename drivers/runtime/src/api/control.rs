//! The damage to a node's files, and requests that concern all of its groups. For synod's own crates.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use synod_engine::NodeId;

use crate::compare::board::Board;
use crate::core::inbox::{Control, Inbox};
use crate::storage::scrub::Scrub;
use crate::{DiskWatch, Founding, Gate};

/// A handle of a whole node.
#[derive(Clone)]
pub struct NodeControl {
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) scrub: Arc<Scrub>,
    pub(crate) board: Arc<Board>,
    pub(crate) founding: Founding,
    pub(crate) disk_watches: Arc<OnceLock<Vec<DiskWatch>>>,
}

impl NodeControl {
    pub fn founding(&self) -> Founding {
        self.founding.clone()
    }

    /// The damaged files that are being replaced. A restart would fail on them.
    pub fn damage(&self) -> Vec<String> {
        self.scrub.state().unrepaired.clone()
    }

    /// The damage that was repaired last, and the time since then.
    pub fn last_repair(&self) -> Option<(String, Duration)> {
        self.scrub.state().repaired.clone().map(|(what, at)| (what, at.elapsed()))
    }

    /// Advances the gate of every group to `gate`.
    pub fn set_gate(&self, gate: Gate) {
        self.inbox.control(Control::Gate(gate));
    }

    /// Tries once to hand every group that this node leads to `to`, or to its best follower.
    pub fn hand_over(&self, to: Option<NodeId>) {
        self.inbox.control(Control::HandOver { to });
    }
}
