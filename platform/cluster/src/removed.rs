//! Finds the nodes of a local cluster that are no longer members. Their files stay in its directory,
//! so the list of members must come from the running cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use synod_client::{Options, Surveyed, survey};
use synod_consensus::Role;
use synod_engine::ClusterId;
use tokio::time::sleep;

use crate::local::Local;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The members according to the leader; `None` if no leader has answered. A node counts until it
/// has left every service, since a service that lags may need its vote.
pub(crate) fn members(nodes: &[Surveyed]) -> Option<BTreeSet<u64>> {
    let answers = nodes.iter().filter_map(|node| Some((&node.report.as_ref().ok()?.log, node)));
    let leaders = answers.filter(|(log, _)| log.role == Role::Leader);
    let (log, leader) = leaders.max_by_key(|(log, _)| log.epoch)?;
    let logs = leader.services.iter().map(|service| &service.log).chain([log]);
    Some(logs.flat_map(|log| log.members.iter()).map(|member| member.node.0).collect())
}

impl Local {
    /// Returns one of `nodes` that runs although it was removed, or `None` once it is clear that
    /// there is none.
    pub fn find_removed(&self, nodes: &BTreeSet<u64>) -> impl Future<Output = Option<u64>> + use<> {
        let addresses = Vec::from_iter(self.described.nodes.iter().map(|node| node.client.clone()));
        let mut unclear = nodes.clone();
        unclear.retain(|node| self.nodes.pid(*node).is_some());
        let cluster = Some(ClusterId(self.described.cluster));
        let options = Options { cluster, ..Options::default() };
        self.connector.clone().scope(async move {
            // The nodes that had a log in an earlier round. Within one round, the leader may answer
            // before a node is added, and that node afterwards.
            let mut once_members = BTreeSet::new();
            loop {
                let nodes = survey(addresses.clone(), &options).await;
                if let Some(members) = members(&nodes) {
                    unclear.retain(|node| !members.contains(node));
                    let removed = unclear.intersection(&once_members).next().copied();
                    if removed.is_some() || unclear.is_empty() {
                        return removed;
                    }
                }

                for report in nodes.iter().flat_map(|node| &node.report) {
                    // A repaired node waits to be added, and must stay up.
                    if report.log.members.is_empty() {
                        unclear.remove(&report.log.node.0);
                    } else {
                        once_members.insert(report.log.node.0);
                    }
                }
                sleep(POLL_INTERVAL).await;
            }
        })
    }
}
