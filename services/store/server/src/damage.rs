//! Decides when a damaged replica is rebuilt, and reports the damage.
//!
//! A replica that has lost any row must not count in a quorum. Its readable rows are therefore copied
//! into a replica with a new incarnation. The ring counts that one only after it has pulled from all
//! other nodes, and has proof that they had what it lost.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use synod_lifecycle::Problem;
use synod_store_core::{Layout, NodeView, Ring, View};

use crate::lifecycle::{History, TROUBLE_DELAY, readable};
use crate::server::Mail;
use crate::worker::{DAMAGED_ADVICE, UNREADABLE_ADVICE};

/// The directory by which an operator asks for a salvage, and accepts the loss of unreadable rows. It is
/// empty, or the renamed directory of the rows.
pub(crate) const SALVAGE_DIR: &str = "store-salvage";
/// Time for which a repair from memory is reported. A disk that has damaged one file may damage more.
const REPAIR_WARNING_TIME: Duration = Duration::from_hours(24);

#[derive(Clone, Default, Debug)]
pub(crate) struct Damage {
    /// Damage that waits for its repair.
    pub(crate) unrepaired: Option<String>,
    /// The monitor's latest decision on it.
    pub(crate) permit: Option<Permit>,
    /// A file that the scrub found absent or inaccessible.
    pub(crate) unreadable: Option<String>,
    /// Whether the rebuilt replica waits for an operator, because the other nodes may lack its lost rows.
    pub(crate) has_unfilled_gaps: bool,
    /// The last file that was written again from memory.
    pub(crate) rewritten: Option<(String, Instant)>,
    /// The directories that were set aside.
    pub(crate) kept: Vec<PathBuf>,
}

/// The steps of a replacement. Two damaged nodes must not each rely on the other, so a node first shows
/// its peers that it is out of service.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Permit {
    Withdraw,
    /// The other nodes have every quorum write, so the replica may even start empty.
    Replace,
    /// Other nodes are damaged or down. Only a replica that has failed is rebuilt, with its readable rows.
    Salvage,
}

/// The step that the node of this view may take, if its replica is damaged.
pub(crate) fn permit(view: &View, history: &History) -> Option<Permit> {
    let own = view.nodes.iter().find(|node| node.node == view.node)?;
    let is_out = own.holdings.is_none() && history.is_troubled_for(own, TROUBLE_DELAY);
    if is_dispensable(view) {
        return match own.holdings {
            // A hint may be the only copy of a sloppy write.
            Some(holdings) => (holdings.hints == 0).then_some(Permit::Withdraw),
            None => is_out.then_some(Permit::Replace),
        };
    }

    // A round does not wait for a lost node that is leaving, so its gaps would go unchecked. Rows that
    // have no second copy are left to the operator too.
    let layout = Layout::of(Ring { lost: [].into(), ..view.ring.clone() });
    let nodes = view.ring.nodes.keys().copied().collect();
    let has_copies = layout.keyspaces_that_need(view.node, &nodes).is_empty();
    (is_out && has_copies && view.ring.next.contains_key(&view.node)).then_some(Permit::Salvage)
}

/// Whether the other nodes can refill the node of this view now.
fn is_dispensable(view: &View) -> bool {
    // The round that fills the new replica needs every node. Peers also prove that the ring is current.
    let mut others = readable(view);
    others.remove(&view.node);
    let is_present = |node: &NodeView| {
        node.node == view.node
            || others.contains(&node.node)
            || view.ring.incarnation(node.node).is_none()
    };
    !others.is_empty()
        && view.nodes.iter().all(is_present)
        && Layout::of(view.ring.clone()).keyspaces_that_need(view.node, &others).is_empty()
}

impl Mail {
    /// Completes `advice` with this node's command for a salvage.
    pub(crate) fn advise(&self, advice: &str) -> String {
        let request = self.lock().node_dir.join(SALVAGE_DIR);
        let request = std::path::absolute(&request).unwrap_or(request);
        advice.replace("{salvage}", &format!("`mkdir {}`", request.display()))
    }
}

impl Damage {
    /// `is_copy_stuck` is true if the new replica lacks rows, and has no room for them.
    pub(crate) fn problems(&self, node: u64, is_copy_stuck: bool) -> Vec<Problem> {
        let mut problems = Vec::new();
        if let Some(what) = &self.unrepaired {
            problems.push(Problem::error(
                "rows_damaged",
                format!("the store of node {node} has a damaged file: {what}"),
                DAMAGED_ADVICE,
            ));
        }
        if let Some(what) = &self.unreadable {
            let what = format!("the store of node {node} cannot read a file: {what}");
            problems.push(Problem::error("rows_unreadable", what, UNREADABLE_ADVICE));
        }
        if self.has_unfilled_gaps {
            problems.push(Problem::error(
                "rows_in_doubt",
                format!(
                    "node {node} counts in no quorum, because a write that it has lost may be lost \
                     on the other nodes too"
                ),
                "run {salvage}, and likewise on each node that reports this; \
                 a key that no node can read is then absent, or has its earlier value",
            ));
        }
        if let Some((what, at)) = &self.rewritten
            && at.elapsed() < REPAIR_WARNING_TIME
        {
            problems.push(Problem::warning(
                "rows_repaired",
                format!("the store of node {node} has replaced a damaged file: {what}"),
                "nothing was lost; check the disk; this warning ends after a day, or with a restart",
            ));
        }

        let paths = Vec::from_iter(self.kept.iter().map(|path| path.display().to_string()));
        let kept = format!("node {node} has set damaged rows aside in {}", paths.join(", "));
        match (paths.is_empty(), is_copy_stuck) {
            (true, _) => {}
            (false, false) => problems.push(Problem::warning(
                "rows_replaced",
                kept,
                "it copies the missing rows from the other nodes; check the disk, and delete these \
                 directories once `synod store status` shows no move; keep them if you have \
                 accepted a loss, since they may hold the only copy of a row",
            )),
            (false, true) => problems.push(Problem::error(
                "rows_replaced",
                format!("{kept}, and has no room for its new copy"),
                "move these directories to another disk, or delete them if all other nodes are \
                 healthy; they may hold the only copy of a write with W = 1",
            )),
        }
        problems
    }
}

#[cfg(test)]
mod tests {
    use synod_lifecycle::Severity;

    use super::*;

    #[test]
    fn old_rows_that_keep_the_new_copy_from_ending_are_an_error() {
        let damage = Damage { kept: vec!["store-damaged-1".into()], ..Damage::default() };
        let severity = |is_copy_stuck| damage.problems(1, is_copy_stuck)[0].severity;
        assert_eq!([severity(false), severity(true)], [Severity::Warning, Severity::Error]);
        assert!(Damage::default().problems(1, true).is_empty());
    }
}
