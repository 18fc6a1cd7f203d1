//! A read-only view of a node, for traces and the lab.

use core::fmt;

use serde::Serialize;
use synod_consensus::Epoch;
use synod_engine::NodeId;

use crate::Leadership;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize)]
#[serde(tag = "role", rename_all = "lowercase")]
pub enum Role {
    /// Has just started, and waits for an existing leader's heartbeat.
    Waiting,
    /// Takes part in a round.
    Electing,
    Following(Leadership),
    Leading(Leadership),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct View {
    #[serde(flatten)]
    pub role: Role,
    /// The latest round that the node took part in; 0 if there was none.
    pub round: Epoch,
    /// The highest candidate that the node forwarded in that round.
    pub best: Option<NodeId>,
    /// The node that receives this node's tokens; `None` if all others are considered dead.
    pub successor: Option<NodeId>,
}

impl fmt::Display for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.role {
            Role::Waiting => write!(f, "waiting")?,
            Role::Electing => write!(f, "electing in round {}", self.round)?,
            Role::Following(leadership) => write!(f, "following {leadership}")?,
            Role::Leading(Leadership { epoch, .. }) => write!(f, "leading in epoch {epoch}")?,
        }
        if let (Role::Electing, Some(best)) = (self.role, self.best) {
            write!(f, ", best {best}")?;
        }
        match self.successor {
            Some(successor) => write!(f, ", before {successor}"),
            None => write!(f, ", alone"),
        }
    }
}
