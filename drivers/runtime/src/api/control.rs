//! The health of a node's disk, and requests that concern all of its groups. For synod's own crates.

use std::sync::Arc;
use std::time::Duration;

use synod_engine::NodeId;

use crate::core::inbox::{Control, Inbox};
use crate::storage::scrub::Scrub;
use crate::storage::sync::Handover;

/// Duration of a sync from which the disk counts as hung. Busy disks take a few seconds.
const HUNG_AFTER: Duration = Duration::from_secs(10);

/// A handle of a whole node.
#[derive(Clone)]
pub struct NodeControl {
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) syncs: Arc<Handover>,
    pub(crate) scrub: Arc<Scrub>,
}

impl NodeControl {
    /// Whether the disk has stopped completing syncs. The node then counts in no majority, so every port
    /// must send its clients elsewhere.
    #[must_use]
    pub fn is_disk_hung(&self) -> bool {
        self.syncs.current_sync_time() >= HUNG_AFTER
    }

    /// The damaged files that are being replaced. A restart would fail on them.
    #[must_use]
    pub fn damage(&self) -> Vec<String> {
        self.scrub.state().unrepaired.clone()
    }

    /// The damage that was repaired last, and the time since then.
    #[must_use]
    pub fn last_repair(&self) -> Option<(String, Duration)> {
        self.scrub.state().repaired.clone().map(|(what, at)| (what, at.elapsed()))
    }

    /// Tries once to hand every group that this node leads to `to`, or to its best follower.
    pub fn hand_over(&self, to: Option<NodeId>) {
        self.inbox.control(Control::HandOver { to });
    }
}
