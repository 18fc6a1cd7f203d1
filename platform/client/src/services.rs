//! The status of a cluster's services, and whether their groups have the cluster's membership.
//!
//! Membership changes are made in one group, and the other groups follow automatically.

use std::collections::BTreeMap;

use synod_api::wire::ServiceReport;
use synod_consensus::{Change, Role, Status};
use synod_engine::NodeId;

use crate::nodes::Nodes;

/// A service, as reported by its most up-to-date node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Service<'a> {
    pub name: &'a str,
    /// The status of the service's log, from its leader if that answered.
    pub log: &'a Status,
    /// The next changes that bring the service's membership to that of the cluster.
    pub changes: Vec<Change>,
    /// Members of the cluster that answer but do not host the service.
    pub without: Vec<NodeId>,
}

impl Service<'_> {
    /// Whether the service has the cluster's membership, ignoring nodes that do not host it.
    pub fn has_followed(&self) -> bool {
        let waits = |change: &Change| !self.without.iter().any(|node| concerns(change, *node));
        !self.log.members.is_joint() && self.log.members_settled && !self.changes.iter().any(waits)
    }
}

fn concerns(change: &Change, about: NodeId) -> bool {
    match change {
        Change::Add { node, .. }
        | Change::AddArbiter { node, .. }
        | Change::Promote(node)
        | Change::Prioritise { node, .. } => *node == about,
        Change::Demote(_) | Change::Remove(_) => false,
    }
}

impl Nodes {
    /// All reported services, sorted by name.
    pub fn services(&self) -> Vec<Service<'_>> {
        let mut services: BTreeMap<&str, &Status> = BTreeMap::new();
        for ServiceReport { name, log } in self.iter().flat_map(|node| &node.services) {
            let rank = |log: &Status| (log.role == Role::Leader, log.epoch, log.commit);
            let known = services.entry(name).or_insert(log);
            if rank(log) > rank(known) {
                *known = log;
            }
        }
        // A node that waits for a service that its cluster lacks reports a group without members.
        services.retain(|_, log| !log.members.is_empty());
        services.into_iter().map(|(name, log)| self.service(name, log)).collect()
    }

    fn service<'a>(&self, name: &'a str, log: &'a Status) -> Service<'a> {
        let is_without = |node: &&crate::Node| {
            let hosts = node.services.iter().any(|service| service.name == name);
            !node.services.is_empty() && !hosts
        };
        let without = self.iter().filter(is_without).filter_map(|node| node.id);
        let without = without.filter(|node| self.members.contains(*node)).collect();
        let contact = |node| self.report(node).map(|report| report.contact.clone());
        let changes = match self.members.is_empty() {
            true => Vec::new(),
            false => log.members.follow(&self.members, contact, |_| true),
        };
        Service { name, log, changes, without }
    }
}
