//! Requests of operator commands to one node, and its replies. Both travel as JSON.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use synod_engine::{NodeId, SmallMap};

use crate::{ClusterCommand, ClusterState, Departure, DiskUsage, Health, Problem, Severity};

/// A request to one node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum AdminRequest {
    Health,
    Cluster,
    /// Asks every service what would happen if this node left.
    Departure(NodeId),
    /// Changes the cluster's state. Only the leader accepts it.
    Change(ClusterCommand),
    /// Starts to transfer all services that the asked node leads to this node. The reply is
    /// [`AdminReply::Retry`], because a transfer may fail.
    HandOver(NodeId),
    /// The newest version of the protocol between nodes that the node's program speaks. Programs
    /// below version 12 refuse the request.
    PeerVersion,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum AdminReply {
    Health(NodeHealth),
    /// The cluster's state, as far as the node has applied it.
    Cluster(ClusterState),
    /// The answer of each service by name; `None` where only another node can answer.
    Departure(SmallMap<String, Option<Departure>>),
    /// The change is committed.
    Changed,
    /// The change needs a higher feature level. Nothing was changed.
    NotUpgraded(String),
    /// The request is invalid or not permitted. Nothing was changed.
    Refused(String),
    /// The change may or may not have been made. Repeat it at the leader.
    Retry(String),
    PeerVersion(u16),
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct NodeHealth {
    /// The reason why the node is not ready for clients.
    pub not_ready: Option<String>,
    /// The id of the node's founding, as 16 hexadecimal digits.
    pub founding: Option<String>,
    /// The cluster's state, as far as the node has applied it.
    pub cluster: ClusterState,
    /// Each service by name. Problems of the node itself are under `cluster`.
    pub services: SmallMap<String, ServiceHealth>,
}

impl NodeHealth {
    /// The problem of a node that serves no client until its cluster's upgrade is finished.
    pub fn closed_gate(&self) -> Option<&Problem> {
        let mut problems = self.services.values().flat_map(|service| &service.health.problems);
        problems.find(|problem| {
            problem.kind == "upgrade_unfinished" && problem.severity == Severity::Error
        })
    }

    /// The problems that `nodes` report, each once, by service.
    pub fn problems<'a>(
        nodes: impl IntoIterator<Item = &'a Self>,
    ) -> SmallMap<&'a str, Vec<&'a Problem>> {
        let mut merged: SmallMap<_, Vec<_>> = SmallMap::new();
        for (name, service) in nodes.into_iter().flat_map(|node| &node.services) {
            let problems = merged.entry(name.as_str()).or_default();
            for problem in &service.health.problems {
                if !problems.contains(&problem) {
                    problems.push(problem);
                }
            }
        }
        merged
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ServiceHealth {
    /// Problems and gauges.
    #[serde(flatten)]
    pub health: Health,
    /// Disk space outside the replicated log.
    pub disk: DiskUsage,
}
