//! A node's own part in the cluster's state: it enforces the feature level, and prepares restarts.

use std::convert::Infallible;
use std::time::Duration;

use synod_client::{Operator, Options};
use synod_http::HttpServer;
use synod_lifecycle::{ClusterCommand, ClusterState, FeatureLevel};
use synod_runtime::{AnyNode, NodeStatus, PeerVersion};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::config::Node;

/// Time for which a stopping node tries to announce its restart, in milliseconds.
const ANNOUNCE_TIMEOUT_MS: u64 = 6_000;
/// Time that the workers of a restarted node get to report to their masters.
const SETTLE_DELAY: Duration = Duration::from_secs(5);
/// Time for which a stopping node waits for other nodes to lead its services.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(1);

/// The oldest peer version whose programs support `level`; `None` if this program does not.
pub fn peer_version_of(level: FeatureLevel) -> Option<PeerVersion> {
    // Each further level gets a row of its own.
    match level {
        _ if level <= FeatureLevel::APPS => Some(PeerVersion::OLDEST),
        FeatureLevel::FENCES => Some(PeerVersion(15)),
        _ => None,
    }
}

/// Keeps out peers that cannot read the commands of the cluster's feature level.
///
/// Returns a message for the operator if this node is such a peer. The node must then stop.
pub async fn enforce_level(
    node: &AnyNode,
    config: &Node,
    mut cluster: watch::Receiver<ClusterState>,
) -> String {
    loop {
        let level = cluster.borrow_and_update().level;
        match peer_version_of(level) {
            Some(needed) if needed <= config.limits.peer_version() => {
                node.refuse_peers_below(needed);
            }
            Some(needed) => {
                return format!(
                    "the cluster is at feature level {level}, which needs peer_version {needed} or higher; \
                     remove `peer_version` from this node's file"
                );
            }
            None => {
                return format!(
                    "the cluster is at feature level {level}, and this program supports level {}; run the \
                     newer program",
                    FeatureLevel::SUPPORTED
                );
            }
        }
        if cluster.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

/// Ends the restart that this node announced before it started, once its services are ready.
pub async fn end_restart(config: &Node, http: &HttpServer) -> Infallible {
    loop {
        sleep(SETTLE_DELAY).await;
        if let Some(&index) = http.cluster().restarting.get(&config.id())
            && http.is_ready().await
        {
            // After a failure the next round tries again.
            operator(config)
                .change_cluster(ClusterCommand::EndRestart(config.id(), index))
                .await
                .ok();
        }
    }
}

/// Hands the services that this node leads to other nodes, which spares their clients an election.
pub async fn hand_over_services(http: &HttpServer) {
    let Some(control) = http.node_control() else { return };
    let leads = |status: &NodeStatus| status.log.leader == Some(status.log.node);
    if !http.services().any(|(_, status)| leads(&status) && has_majority(&status)) {
        return;
    }
    control.hand_over(None);

    // A successor may need this node's vote, so stepping down is not enough.
    let is_pending = |status: NodeStatus| {
        has_majority(&status) && (leads(&status) || status.log.leader.is_none())
    };
    let moved = async {
        while http.services().any(|(_, status)| is_pending(status)) {
            sleep(HANDOVER_TIMEOUT / 100).await;
        }
    };
    // After a failed transfer, the others hold an election.
    timeout(HANDOVER_TIMEOUT, moved).await.ok();
}

/// Announces that this node stops and will be back soon, so that services wait for it.
///
/// Gives up as soon as the cluster has no majority, as happens when all nodes are stopped together.
pub async fn announce_restart(config: &Node, http: &HttpServer) {
    let is_possible = || http.services().next().is_some_and(|(_, status)| has_majority(&status));
    // Below this level no service runs that could wait, and the old release may not know the command.
    if http.cluster().level < FeatureLevel::FOUNDING {
        return;
    }
    let impossible = async {
        while is_possible() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    let operator = operator(config);
    tokio::select! {
        biased;
        () = impossible => {}
        announced = operator.change_cluster(ClusterCommand::BeginRestart(config.id())) => {
            if let Err(error) = announced {
                tracing::warn!(%error, "the restart was not announced: services will treat it as a failure");
            }
        }
    }
}

/// Whether this node is one of several members, and is connected to a majority of the voters.
fn has_majority(NodeStatus { log, peers, .. }: &NodeStatus) -> bool {
    let is_connected = |node| peers.iter().any(|peer| peer.node == node && peer.version.is_some());
    let voters = log.members.quorum();
    let voters = voters.iter().map(|node| node == log.node || is_connected(node));
    let (connected, missing): (Vec<_>, Vec<_>) = voters.partition(|is_connected| *is_connected);
    log.members.contains(log.node)
        && log.members.iter().count() > 1
        && connected.len() > missing.len()
}

fn operator(config: &Node) -> Operator {
    let cluster = Some(config.cluster());
    let options = Options { cluster, timeout_ms: ANNOUNCE_TIMEOUT_MS, ..Options::default() };
    Operator::new(config.clients().into_values(), options)
}
