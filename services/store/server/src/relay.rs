//! Connects the engine to the log of rings. On each change, passes committed rings
//! to the engine, and the engine's proposals to the leader's [`RingProposer`](synod_store_core::RingProposer).

use std::convert::Infallible;
use std::time::Duration;

use synod_consensus::{MemberRole, Role, Status};
use synod_engine::SmallSet;
use synod_lifecycle::ClusterState;
use synod_runtime::DutiesHandle;
use synod_store_core::{Members, Ring};
use tokio::time::sleep;

use crate::server::{Rings, Server};

pub(crate) type ProposerHandle = DutiesHandle<Ring, Infallible>;

/// Delay before a request that an overloaded node refused is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Passes each committed ring to the engine.
pub(crate) async fn pass_rings(server: &Server, rings: &Rings) {
    let mut statuses = rings.changes();
    loop {
        let applied = statuses.borrow_and_update().log.applied;
        let ring = rings.look(Clone::clone).await;
        if !ring.is_some_and(|ring| server.pass_ring(ring)) {
            sleep(RETRY_DELAY).await;
        } else if statuses.wait_for(|status| status.log.applied != applied).await.is_err() {
            return;
        }
    }
}

/// Passes the engine's proposals to the proposer while it runs on this node.
pub(crate) async fn pass_proposals(server: &Server, mut proposer: ProposerHandle) {
    while let Some(session) = proposer.next_session().await {
        // A proposal from an earlier leadership may be for other members.
        server.discard_proposal();
        let sender = session.sender();
        loop {
            tokio::select! {
                ring = server.next_proposal() => if sender.send(ring).await.is_err() { break },
                () = sender.ended() => break,
            }
        }
    }
}

/// The members of the cluster, if this node leads and they are not changing. Voters hold data
/// unless they are draining.
pub(crate) fn members(log: &Status, cluster: &ClusterState) -> Option<Members> {
    if log.role != Role::Leader || !log.members_settled || log.members.is_joint() {
        return None;
    }
    let with_role = |role| {
        log.members.iter().filter(move |member| member.seat == role).map(|member| member.node)
    };
    // A node that rejoins after damage is a restarting learner for a moment, and keeps its rows.
    if with_role(MemberRole::Learner).any(|node| cluster.is_restarting(node)) {
        return None;
    }
    // The survivor of `synod recover` may have been draining.
    let is_alone = with_role(MemberRole::Voter).count() == 1;
    let (holders, mut others): (SmallSet<_>, _) =
        with_role(MemberRole::Voter).partition(|node| is_alone || !cluster.draining.contains(node));
    others.extend(with_role(MemberRole::Learner));
    Some(Members { holders, others })
}
