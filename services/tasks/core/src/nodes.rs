//! The nodes of the cluster, and which agent runs on which.
//!
//! An agent names its node in two attributes. An agent without them runs on a machine that is no node.

use alloc::format;
use alloc::string::ToString;

use synod_engine::{Incarnation, NodeId, SmallMap, SmallSet};
use synod_lifecycle::FeatureLevel;

use crate::{AgentId, AgentInfo, Cluster, Text};

/// The attributes that name an agent's node: its id, and the incarnation of its directory.
pub const NODE_ATTRIBUTES: [&str; 2] = ["synod.node", "synod.incarnation"];

/// The values of [`NODE_ATTRIBUTES`] for the agent of a node.
pub fn node_attributes(node: NodeId, incarnation: Incarnation) -> [(Text, Text); 2] {
    let [node_key, incarnation_key] = NODE_ATTRIBUTES;
    [
        (node_key.into(), node.0.to_string().into()),
        (incarnation_key.into(), format!("{:x}", incarnation.0).into()),
    ]
}

/// The nodes as the master knows them. Every new master receives them again, so none of it is in the registry.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Nodes {
    /// All members, each with its incarnation if the membership records one. Empty while they are unknown.
    pub members: SmallMap<NodeId, Option<Incarnation>>,
    /// Nodes whose tasks move elsewhere.
    pub draining: SmallSet<NodeId>,
    /// Nodes in a planned restart. Their agents do not time out.
    pub restarting: SmallSet<NodeId>,
    /// The cluster's feature level. The master records no change of a higher one.
    pub level: FeatureLevel,
}

impl Nodes {
    /// Whether the agent belongs to a node that was removed, or replaced under the same id.
    pub(crate) fn has_left(&self, agent: &AgentInfo) -> bool {
        let Some(node) = agent.node() else { return false };

        // A node that rejoins after damage is marked as restarting. It keeps its tasks, and its
        // agent registers again with the new incarnation.
        if self.restarting.contains(&node) {
            return false;
        }
        match self.members.get(&node) {
            Some(Some(incarnation)) => agent.incarnation() != Some(*incarnation),
            Some(None) => false,
            None => !self.members.is_empty(),
        }
    }
}

impl AgentInfo {
    /// The node that runs this agent, if one does.
    pub fn node(&self) -> Option<NodeId> {
        self.attributes.get(NODE_ATTRIBUTES[0])?.parse().ok().map(NodeId)
    }

    /// Whether both agents have the same host, and the same node or none.
    pub(crate) fn is_same_place(&self, other: &Self) -> bool {
        (self.node(), &self.hostname) == (other.node(), &other.hostname)
    }

    fn incarnation(&self) -> Option<Incarnation> {
        u64::from_str_radix(self.attributes.get(NODE_ATTRIBUTES[1])?, 16).ok().map(Incarnation)
    }
}

impl Cluster {
    /// Whether the agent's tasks must move, because the agent, its machine or its node is drained.
    pub fn is_draining(&self, agent: &AgentId) -> bool {
        self.runs_on(agent, &self.nodes.draining) || self.is_evacuated(agent)
    }

    pub(crate) fn is_restarting(&self, agent: &AgentId) -> bool {
        self.runs_on(agent, &self.nodes.restarting)
    }

    fn runs_on(&self, agent: &AgentId, nodes: &SmallSet<NodeId>) -> bool {
        let node = || self.registry.agents.get(agent)?.info.node();
        !nodes.is_empty() && node().is_some_and(|node| nodes.contains(&node))
    }
}
