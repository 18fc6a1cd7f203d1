//! The consequences for the store if a node left now.

use synod_engine::NodeId;
use synod_lifecycle::{Departure, Problem};
use synod_store_core::{Layout, NodeView, View};

use super::{History, TROUBLE_DELAY, readable, troubles};

/// The departure of `node` in the leader's view; `None` until the state of every other node is
/// known. `gets_rows` says whether `node` is a voter that is not draining.
pub(super) fn of(
    node: NodeId,
    view: &View,
    history: &History,
    gets_rows: bool,
) -> Option<Departure> {
    let NodeId(number) = node;
    if view.ring.incarnation(node).is_none() {
        let undrained = Departure::new(1, format!("node {number} is not draining"), Vec::new());
        return Some(if gets_rows { undrained } else { Departure::default() });
    }
    let is_known = |other: &NodeView| {
        other.holdings.is_some() || history.is_troubled_for(other, TROUBLE_DELAY)
    };
    if !view.nodes.iter().all(|other| other.node == node || is_known(other)) {
        return None;
    }
    let layout = Layout::of(view.ring.clone());
    let keyspaces = layout.keyspaces_that_need(node, &readable(view));
    let loss = (!keyspaces.is_empty()).then(|| {
        Problem::error(
            "last_copies",
            format!("node {number} may hold the last copies of keys in these keyspaces"),
            "start the nodes that are down, and drain the node while it runs",
        )
        .affecting(keyspaces.len() as u64, &keyspaces)
    });
    let takes_part = |other: &&NodeView| view.ring.incarnation(other.node).is_some();
    let has_begun = !view.ring.next.contains_key(&node);
    let unfinished = view.nodes.iter().filter(takes_part);
    let unfinished = Vec::from_iter(unfinished.filter(|other| !(has_begun && other.is_repaired)));
    let blockers = troubles(unfinished.iter().copied());
    let uncopied = uncopied_keys(node, view, history);
    let progress = match () {
        () if gets_rows && view.ring.next.len() == 1 => "no other node can take the rows".into(),
        () if !blockers.is_empty() => format!("moving rows takes every node, but {blockers}"),
        () => format!("up to {uncopied} keys to copy, {} nodes still at work", unfinished.len()),
    };
    // The last unit of work is the ring that ends the move.
    Some(Departure::new(uncopied + unfinished.len() as u64 + 1, progress, Vec::from_iter(loss)))
}

/// An estimate of the keys of `node` that the other nodes have yet to copy.
fn uncopied_keys(node: NodeId, view: &View, history: &History) -> u64 {
    let others = view.nodes.iter().filter(|other| other.node != node);
    let copied = others.map(|other| history.gained_keys(other)).sum();
    history.first_keys.get(&node).map_or(0, |keys| keys.saturating_sub(copied))
}
