//! The leader's work on the machines in the roster.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use synod_client::{Operator, Options};
use synod_consensus::{Change, MemberRole, Membership};
use synod_engine::NodeId;
use synod_io::clock;
use synod_lifecycle::Problem;
use synod_rights::trust::{Holder, Roster, TrustCommand};
use tokio::time::sleep;

use super::{INTERVAL, Keeper};
use crate::access::dismissal;

/// Time for which a node may be no member before it is dismissed. A node that returns with a new
/// directory is removed and then added.
const ABSENCE: Duration = Duration::from_secs(10);
/// Time after which a machine that has not become a member is reported.
const JOIN_TIME: Duration = Duration::from_secs(60);
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

impl Keeper {
    pub(super) async fn lead(&self) {
        let mut absent_since = BTreeMap::new();
        loop {
            sleep(INTERVAL).await;
            let leads = self.group.status().log.leader == Some(self.node.id());
            let rights = self.rights().filter(|_| leads && self.folder.is_some());
            let Some(roster) = rights.as_ref().and_then(|rights| self.replicated(rights)) else {
                absent_since.clear();
                self.set_problem("machine_not_member", None);
                continue;
            };
            self.seat_newcomers(roster).await;
            self.dismiss_absent(roster, &mut absent_since).await;
            self.promote(roster).await;
        }
    }

    /// Whether a node is in the cluster's list of members, or still receives the log of the users.
    pub(crate) fn is_member(&self, node: u64) -> bool {
        let first = self.http().services().next().map(|(_, status)| status);
        let mut groups = first.into_iter().chain([self.group.status()]);
        groups.any(|status| status.log.members.contains(NodeId(node)))
    }

    /// Records that a newcomer has become a member. One that dies at once cannot do that itself, and
    /// would keep its key for a week after its removal.
    async fn seat_newcomers(&self, roster: &Roster) {
        for (key, holder) in &roster.holders {
            let mut seated = holder.clone();
            if let Holder::Member { node, pending_until_s, wants_vote: true, .. } = &mut seated
                && self.is_member(*node)
                && pending_until_s.take().is_some()
            {
                self.propose(&TrustCommand::Settle(key.clone(), seated)).await.ok();
            }
        }
    }

    async fn dismiss_absent(&self, roster: &Roster, absent_since: &mut BTreeMap<String, Instant>) {
        let mut before = std::mem::take(absent_since);
        let mut outsiders = Vec::new();
        for (key, holder) in &roster.holders {
            let Holder::Member { node, pending_until_s, .. } = holder else { continue };
            if pending_until_s.is_none() && self.is_member(*node) {
                continue;
            }
            let since = before.remove(key).unwrap_or_else(Instant::now);
            absent_since.insert(key.clone(), since);

            let is_over = pending_until_s.is_none_or(|until_s| until_s < clock::now_s());
            if is_over && since.elapsed() > ABSENCE {
                if self.propose(&dismissal(key)).await.is_ok() {
                    tracing::warn!(target: "audit", "changed: node {node} is no member, and its key has ended");
                }
            } else if since.elapsed() > JOIN_TIME && !self.is_member(*node) {
                outsiders.push(format!("node-{node}"));
            }
        }

        let problem = (!outsiders.is_empty()).then(|| {
            let what = format!("a member's rights but no membership: {}", outsiders.join(", "));
            let advice =
                "let that machine join, or end its rights with `synod access revoke node-ID`";
            Problem::warning("machine_not_member", what, advice)
        });
        self.set_problem("machine_not_member", problem);
    }

    async fn promote(&self, roster: &Roster) {
        let candidates = roster.holders.values().filter_map(|holder| match holder {
            Holder::Member { node, wants_vote: true, .. } => Some(NodeId(*node)),
            _ => None,
        });
        let candidates = Vec::from_iter(candidates);
        if promotions(&self.group.status().log.members, &candidates).is_empty() {
            return;
        }

        let options = Options { cluster: Some(self.node.cluster()), ..Options::default() };
        let mut operator = Operator::new([self.node.me().client.clone()], options);
        let nodes = operator.nodes(STATUS_TIMEOUT).await;
        let is_ready = |node: &NodeId| nodes.report(*node).is_some_and(|report| report.is_ready);
        let ready = Vec::from_iter(candidates.into_iter().filter(is_ready));
        let promoted = promotions(&nodes.members, &ready);
        if !promoted.is_empty()
            && let Err(error) =
                operator.change(promoted.into_iter().map(Change::Promote).collect()).await
        {
            tracing::info!("the new nodes do not vote yet: {error}");
        }
    }
}

/// The learners among `candidates` to promote in one change.
///
/// The number of voters ends up odd. With an even number, the majority would grow, and the
/// newcomer's failure could stop a cluster that has run without it.
fn promotions(members: &Membership, candidates: &[NodeId]) -> Vec<NodeId> {
    let is_learner = |node: &NodeId| {
        members.member(*node).is_some_and(|member| member.seat == MemberRole::Learner)
    };
    let learners = candidates.iter().copied().filter(is_learner);
    let needed = 1 + members.quorum().incoming().len() % 2;
    let promoted = Vec::from_iter(learners.take(needed));
    if promoted.len() == needed && !members.is_joint() { promoted } else { Vec::new() }
}
