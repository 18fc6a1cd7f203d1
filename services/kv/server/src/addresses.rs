//! Resolves the client address of each node. The node's own announcement comes first, since it may
//! have moved; then the membership; then the configuration.

use std::fmt;
use std::sync::Arc;

use synod_consensus::Membership;
use synod_engine::{NodeId, SmallMap};

pub(crate) struct Addresses {
    configured: SmallMap<NodeId, String>,
    members: Box<dyn Fn() -> Arc<Membership> + Send + Sync>,
    advertised: Box<AdvertisedAddress>,
}

/// Looks up the client address that a node announces.
type AdvertisedAddress = dyn Fn(NodeId) -> Option<String> + Send + Sync;

impl Addresses {
    /// `members` returns the newest membership, and `advertised` the address that a node announces.
    pub(crate) fn new(
        configured: SmallMap<NodeId, String>,
        members: impl Fn() -> Arc<Membership> + Send + Sync + 'static,
        advertised: impl Fn(NodeId) -> Option<String> + Send + Sync + 'static,
    ) -> Self {
        Self { configured, members: Box::new(members), advertised: Box::new(advertised) }
    }

    /// `host:port` of every member with a known address, except hidden members.
    pub(crate) fn all(&self) -> Vec<String> {
        let members = (self.members)();
        members.iter().filter_map(|member| self.within(&members, member.node)).collect()
    }

    pub(crate) fn of(&self, node: NodeId) -> Option<String> {
        self.within(&(self.members)(), node)
    }

    fn within(&self, members: &Membership, node: NodeId) -> Option<String> {
        let contact = members.member(node).and_then(|member| member.contact.as_ref());
        if contact.is_some_and(|contact| !contact.serves_clients()) {
            return None;
        }
        let named = || contact.map(|contact| contact.client_address.clone());
        (self.advertised)(node).or_else(named).or_else(|| self.configured.get(&node).cloned())
    }
}

impl fmt::Debug for Addresses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.configured.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use synod_consensus::{Contact, Member, MemberRole};
    use synod_engine::Incarnation;

    use super::*;

    #[test]
    fn an_advertised_address_precedes_the_membership_and_the_configuration() {
        let configured = [1, 2, 5].map(|id| (NodeId(id), format!("configured:{id}")));
        let contact = Contact {
            incarnation: Incarnation(7),
            address: "peer:2".into(),
            client_address: "client:2".into(),
        };
        let hidden = Contact { client_address: String::new(), ..contact.clone() };
        let second = Member {
            node: NodeId(2),
            seat: MemberRole::Voter,
            priority: 1,
            contact: Some(contact),
        };
        let hidden = Member { node: NodeId(4), contact: Some(hidden), ..second.clone() };
        let founders = [1, 5].map(|id| Member::founder(NodeId(id)));
        let members = founders.into_iter().chain([second, hidden]);
        let members = Membership::new(members).unwrap_or_default();
        let members = Arc::new(members);
        let moved = |node: NodeId| (node.0 >= 4).then(|| format!("moved:{}", node.0));
        let addresses = Addresses::new(configured.into(), move || members.clone(), moved);
        let found = [1, 2, 3, 4].map(|id| addresses.of(NodeId(id)));
        assert_eq!(found, [Some("configured:1".into()), Some("client:2".into()), None, None]);
        assert_eq!(addresses.all(), ["configured:1", "client:2", "moved:5"]);
    }
}
