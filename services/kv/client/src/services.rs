//! How the services of a cluster are, and whether the groups behind them have the cluster's members.
//!
//! The members change in one group, and the others follow by themselves.

use std::collections::BTreeMap;

use synod_consensus::{Change, Role, Status};
use synod_engine::NodeId;
use synod_kv::wire::ServiceReport;

use crate::nodes::Nodes;

/// A service, as the node tells it that knows most.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Service<'a> {
    /// Its name.
    pub name: &'a str,
    /// How its log looks there: at its leader, if that was asked.
    pub log: &'a Status,
    /// What its members change next, until they are those of the cluster.
    pub changes: Vec<Change>,
    /// Members of the cluster that answer, and do not host it.
    pub without: Vec<NodeId>,
}

impl Service<'_> {
    /// Whether it has the members of the cluster, but for nodes that do not host it.
    #[must_use]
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
    /// All services that nodes tell of, by name. Servers of old versions tell of none.
    #[must_use]
    pub fn services(&self) -> Vec<Service<'_>> {
        let mut services: BTreeMap<&str, &Status> = BTreeMap::new();
        for ServiceReport { name, log } in self.iter().flat_map(|node| &node.services) {
            let rank = |log: &Status| (log.role == Role::Leader, log.epoch, log.commit);
            let known = services.entry(name).or_insert(log);
            if rank(log) > rank(known) {
                *known = log;
            }
        }
        // A node that waits for what its cluster does not have says so of a group without members.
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
