//! The combined status reports of all nodes of a cluster, requested concurrently.

use std::sync::Arc;

use synod_api::wire::{NodeReport, ServiceReport};
use synod_consensus::{Contact, Member, Membership, Role};
use synod_engine::NodeId;

use crate::connection::OpenError;
use crate::members::NotOperated;
use crate::options::Options;
use crate::survey::{Surveyed, survey};

/// All nodes of a cluster that could be found, in the order of their ids.
#[derive(Debug)]
pub struct Nodes {
    nodes: Vec<Node>,
    /// The membership according to the most up-to-date node.
    pub members: Arc<Membership>,
}

#[derive(Debug)]
pub struct Node {
    /// The node's id; `None` if it did not answer and no other source names it.
    pub id: Option<NodeId>,
    /// The address that was contacted.
    pub address: String,
    pub report: Result<NodeReport, OpenError>,
    /// The services that the node reports. Empty if it does not answer.
    pub services: Vec<ServiceReport>,
}

/// A node's readiness and relation to its cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum State {
    /// The node serves clients.
    Ready,
    /// The node is catching up, or is low on disk space.
    NotReady,
    /// The node votes and has no log.
    Arbiter,
    /// The node is no longer a member.
    Removed,
    /// The node is waiting to be added.
    Stranger,
}

impl Nodes {
    /// Queries the nodes at `addresses` and all members that they name, as [`survey`] does. `known`
    /// lists configured client addresses, which identify nodes that do not answer.
    pub async fn ask(addresses: &[String], known: &[(String, NodeId)], options: &Options) -> Self {
        let nodes = survey(addresses.iter().cloned(), options).await;
        let nodes = nodes.into_iter().map(Node::from).collect();
        let mut nodes = Self { nodes, members: Arc::default() };
        nodes.members = nodes.newest().map(|report| report.log.members.clone()).unwrap_or_default();
        nodes.identify(known);
        nodes
    }

    /// Identifies unresponsive nodes from the membership and the configuration.
    fn identify(&mut self, configured: &[(String, NodeId)]) {
        let members = self.members.iter();
        let advertised = members
            .filter_map(|member| Some((&member.contact.as_ref()?.client_address, member.node)));
        let configured = configured.iter().map(|(address, node)| (address, *node));
        let known: Vec<_> = advertised.chain(configured).collect();
        for node in self.nodes.iter_mut().filter(|node| node.id.is_none()) {
            let known = known.iter().find(|(address, _)| **address == node.address);
            node.id = known.map(|(_, id)| *id);
        }
        // Drop the old address of a node that answers at a new one.
        let here: Vec<_> = self.reports().map(|report| report.log.node).collect();
        let is_elsewhere = |node: &Node| node.id.is_some_and(|id| here.contains(&id));
        self.nodes.retain(|node| node.report.is_ok() || !is_elsewhere(node));
        self.nodes.sort_by_key(|node| (node.id.is_none(), node.id));
    }

    pub fn iter(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter()
    }

    fn reports(&self) -> impl Iterator<Item = &NodeReport> + Clone {
        self.nodes.iter().filter_map(|node| node.report.as_ref().ok())
    }

    pub fn report(&self, node: NodeId) -> Option<&NodeReport> {
        self.reports().find(|report| report.log.node == node)
    }

    /// The report of the most up-to-date node.
    pub(crate) fn newest(&self) -> Option<&NodeReport> {
        self.reports().max_by_key(|report| (report.log.epoch, report.log.commit))
    }

    /// The report of the node that claims leadership in the highest epoch.
    pub fn leader(&self) -> Option<&NodeReport> {
        let leaders = self.reports().filter(|report| report.log.role == Role::Leader);
        leaders.max_by_key(|report| report.log.epoch)
    }

    /// The number of committed entries that a node has not applied yet.
    pub fn lag(&self, report: &NodeReport) -> u64 {
        let commit = self.reports().map(|report| report.log.commit.0).max();
        commit.unwrap_or(0).saturating_sub(report.log.applied.0)
    }

    pub fn state(&self, report: &NodeReport) -> State {
        let (node, members) = (report.log.node, &self.members);
        match () {
            () if members.is_arbiter(node) => State::Arbiter,
            () if members.member(node).is_some() || members.is_empty() => {
                if report.is_ready {
                    State::Ready
                } else {
                    State::NotReady
                }
            }
            () if report.log.members.is_empty() => State::Stranger,
            () => State::Removed,
        }
    }

    /// Whether a node that does not answer is no member any more.
    pub fn is_removed(&self, node: &Node) -> bool {
        !self.members.is_empty() && node.id.is_some_and(|id| !self.members.contains(id))
    }

    /// Whether the most up-to-date node knows a leader.
    pub fn follows_somebody(&self) -> bool {
        self.newest().is_some_and(|report| report.log.leader.is_some())
    }

    /// Whether the leader is receiving messages from `node`.
    pub fn is_responsive(&self, node: NodeId) -> bool {
        let mut peers = self.reports().flat_map(|report| &report.log.peers);
        peers.any(|peer| peer.node == node && peer.heard)
    }

    /// The members that are hidden from clients and have no report.
    pub fn hidden(&self) -> impl Iterator<Item = &Member> {
        let hides = |contact: &Contact| !contact.serves_clients();
        let hidden = self.members.iter().filter(move |it| it.contact.as_ref().is_some_and(hides));
        hidden.filter(|member| self.report(member.node).is_none())
    }

    /// Checks that a node leads. The error explains why none does, as far as the reports show.
    ///
    /// # Errors
    /// [`NotOperated::Unreachable`] and [`NotOperated::NotDone`].
    pub fn led(&self) -> Result<(), NotOperated> {
        if self.leader().is_some() {
            return Ok(());
        }
        let Some(newest) = self.newest() else {
            let mut errors = self.nodes.iter().filter_map(|node| node.report.as_ref().err());
            if let Some(denial) = errors.find(|error| error.is_denial()) {
                return Err(NotOperated::NotDone(format!("{denial}; nothing was changed")));
            }
            let what = "no node could be reached; is the cluster running?";
            return Err(NotOperated::Unreachable(what.into()));
        };
        let Some(leader) = newest.log.leader else {
            let what = "no node leads; writes and reads wait until a majority is up and connected";
            return Err(NotOperated::NotDone(what.into()));
        };
        let asked = self.nodes.iter().find(|node| node.id == Some(leader));
        let why = match asked.map(|node| (&node.address, &node.report)) {
            Some((address, Err(error))) => format!("cannot be asked at {address}: {error}"),
            Some((_, Ok(_))) => "reports that it does not; an election may be under way".into(),
            None => "its client address is unknown".into(),
        };
        let reporter = newest.log.node.0;
        let what = format!("node {} leads according to node {reporter}, but {why}", leader.0);
        Err(NotOperated::Unreachable(what))
    }
}

impl From<Surveyed> for Node {
    fn from(Surveyed { address, report, services }: Surveyed) -> Self {
        let id = report.as_ref().ok().map(|report| report.log.node);
        Self { id, address, report, services }
    }
}

impl State {
    pub fn name(self) -> &'static str {
        match self {
            Self::Ready => "ready",
            Self::NotReady => "not ready",
            Self::Arbiter => "arbiter",
            Self::Removed => "removed",
            Self::Stranger => "no member yet",
        }
    }
}
