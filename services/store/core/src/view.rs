//! The store as one node sees it.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};
use synod_engine::NodeId;

use crate::{Holdings, Ring};

/// The store as one node sees it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct View {
    pub node: NodeId,
    pub ring: Ring,
    /// All nodes of the ring, and the reporting node.
    pub nodes: Vec<NodeView>,
}

/// The last reported state of one node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NodeView {
    pub node: NodeId,
    /// The node's problem, as a phrase to follow its name.
    pub trouble: Option<String>,
    /// The node's holdings, if it is up.
    pub holdings: Option<Holdings>,
    /// Whether the node has finished its part of the current repair round.
    pub is_repaired: bool,
}

impl View {
    /// Whether all nodes are well and repaired, no data moves and no hint waits.
    pub fn is_settled(&self) -> bool {
        let is_well = |node: &NodeView| {
            node.trouble.is_none()
                && node.is_repaired
                && node.holdings.is_some_and(|holdings| holdings.hints == 0)
        };
        self.ring.epoch > 0 && !self.ring.is_moving() && self.nodes.iter().all(is_well)
    }
}

impl fmt::Display for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "epoch {}, round {}", self.ring.epoch, self.ring.round)?;
        self.nodes.iter().try_for_each(|node| match &node.trouble {
            Some(trouble) => write!(f, "; node {} {trouble}", node.node.0),
            None if node.is_repaired => Ok(()),
            None => write!(f, "; node {} repairs", node.node.0),
        })
    }
}
