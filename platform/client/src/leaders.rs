//! Moves the leadership of all services to one node.

use std::time::Duration;

use synod_consensus::{MemberRole, Status};
use synod_engine::NodeId;
use synod_lifecycle::{AdminReply, AdminRequest};
use tokio::time::sleep;

use crate::admin::ask_admin;
use crate::members::ANSWER;
use crate::{NotOperated, Operator};

/// Time for a round of transfers.
const TRANSFER_TIME: Duration = Duration::from_millis(200);

impl Operator {
    /// Makes `node`, or else the leader of the cluster, lead every service that it hosts.
    /// Fails with [`NotOperated`] if a leader refuses, or a service has not moved by the deadline.
    pub async fn lead_services(&self, mut node: Option<NodeId>) -> Result<(), NotOperated> {
        loop {
            let nodes = self.nodes(ANSWER).await;
            let logs = nodes.iter().filter_map(|node| Some(&node.report.as_ref().ok()?.log));
            node = node.or(logs.max_by_key(|log| log.epoch).and_then(|log| log.leader));

            // Without the node's own report, an empty list of services proves nothing.
            let target = node.filter(|node| nodes.report(*node).is_some());
            let mut trouble = target.is_none().then(|| "the new leader does not answer".to_owned());
            for (service, to) in nodes.services().iter().zip(target.into_iter().cycle()) {
                let name = service.name;
                if service.without.contains(&to) || !should_move(service.log, to) {
                    continue;
                }

                trouble = Some(format!("node {} does not lead {name} yet", to.0));
                let leader =
                    nodes.iter().find(|node| node.id.is_some() && node.id == service.log.leader);
                let Some(leader) = leader else { continue };

                // Any other failure shows in the next round.
                let reply =
                    ask_admin(&leader.address, &AdminRequest::HandOver(to), &self.rest(ANSWER))
                        .await;
                if let Ok(AdminReply::Refused(why)) = reply {
                    return Err(NotOperated::NotDone(format!("{name} keeps its leader: {why}")));
                }
            }

            let Some(trouble) = trouble else { return Ok(()) };
            if !self.may_retry() {
                let what = format!("not done in time: {trouble}; it is safe to try again");
                return Err(NotOperated::Unknown(what));
            }
            sleep(TRANSFER_TIME).await;
        }
    }
}

/// Whether a service has yet to move to `node`. A voter of higher priority would take it back at once.
fn should_move(log: &Status, node: NodeId) -> bool {
    let priority = |node| {
        let member = log.members.member(node)?;
        (member.seat == MemberRole::Voter).then_some(member.priority)
    };
    let is_outranked = priority(node).is_some() && log.leader.and_then(priority) > priority(node);
    log.leader != Some(node) && !is_outranked
}
