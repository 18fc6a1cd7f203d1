//! The first liveness check of a run: a minimal core of nodes must make progress while all others
//! stay away (as in TigerBeetle's simulator).
//!
//! Half of the runs do this check. Nodes are added to the core in random order until they form a
//! quorum under the membership known to each of them and to the most up-to-date node. A wiped node
//! does not count until it is a voter again. The core must elect a leader and answer a new write
//! and a new read. Then all nodes return.
//!
//! A stuck core is excused if it is no longer a quorum, or if a membership change may be in
//! progress, because that waits for the new members. The later recovery check applies to all runs.

use std::sync::Arc;
use std::time::Duration;

use synod_consensus::{Membership, Role, Status};
use synod_engine::{NodeId, Random};
use synod_engines::Wired;
use synod_sim::{App, Sim, Workload};

use super::served::ClientSet;

/// Lets a core work alone, in half of the runs.
pub(super) fn demand<L: Wired, A: App<L>, W: Workload<L, A> + ClientSet>(
    cluster: &mut Sim<L, A, L::Invariants, W>,
    within: Duration,
) {
    let report = cluster.report();
    let mut random = Random::new(report.seed ^ 0xc02e);
    if !report.verdict.is_sound() || random.chance(500_000) {
        return;
    }
    let changes = cluster.workload().may_change_members();
    cluster.workload_mut().quieten();
    let Some(core) = draw(cluster, &mut random) else {
        return cluster.reached("no core is smaller than the whole");
    };
    let others_are_up = random.chance(500_000);
    cluster.calm_core(&core, others_are_up);
    let asked = cluster.workload().asked();
    let missing = cluster.still_missing(within, |cluster| {
        let leads = |status: Status| status.role == Role::Leader && core.contains(&status.node);
        if !cluster.engines().any(|(_, engine)| leads(engine.status())) {
            return Some("nobody leads".to_owned());
        }
        cluster.workload().unanswered_since(asked)
    });
    match missing {
        None => cluster.reached("a core works alone"),
        Some(_)
            if changes
                || cluster.workload().may_change_members()
                || !is_enough(cluster, &core, &core) =>
        {
            cluster.reached("a core is excused");
        }
        Some(missing) => cluster.stuck(format!("the core {core:?} alone: {missing}")),
    }
}

/// Nodes that are enough, and not all.
fn draw<L: Wired, A: App<L>, W: Workload<L, A> + ClientSet>(
    cluster: &mut Sim<L, A, L::Invariants, W>,
    random: &mut Random,
) -> Option<Vec<NodeId>> {
    let mut nodes = cluster.nodes().to_vec();
    // Restart crashed nodes so that their membership is known.
    nodes.iter().for_each(|node| cluster.restart(*node));
    for last in (1..nodes.len()).rev() {
        nodes.swap(last, random.below(last as u64 + 1) as usize);
    }
    let statuses = cluster.engines().map(|(_, engine)| engine.status());
    let knows_most = statuses.max_by_key(|status| (status.commit, status.epoch))?.node;
    (1..nodes.len()).map(|size| nodes[..size].to_vec()).find(|core| {
        let believers: Vec<_> = core.iter().copied().chain([knows_most]).collect();
        is_enough(cluster, core, &believers)
    })
}

/// Whether `core` contains a quorum and an eligible leader under the membership known to each of
/// `believers`.
fn is_enough<L: Wired, A: App<L>, W: Workload<L, A> + ClientSet>(
    cluster: &Sim<L, A, L::Invariants, W>,
    core: &[NodeId],
    believers: &[NodeId],
) -> bool {
    let counts = |node: NodeId| core.contains(&node) && cluster.workload().counts(node);
    let believed =
        believers.iter().filter_map(|node| Some(cluster.engine(*node)?.status().members));
    let mut believed = believed.filter(|members: &Arc<Membership>| !members.is_empty()).peekable();
    believed.peek().is_some()
        && believed.all(|members| {
            let quorum = members.quorum();
            let mut voters = quorum.incoming().iter().filter(|node| counts(*node));
            let may_lead = |node| members.member(node).is_some_and(|member| member.priority > 0);
            let holds_log = |node| counts(node) && !members.is_arbiter(node);
            quorum.is_quorum(holds_log) && voters.any(may_lead)
        })
}
