//! A read-only view of a node, for traces and the lab.

use core::fmt;

use serde::Serialize;
use synod_consensus::Epoch;
use synod_engine::{NodeId, SmallSet};

use super::Progress;
use crate::Leadership;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize)]
#[serde(tag = "role", rename_all = "lowercase")]
pub enum Role {
    /// A primary that restarted or lost its majority. It resumes once it has been in contact with a
    /// majority for long enough.
    Returning {
        /// Whether the node is in contact with a majority.
        hears_majority: bool,
    },
    /// The shard's active primary.
    Leading,
    /// A primary that waits for its user to stop writing, in order to hand over.
    Stopping {
        /// The replica that takes over.
        heir: NodeId,
    },
    /// A replica with a primary.
    Following,
    /// A replica without a primary, waiting for its turn to stand for election.
    Orphaned {
        /// The number of other nodes in the shard that have more data.
        rank: u32,
    },
    /// A replica that stands for election.
    Standing {
        /// The epoch in which the replica would lead.
        epoch: Epoch,
        /// The nodes that have voted for it.
        votes: SmallSet<NodeId>,
    },
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize)]
pub struct View {
    #[serde(flatten)]
    pub role: Role,
    /// The current or last leader of the node's shard.
    pub reign: Leadership,
    /// The node's position in the shard's data.
    pub progress: Progress,
}

impl fmt::Display for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { role, reign, progress } = self;
        match role {
            Role::Returning { .. } => write!(f, "returning to epoch {}", reign.epoch)?,
            Role::Leading => write!(f, "leading in epoch {}", reign.epoch)?,
            Role::Stopping { heir } => write!(f, "stopping for {heir}")?,
            Role::Following => write!(f, "following {reign}")?,
            Role::Orphaned { rank } => write!(f, "orphaned by {reign}, rank {rank}")?,
            Role::Standing { epoch, votes } => {
                write!(f, "standing for epoch {epoch}, {} votes", votes.len())?;
            }
        }
        write!(f, ", has {progress}")
    }
}
