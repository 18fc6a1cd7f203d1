//! The problems that `status`, `doctor` and `/metrics` show for the store.

use std::fmt::Display;
use std::time::Duration;

use synod_engine::SmallSet;
use synod_lifecycle::{ClusterState, Problem, Severity};
use synod_store_core::{Layout, NodeView, View};

use super::{History, TROUBLE_DELAY, readable, troubles};
use crate::worker::{BROKEN_ADVICE, Condition, FULL_ADVICE};

/// Time that a node may take to open its tables, and a new cluster to agree on its first ring.
const START_DELAY: Duration = Duration::from_secs(10);
/// A round of repair that lasts longer is reported, even if no node is in trouble.
const SLOW_ROUND: Duration = Duration::from_mins(30);

/// The most serious problem of the node whose view this is.
pub(super) fn of_node(view: &View, history: &History, condition: &Condition) -> Option<Problem> {
    let (number, own) = (view.node.0, view.nodes.iter().find(|node| node.node == view.node)?);
    let out_of_service = |why: &str, advice| {
        let what = format!("the store of node {number} is out of service ({why})");
        Problem::error("out_of_service", what, advice)
    };
    let problem = if let Some((why, advice)) = &condition.failure {
        out_of_service(why, *advice)
    } else if own.holdings.is_none() && history.is_troubled_for(own, START_DELAY) {
        out_of_service(&troubles([own]), BROKEN_ADVICE)
    } else if condition.is_stalled {
        Problem::error(
            "flush_stalled",
            format!("node {number} has a stalled flush, and refuses writes"),
            "write less until the running compaction ends; if this lasts, check the disk and \
             restart the node",
        )
    } else if condition.is_full {
        Problem::warning("no_room", format!("node {number} has no room for more rows"), FULL_ADVICE)
    } else if own.holdings.is_some() && history.is_troubled_for(own, START_DELAY) {
        Problem::warning("node_in_trouble", troubles([own]), "see `synod store status`")
    } else {
        return None;
    };
    Some(affecting_all(problem, view))
}

/// The problems of the whole store, in the leader's view.
pub(super) fn of_store(view: &View, history: &History, cluster: &ClusterState) -> Vec<Problem> {
    if view.ring.epoch == 0 {
        let advice = "start every voter, with `store` among its services";
        let problem = Problem::error("not_started", "the store has not begun", advice);
        return Vec::from_iter((history.ring_age() >= START_DELAY).then_some(problem));
    }
    let in_ring = view.nodes.iter().filter(|node| view.ring.incarnation(node.node).is_some());
    let troubled =
        Vec::from_iter(in_ring.filter(|node| history.is_troubled_for(node, TROUBLE_DELAY)));
    let problems =
        [unavailable(view, &troubled, cluster), blocked_repair(view, history, &troubled, cluster)];
    problems.into_iter().flatten().collect()
}

fn unavailable(view: &View, troubled: &[&NodeView], cluster: &ClusterState) -> Option<Problem> {
    let readable = readable(view);
    let missing = troubled.iter().copied().filter(|node| !readable.contains(&node.node));
    let missing = Vec::from_iter(missing);
    if missing.is_empty() {
        return None;
    }
    let layout = Layout::of(view.ring.clone());
    let mut nodes = SmallSet::from_iter(view.nodes.iter().map(|node| node.node));
    nodes.retain(|node| missing.iter().all(|missing| missing.node != *node));
    let keyspaces = layout.keyspaces_without_quorum(&nodes);
    let mut problem = Problem::error(
        "keys_unavailable",
        format!("keys have no quorum of copies ({})", troubles(missing.iter().copied())),
        "bring the nodes back; `synod members remove` says what is lost without them",
    );
    nodes.extend(missing.iter().map(|node| node.node).filter(|node| cluster.is_restarting(*node)));
    if layout.keyspaces_without_quorum(&nodes).is_empty() {
        problem.severity = Severity::Warning;
    }
    (!keyspaces.is_empty()).then(|| naming_keyspaces(problem, keyspaces))
}

fn blocked_repair(
    view: &View,
    history: &History,
    troubled: &[&NodeView],
    cluster: &ClusterState,
) -> Option<Problem> {
    let blocks = |node: &&NodeView| !node.is_repaired && !cluster.is_restarting(node.node);
    let mut why = troubles(troubled.iter().copied().filter(blocks));
    if why.is_empty() && history.ring_age() >= SLOW_ROUND {
        let slow = Vec::from_iter(view.nodes.iter().filter(blocks).map(|node| node.node.0));
        why = format!(
            "nodes {slow:?} have not finished in {} min",
            history.ring_age().as_secs() / 60
        );
    }
    let problem = Problem::warning(
        "repair_blocked",
        format!(
            "repair is blocked ({why}), so rows may lack copies, and cannot move to other nodes"
        ),
        "fix those nodes, or remove them with `synod members remove`",
    );
    (!why.is_empty()).then(|| affecting_all(problem, view))
}

fn affecting_all(problem: Problem, view: &View) -> Problem {
    let keyspaces = view.ring.keyspaces.iter().filter(|keyspace| !keyspace.is_dropped());
    naming_keyspaces(problem, keyspaces.map(|keyspace| &keyspace.name))
}

fn naming_keyspaces(
    mut problem: Problem,
    keyspaces: impl IntoIterator<Item = impl Display>,
) -> Problem {
    // The names are printed after the text, and a bare `default` would mean nothing to the reader.
    problem.what += "; this affects keyspaces of the store";
    let keyspaces = Vec::from_iter(keyspaces);
    problem.affecting(keyspaces.len() as u64, keyspaces)
}
