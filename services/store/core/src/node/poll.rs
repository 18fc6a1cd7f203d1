//! Tracks one request to several replicas: which were asked, have answered, or have failed.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use synod_engine::NodeId;

use super::cluster::Cluster;
use crate::layout::Nodes;
use crate::{Job, Layout, Outcome, Refusal};

#[derive(Clone, Debug, Default)]
pub(super) struct Poll {
    pub(super) asked: Nodes,
    pub(super) done: Nodes,
    pub(super) failed: Nodes,
    refusals: Vec<(NodeId, Refusal)>,
}

impl Poll {
    /// Asks those of `nodes` that were not asked yet.
    pub(super) fn ask(
        &mut self,
        cluster: &mut Cluster,
        id: u64,
        nodes: Nodes,
        job: impl Fn(NodeId) -> Job,
    ) {
        self.ask_with(cluster, nodes, |cluster, node| cluster.ask(node, id, job(node)));
    }

    /// Like [`ask`](Self::ask), but `send` sends the job.
    pub(super) fn ask_with(
        &mut self,
        cluster: &mut Cluster,
        nodes: Nodes,
        send: impl Fn(&mut Cluster, NodeId),
    ) {
        let new = nodes - self.asked - self.failed;
        if !new.is_empty() {
            self.asked |= new;
            cluster.layout.clone().each(new).for_each(|node| send(cluster, node));
        }
    }

    pub(super) fn count(&mut self, layout: &Layout, from: NodeId, outcome: &Outcome) {
        if let Outcome::Refused(why) = outcome {
            self.failed |= layout.one(from);
            self.refusals.push((from, *why));
        } else {
            self.done |= layout.one(from);
        }
    }

    /// Marks awaited nodes that are not `up` as failed, since their requests may be lost.
    pub(super) fn narrow(&mut self, up: Nodes) {
        self.failed |= self.awaited() - up;
    }

    pub(super) fn awaited(&self) -> Nodes {
        self.asked - self.done - self.failed
    }

    /// The nodes that have answered or still may.
    pub(super) fn hopeful(&self) -> Nodes {
        self.done | self.awaited()
    }

    /// Builds the error message for a missed quorum, W or R, with the problem of each `missing`
    /// node.
    pub(super) fn explain(
        &self,
        cluster: &Cluster,
        (name, (needed, there)): (char, (usize, usize)),
        missing: Nodes,
    ) -> String {
        let mut message =
            format!("{name} = {needed}, but only {there} of the copies can be reached");
        for node in cluster.layout.each(missing) {
            let refusal = self.refusals.iter().find(|(who, _)| *who == node).map(|(_, why)| *why);
            message += &match refusal.or(cluster.trouble(node)) {
                Some(why) => format!("; node {} {why}", node.0),
                None => format!("; node {} did not answer", node.0),
            };
        }
        for node in &cluster.layout.ring.lost {
            message += &format!("; the copies of node {} are being rebuilt", node.0);
        }
        message
    }
}
