//! A read-only view of a node, for traces and the lab.

use core::fmt;

use serde::Serialize;
use synod_consensus::Epoch;

use crate::Leadership;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize)]
#[serde(tag = "role", rename_all = "lowercase")]
pub enum Role {
    /// Has asked the higher nodes, and waits for an answer.
    Asking,
    /// Waits for a live higher node to announce itself.
    Yielding,
    Following(Leadership),
    Leading(Leadership),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct View {
    #[serde(flatten)]
    pub role: Role,
    /// The highest epoch that the node knows of.
    pub known: Epoch,
}

impl fmt::Display for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.role {
            Role::Asking => write!(f, "asking")?,
            Role::Yielding => write!(f, "yielding")?,
            Role::Following(leadership) => write!(f, "following {leadership}")?,
            Role::Leading(Leadership { epoch, .. }) => write!(f, "leading in epoch {epoch}")?,
        }
        write!(f, ", knows of epoch {}", self.known)
    }
}
