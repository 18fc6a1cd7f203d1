//! The final liveness check: after the faults end, the cluster must heal, converge, serve, and keep
//! all acknowledged writes.

use std::time::Duration;

use synod_consensus::{Index, MemberRole, Role, Status};
use synod_engine::NodeId;
use synod_engines::Wired;
use synod_sim::{Sim, Workload};

use super::core;
use super::served::{ClientSet, Served};

/// Time limit, in virtual time. Elections take under a second each, and the operator may need
/// retries. But with single-entry appends, one in flight, and syncs of 200 ms, a follower that
/// lacks a thousand entries needs minutes.
const WITHIN: Duration = Duration::from_secs(600);

/// The clients close, and the cluster must be whole; before that, in half of the runs, its [core] must work.
pub(super) fn recover<L: Wired, A: Served<L>, W: Workload<L, A> + ClientSet>(
    cluster: &mut Sim<L, A, L::Invariants, W>,
) {
    core::demand(cluster, WITHIN);
    if !cluster.report().verdict.is_sound() {
        return;
    }
    cluster.workload_mut().close();
    cluster.recover(WITHIN, |cluster| diverges(cluster).or_else(|| cluster.workload().missing()));
}

/// Describes why the members have not yet converged on a leader and all its commits, if so.
fn diverges<L: Wired, A: Served<L>, W: Workload<L, A>>(
    cluster: &Sim<L, A, L::Invariants, W>,
) -> Option<String> {
    let all: Vec<Status> = cluster.engines().map(|(_, engine)| engine.status()).collect();
    let leaders = all.iter().filter(|status| status.role == Role::Leader);
    let Some(leader) = leaders.max_by_key(|status| status.epoch) else {
        return Some("nobody leads".to_owned());
    };
    if leader.members.is_joint() || !leader.members_settled {
        return Some(format!("{} are not settled", leader.members));
    }
    leader.members.iter().find_map(|member| {
        let lags = |what: &str| Some(format!("{} {what} of {}", member.node, leader.node));
        let Some(status) = all.iter().find(|status| status.node == member.node) else {
            return lags("is down, a member");
        };
        if status.leader != Some(leader.node) || status.epoch != leader.epoch {
            return lags("is no follower");
        }
        if member.seat == MemberRole::Arbiter {
            return None;
        }
        if status.members != leader.members {
            return lags("knows other members than those");
        }
        if status.commit != leader.commit || applied(cluster, member.node) != leader.commit {
            return lags("has not applied everything");
        }
        None
    })
}

fn applied<L: Wired, A: Served<L>, W: Workload<L, A>>(
    cluster: &Sim<L, A, L::Invariants, W>,
    node: NodeId,
) -> Index {
    cluster.app(node).map_or(Index::ZERO, Served::applied)
}
