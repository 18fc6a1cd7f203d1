//! Compares ZooKeeper's tree with synod's.

use synod_cli::moving::{Comparison, Match};
use synod_zookeeper_core::{CONFIG, Node, Owner, Stat, State};

/// Compares the data, ACLs, owners, versions, times and sequence counters of all nodes.
pub(super) fn run(original: &State, copy: &State) -> Comparison {
    let mut comparison = Comparison::default();
    for (path, node) in original.tree.nodes(None).filter(|(path, _)| !is_derived(path)) {
        let verdict = match copy.tree.get(&path) {
            Some(copied) if is_equal(node, copied) => Match::Equal,
            Some(_) => Match::Different,
            None if may_have_expired(original, copy, &path, node) => Match::Expired,
            None => Match::Missing,
        };
        comparison.add(verdict, path.as_bytes());
    }
    for (path, _) in copy.tree.nodes(None) {
        if original.tree.get(&path).is_none() && path != CONFIG {
            comparison.add(Match::Extra, path.as_bytes());
        }
    }
    comparison
}

/// Whether a server writes the node by itself: the list of servers, and the usage of a quota.
fn is_derived(path: &str) -> bool {
    path == CONFIG || path.starts_with("/zookeeper/quota/") && path.ends_with("/zookeeper_stats")
}

fn is_equal(node: &Node, copy: &Node) -> bool {
    // The expiry of a child changes these fields. Each child gets a verdict of its own.
    let own = |node: &Node| Stat { cversion: 0, num_children: 0, pzxid: 0, ..node.stat() };
    own(node) == own(copy)
        && node.created == copy.created
        && node.owner() == copy.owner()
        && node.acl() == copy.acl()
        && node.data == copy.data
}

/// Whether synod may have removed the node by itself.
fn may_have_expired(original: &State, copy: &State, path: &str, node: &Node) -> bool {
    if let Some(session) = node.owner().session() {
        return !copy.sessions.contains_key(&session);
    }
    // A container goes after its last child. A node with a TTL also needs to have none.
    let is_unused_container = node.owner() == Owner::CONTAINER && node.created == 0;
    let has_lasting_child =
        original.tree.children(path).any(|(_, child)| child.owner() == Owner::NONE);
    node.owner() != Owner::NONE && !is_unused_container && !has_lasting_child
}
