//! A node's view of the current leadership.

use synod_consensus::{Epoch, Role};
use synod_engine::NodeId;

/// The current leadership, as far as a node knows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Leadership {
    /// This node's role.
    pub role: Role,
    /// The leader, if known.
    pub leader: Option<NodeId>,
    /// This node's epoch.
    pub epoch: Epoch,
}

impl Leadership {
    /// The epoch in which this node leads, if it does.
    pub fn leading_epoch(&self) -> Option<Epoch> {
        (self.role == Role::Leader).then_some(self.epoch)
    }
}

/// A follower that knows no leader.
impl Default for Leadership {
    fn default() -> Self {
        Self { role: Role::Follower, leader: None, epoch: Epoch::default() }
    }
}
