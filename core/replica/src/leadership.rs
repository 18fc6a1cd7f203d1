//! A node's view of the current leadership.

use synod_consensus::{Epoch, Role};
use synod_engine::NodeId;

/// The current leadership, as far as a node knows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Leadership {
    pub role: Role,
    pub leader: Option<NodeId>,
    pub epoch: Epoch,
}

impl Leadership {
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
