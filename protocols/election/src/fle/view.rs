//! A read-only view of a node, for traces, scripts and the lab.

use alloc::vec::Vec;
use core::fmt;

use serde::Serialize;
use synod_engine::NodeId;

use super::node::Fle;
use super::role::Role;
use super::{Round, Rules, State, Vote};

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct View {
    pub state: State,
    /// The round in which the node votes, or in which its leader was elected; 0 if it never looked.
    pub round: Round,
    /// The node's vote, or its leader.
    pub vote: Option<Vote>,
    /// Whether a quorum shares the node's vote, and the node is waiting for a better one.
    pub is_closing: bool,
}

impl View {
    pub(crate) fn of<R: Rules>(node: &Fle<R>) -> Self {
        let is_closing = match &node.role {
            Role::Looking(looking) => looking.is_closing,
            Role::Idle | Role::Settled(_) => false,
        };
        Self { state: node.state(), round: node.round(), vote: node.vote(), is_closing }
    }
}

impl<R: Rules> Fle<R> {
    /// The voters that are known to share this node's vote. Empty unless the node is looking.
    pub fn supporters(&self) -> Vec<NodeId> {
        let Role::Looking(looking) = &self.role else { return Vec::new() };
        looking.voters.iter().filter(|voter| looking.agrees(&self.config, *voter)).collect()
    }
}

impl fmt::Display for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} r{}", self.state, self.round)?;
        if let Some(vote) = self.vote {
            write!(f, " {vote}")?;
        }
        if self.is_closing {
            write!(f, ", a quorum agrees")?;
        }
        Ok(())
    }
}
