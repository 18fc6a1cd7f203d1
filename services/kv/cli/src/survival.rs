//! Counts the failures that a cluster survives as it is now.

use std::time::Duration;

use synod_client::Nodes;
use synod_consensus::Role;
use synod_engine::{NodeId, SmallSet};
use synod_http::status::Status;
use synod_net::http::{Client, Request, Timeouts};
use synod_tls::Connector;

const MAX_STATUS_BYTES: usize = 4 << 20;

/// Pairs of nodes without a connection.
type Gaps = SmallSet<(NodeId, NodeId)>;

/// The number of further voters that may fail before a service loses its majority; `None` without one.
pub(crate) async fn survivable_failures(nodes: &Nodes, timeout: Duration) -> Option<usize> {
    // Hidden members answer no client, so the leader's view decides on them.
    let is_up = |node: &NodeId| {
        let is_hidden = nodes.hidden().any(|member| member.node == *node);
        if is_hidden {
            nodes.is_responsive(*node)
        } else {
            nodes.report(*node).is_some_and(|report| report.is_ready)
        }
    };
    let services = nodes.iter().flat_map(|node| &node.services).map(|service| &service.log);
    let logs = services.filter(|log| log.role == Role::Leader).chain([&nodes.leader()?.log]);
    let quorums = SmallSet::from_iter(logs.map(|log| {
        let quorum = log.members.quorum();
        let voters = quorum.incoming();
        (Vec::from_iter(voters.iter().filter(is_up)), voters.len() / 2 + 1)
    }));
    let has_spare = quorums.iter().all(|(up, majority)| up.len() > *majority);
    let gaps = if has_spare { gaps(nodes, timeout).await } else { Gaps::new() };
    quorums.iter().map(|(up, majority)| spare(up, *majority, &gaps)).min()?
}

/// The leader reaches every follower, but does not know whether they could elect another.
async fn gaps(nodes: &Nodes, timeout: Duration) -> Gaps {
    let client = Client::new(Connector::current(), Timeouts::new(timeout, timeout));
    let mut gaps = Gaps::new();
    for node in nodes.iter() {
        let Ok(report) = &node.report else { continue };
        let status = async {
            let response = client.send(&node.address, &Request::get("/status")).await.ok()?;
            serde_json::from_slice::<Status>(&response.bytes(MAX_STATUS_BYTES).await.ok()?).ok()
        };
        let Some(status) = status.await else { continue };
        let cut_off = status.peers.iter().filter(|peer| !peer.connected);
        gaps.extend(cut_off.map(|peer| (report.log.node, NodeId(peer.node))));
    }
    gaps
}

/// After any `k` failures, one of the `k + 1` best connected voters is left, and has lost at most `k` peers.
fn spare(up: &[NodeId], majority: usize, gaps: &Gaps) -> Option<usize> {
    let is_linked = |a: NodeId, b: NodeId| !gaps.contains(&(a, b)) && !gaps.contains(&(b, a));
    let reach = Vec::from_iter(up.iter().map(|a| up.iter().filter(|b| is_linked(*a, **b)).count()));
    (0..up.len())
        .take_while(|k| reach.iter().filter(|reach| **reach >= majority + k).count() > *k)
        .last()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn followers_that_cannot_reach_each_other_cannot_replace_their_leader() {
        let up = [1, 2, 3, 4, 5].map(NodeId);
        let none = Gaps::new();
        assert_eq!([1, 2, 3].map(|count| spare(&up[..count], 2, &none)), [None, Some(0), Some(1)]);
        assert_eq!(spare(&up, 3, &none), Some(2));
        assert_eq!(spare(&up[..3], 2, &[(up[1], up[2])].into()), Some(0));
    }
}
