//! The peer table: the members of this node's groups, and their addresses.
//!
//! Addresses come from the log and the configuration. Both may be outdated, so both are tried,
//! along with the peer's advertised address ([`super::contacts`]).
//!
//! While a group has no members yet because this node waits to be added, all configured nodes are
//! peers. Unknown nodes of the same cluster may then connect, as the leader will. They may also
//! connect while a group has no known leader, since the local membership may be outdated and the
//! leader unknown.
//!
//! The core updates the table when a membership changes. Other tasks read it.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};

use synod_consensus::{MAX_MEMBERS, Membership};
use synod_engine::{NodeId, SmallMap};
use synod_io::sync::lock;

use super::outbox::Outbox;
use crate::NodeConfig;

pub(crate) struct Peer {
    pub(crate) node: NodeId,
    /// The peer's addresses from the log and the configuration, as `host:port`.
    pub(crate) named: Vec<String>,
    pub(crate) outbox: Arc<Outbox>,
}

pub(crate) struct Peers {
    me: NodeId,
    hints: SmallMap<NodeId, Vec<String>>,
    max_outbox_bytes: usize,
    table: Mutex<Table>,
}

struct Table {
    peers: SmallMap<NodeId, Arc<Peer>>,
    /// A group has no members yet.
    is_joining: bool,
    /// A group has no leader, as far as this node knows.
    is_leaderless: bool,
}

/// The changes made by an update of the table.
#[derive(Default)]
pub(crate) struct Changes {
    /// New, or found elsewhere than before.
    pub(crate) added: Vec<Arc<Peer>>,
    /// Peers that are in no group any more. They stay in the table until [`Peers::remove`].
    pub(crate) departing: Vec<NodeId>,
}

impl Peers {
    /// The peers of node `me`, of which the configuration knows these.
    pub(crate) fn new(
        me: NodeId,
        mut hints: SmallMap<NodeId, Vec<String>>,
        max_outbox_bytes: usize,
    ) -> Self {
        hints.remove(&me);
        Self {
            me,
            hints,
            max_outbox_bytes,
            table: Mutex::new(Table {
                peers: SmallMap::new(),
                is_joining: true,
                is_leaderless: true,
            }),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        lock(&self.table)
    }

    pub(crate) fn configured(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.hints.keys().copied()
    }

    /// The addresses of `node`, also before it is in the table.
    pub(crate) fn addresses(&self, node: NodeId) -> Vec<String> {
        let named = self.get(node).map(|peer| peer.named.clone());
        named.or_else(|| self.hints.get(&node).cloned()).unwrap_or_default()
    }

    pub(crate) fn get(&self, node: NodeId) -> Option<Arc<Peer>> {
        self.lock().peers.get(&node).cloned()
    }

    pub(crate) fn all(&self) -> Vec<Arc<Peer>> {
        self.lock().peers.values().cloned().collect()
    }

    pub(crate) fn set_leaderless(&self, is_leaderless: bool) {
        self.lock().is_leaderless = is_leaderless;
    }

    /// Whether what this node knows of the members may be old.
    pub(crate) fn is_leaderless(&self) -> bool {
        self.lock().is_leaderless
    }

    /// Whether `node` may call.
    pub(crate) fn is_welcome(&self, node: NodeId) -> bool {
        let table = self.lock();
        let is_open = table.is_joining || table.is_leaderless;
        table.peers.contains_key(&node)
            || is_open && table.peers.len() < MAX_MEMBERS && node != self.me
    }

    /// Returns the entry of a connecting peer if it is allowed, adding it if it is unknown.
    pub(crate) fn caller(&self, node: NodeId) -> Option<Arc<Peer>> {
        if !self.is_welcome(node) {
            return None;
        }
        let mut table = self.lock();
        let unknown_peer = || Arc::new(self.peer(node, Vec::new()));
        Some(table.peers.entry(node).or_insert_with(unknown_peer).clone())
    }

    fn peer(&self, node: NodeId, named: Vec<String>) -> Peer {
        Peer { node, named, outbox: Arc::new(Outbox::new(self.max_outbox_bytes)) }
    }

    /// Updates the table from the memberships of `groups`. A joining node also keeps the configured
    /// nodes and those in `relayed`.
    pub(crate) fn update<'a>(
        &self,
        groups: impl Iterator<Item = &'a Membership>,
        relayed: impl IntoIterator<Item = NodeId>,
    ) -> Changes {
        let mut wanted: SmallMap<NodeId, Vec<String>> = SmallMap::new();
        let mut is_joining = false;
        for members in groups {
            is_joining |= members.is_empty();
            for member in members.iter().filter(|member| member.node != self.me) {
                let known = wanted.entry(member.node).or_default();
                known.extend(member.contact.as_ref().map(|contact| contact.address.clone()));
            }
        }
        if is_joining {
            let relayed = relayed.into_iter().filter(|node| *node != self.me);
            self.hints.keys().copied().chain(relayed).for_each(|node| {
                wanted.entry(node).or_default();
            });
        }
        for (node, named) in &mut wanted {
            named.extend(self.hints.get(node).into_iter().flatten().cloned());
            let mut seen = BTreeSet::new();
            named.retain(|address| seen.insert(address.clone()));
        }
        let mut changes = Changes::default();
        let mut table = self.lock();
        table.is_joining = is_joining;
        let departing = table.peers.keys().filter(|node| !wanted.contains_key(node));
        changes.departing = departing.copied().filter(|_| !is_joining).collect();
        for (node, named) in wanted {
            let known = table.peers.get(&node);
            if known.is_some_and(|known| known.named == named) {
                continue;
            }
            let outbox = known.map(|known| known.outbox.clone());
            let mut peer = self.peer(node, named);
            peer.outbox = outbox.unwrap_or(peer.outbox);
            let peer = Arc::new(peer);
            table.peers.insert(node, peer.clone());
            changes.added.push(peer);
        }
        changes
    }

    /// Removes a peer and closes its session.
    pub(crate) fn remove(&self, node: NodeId) {
        let removed = self.lock().peers.remove(&node);
        if let Some(peer) = removed {
            peer.outbox.close_any();
        }
    }
}

/// The configured addresses of each peer.
pub(crate) fn address_hints(
    config: &NodeConfig,
    peers: impl IntoIterator<Item = (NodeId, String)>,
) -> SmallMap<NodeId, Vec<String>> {
    let mut hints: SmallMap<_, Vec<_>> = SmallMap::new();
    let numbers = config.peers.iter().map(|(node, address)| (*node, address.to_string()));
    for (node, address) in peers.into_iter().chain(numbers) {
        let addresses = hints.entry(node).or_default();
        // A peer may be listed both by name and by address.
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    hints
}

#[cfg(test)]
mod tests {
    use synod_consensus::{Contact, Member};
    use synod_engine::Incarnation;

    use super::*;
    use crate::transport::version::PeerVersion;

    fn peers() -> Peers {
        let hints = [1, 2, 3].map(|node| (NodeId(node), vec![format!("configured:{node}")]));
        Peers::new(NodeId(1), hints.into(), 1 << 20)
    }

    fn members(founders: &[u64], added: &[(u64, &str)]) -> Membership {
        let added = added.iter().map(|(node, address)| Member {
            contact: Some(Contact {
                incarnation: Incarnation(7),
                address: (*address).to_owned(),
                client_address: String::new(),
            }),
            ..Member::founder(NodeId(*node))
        });
        let founders = founders.iter().map(|node| Member::founder(NodeId(*node)));
        Membership::new(founders.chain(added)).unwrap()
    }

    fn update(peers: &Peers, groups: &[Membership]) -> Changes {
        peers.update(groups.iter(), [])
    }

    fn added(changes: &Changes) -> Vec<(u64, String)> {
        changes.added.iter().map(|peer| (peer.node.0, peer.named.join(" "))).collect()
    }

    #[test]
    fn addresses_come_from_the_log_and_the_configuration() {
        let peers = peers();
        peers.set_leaderless(false);
        let founders = [members(&[1, 2], &[(4, "four:1")])];
        let named = |node, addresses: &str| (node, addresses.to_owned());
        let changes = update(&peers, &founders);
        assert_eq!(added(&changes), [named(2, "configured:2"), named(4, "four:1")]);
        assert!(!peers.is_welcome(NodeId(3)), "the configuration alone makes no member");
        let moved = [members(&[1, 9], &[(2, "two:1"), (4, "four:2")])];
        let changes = update(&peers, &moved);
        let expected = [named(2, "two:1 configured:2"), named(4, "four:2"), named(9, "")];
        assert_eq!(added(&changes), expected);
        assert!(update(&peers, &moved).added.is_empty());
    }

    #[test]
    fn a_peer_stays_until_it_is_in_no_group_and_is_removed() {
        let peers = peers();
        peers.set_leaderless(false);
        update(&peers, &[members(&[1, 2, 3], &[]), members(&[1, 3], &[])]);
        let changes = update(&peers, &[members(&[1], &[]), members(&[1, 3], &[])]);
        assert_eq!(changes.departing, [NodeId(2)]);
        assert!(peers.is_welcome(NodeId(2)), "the peer may still learn of its removal");
        let gone = peers.get(NodeId(2)).unwrap();
        gone.outbox.open(1, PeerVersion::NEWEST);
        peers.remove(NodeId(2));
        assert!(!gone.outbox.is_open() && !peers.is_welcome(NodeId(2)));
    }

    #[test]
    fn a_joining_node_accepts_unknown_peers_until_it_is_added() {
        let peers = peers();
        peers.set_leaderless(false);
        let joining = [Membership::default(), members(&[1, 2], &[])];
        let changes = peers.update(joining.iter(), [NodeId(1), NodeId(7)]);
        assert_eq!(changes.added.len(), 3, "all of the configuration, and the relayed node");
        let unknown_peer = peers.caller(NodeId(8)).unwrap();
        assert!(unknown_peer.named.is_empty());
        assert!(Arc::ptr_eq(&unknown_peer, &peers.caller(NodeId(8)).unwrap()));
        (10..200).for_each(|node| drop(peers.caller(NodeId(node))));
        assert!(peers.all().len() <= MAX_MEMBERS, "not any number of them");
        let changes = update(&peers, &[members(&[1, 8], &[]), members(&[1, 2], &[])]);
        assert!(changes.departing.contains(&NodeId(3)) && !changes.departing.contains(&NodeId(8)));
        assert!(peers.caller(NodeId(9)).is_none());
    }

    #[test]
    fn a_node_without_a_leader_accepts_unknown_peers() {
        let peers = peers();
        update(&peers, &[members(&[1, 2], &[])]);
        assert!(peers.is_welcome(NodeId(9)), "nobody is known to lead at first");
        peers.set_leaderless(false);
        assert!(!peers.is_welcome(NodeId(9)));
    }
}
