//! The leader's duties for the cluster's state: the feature level, overdue restarts, stale drains.
//!
//! A node advertises the feature level that it supports by its version of the protocol between
//! nodes. The leader has a session with every member, so it needs no further message.

use std::time::{Duration, Instant};

use synod_cluster::lifecycle::peer_version_of;
use synod_consensus::{MemberRole, Refusal, Role};
use synod_engine::{FoundingId, NodeId, SmallMap};
use synod_http::HttpServer;
use synod_io::task::next_tick;
use synod_kv_core::message::Response;
use synod_kv_core::wire::encode_cluster_command;
use synod_lifecycle::{ClusterCommand, ClusterState, FeatureLevel};
use synod_runtime::{Gate, Handle, NodeStatus, Outcome, PeerVersion};
use tokio::sync::oneshot;

use crate::outbox::ReplyTo;
use crate::watched::Watched;

/// Interval between checks while the feature level can still rise, and afterwards.
const EAGER_INTERVAL: Duration = Duration::from_millis(100);
const INTERVAL: Duration = Duration::from_secs(1);
/// Time after which a restarting node counts as failed. Long enough for a reboot.
const RESTART_TIMEOUT: Duration = Duration::from_secs(600);
/// Time for which a removed node stays marked as draining, while services catch up with the removal.
const REMOVED_TIMEOUT: Duration = Duration::from_secs(60);

/// Whether all other members are connected, and support `level`.
fn all_support(status: &NodeStatus, level: FeatureLevel) -> bool {
    let needed = peer_version_of(level);
    let supports =
        |node| status.peers.iter().any(|peer| peer.node == node && peer.version >= needed);
    status.log.members.iter().all(|member| member.node == status.log.node || supports(member.node))
}

/// The voters that are not draining.
pub(crate) fn undrained_voters(status: &NodeStatus, cluster: &ClusterState) -> Vec<NodeId> {
    let voters = status.log.members.iter().filter(|member| member.seat == MemberRole::Voter);
    voters.map(|member| member.node).filter(|node| !cluster.draining.contains(node)).collect()
}

/// Proposes `command` and waits for the outcome.
pub(crate) async fn propose(
    handle: &Handle<Watched, ReplyTo>,
    command: &ClusterCommand,
) -> Outcome<Response> {
    let (reply, outcome) = oneshot::channel();
    handle.propose(encode_cluster_command(command).into(), ReplyTo::node(reply));
    outcome.await.unwrap_or(Outcome::Unknown)
}

pub(crate) async fn maintain(
    handle: &Handle<Watched, ReplyTo>,
    http: &HttpServer,
    own: PeerVersion,
) {
    let mut maintainer = Maintainer { own, restarts: SmallMap::new(), removed: SmallMap::new() };
    let mut changes = handle.changes();
    loop {
        let status = changes.borrow_and_update().clone();
        let cluster = http.cluster();
        let founding = handle.node().founding().id();
        for command in maintainer.due(&status, &cluster, founding, Instant::now()) {
            // A command that fails is due again at the next check.
            match propose(handle, &command).await {
                Outcome::Done(_) => tracing::info!(?command, "changed the cluster's state"),
                // Only a snapshot makes room in a full log, and snapshots wait for this command.
                Outcome::Refused(Refusal::Busy | Refusal::DiskFull { .. })
                    if matches!(command, ClusterCommand::RaiseLevel(_)) =>
                {
                    handle.node().set_gate(Gate::Compacting);
                }
                Outcome::Refused(_) | Outcome::Unknown => {}
            }
        }

        let interval =
            if cluster.level < FeatureLevel::SUPPORTED { EAGER_INTERVAL } else { INTERVAL };
        tokio::select! {
            () = next_tick(interval) => {}
            // Clients wait for this level, so a new leader raises it at once.
            Ok(()) = changes.changed(), if cluster.level < FeatureLevel::FOUNDING => {}
        }
    }
}

/// Decides which commands are due. Every node keeps the timers, so a new leader does not reset them.
struct Maintainer {
    own: PeerVersion,
    /// When each restart, named by node and log index, was first seen.
    restarts: SmallMap<(NodeId, u64), Instant>,
    /// When each draining node was first seen not to be a member.
    removed: SmallMap<NodeId, Instant>,
}

impl Maintainer {
    fn due(
        &mut self,
        status: &NodeStatus,
        cluster: &ClusterState,
        founding: Option<FoundingId>,
        now: Instant,
    ) -> Vec<ClusterCommand> {
        let log = &status.log;
        let restarts = cluster.restarting.iter().map(|(node, index)| (*node, *index));
        let (restarts, gone): (Vec<_>, Vec<_>) =
            restarts.partition(|(node, _)| log.members.contains(*node));
        let restarts =
            [expired(&mut self.restarts, restarts.into_iter(), now, RESTART_TIMEOUT), gone]
                .concat();
        let removed = cluster.draining.iter().copied().filter(|node| !log.members.contains(*node));
        let removed = expired(&mut self.removed, removed, now, REMOVED_TIMEOUT);
        if log.role != Role::Leader || !log.members_settled || log.members.is_joint() {
            return Vec::new();
        }
        let restarts =
            restarts.into_iter().map(|(node, index)| ClusterCommand::EndRestart(node, index));
        let mut due: Vec<_> =
            restarts.chain(removed.into_iter().map(ClusterCommand::CancelDrain)).collect();
        // After `synod recover` on a draining node, data has nowhere else to go.
        if undrained_voters(status, cluster).is_empty() {
            due.push(ClusterCommand::CancelDrain(log.node));
        }

        // A cluster that was founded with an id has never had an older program. It must serve as soon
        // as it has a majority, so the level of the gate does not wait for its other members.
        let is_new = founding.is_some_and(|id| !id.is_upgraded());
        let is_supported = |level: &FeatureLevel| {
            Some(self.own) >= peer_version_of(*level)
                && (is_new && *level == FeatureLevel::FOUNDING || all_support(status, *level))
        };
        let higher = (cluster.level.0 + 1..=FeatureLevel::SUPPORTED.0).map(FeatureLevel);
        due.extend(higher.rev().find(is_supported).map(ClusterCommand::RaiseLevel));
        due
    }
}

/// Updates `since` to the `current` keys, and returns those that have been there for `timeout`.
fn expired<K: Ord + Copy>(
    since: &mut SmallMap<K, Instant>,
    current: impl Iterator<Item = K>,
    now: Instant,
    timeout: Duration,
) -> Vec<K> {
    *since = current.map(|key| (key, since.get(&key).copied().unwrap_or(now))).collect();
    since.iter().filter(|(_, since)| now - **since >= timeout).map(|(key, _)| *key).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timer_runs_from_when_its_key_first_appears() {
        let (mut since, start) = (SmallMap::new(), Instant::now());
        let mut expired_after = |seconds, keys: &[u8]| {
            let now = start + Duration::from_secs(seconds);
            expired(&mut since, keys.iter().copied(), now, Duration::from_secs(10))
        };
        assert!(expired_after(0, &[1, 2]).is_empty());
        assert!(expired_after(5, &[1]).is_empty());
        assert_eq!(expired_after(10, &[1, 2]), [1]);
        assert_eq!(expired_after(20, &[2]), [2]);
    }
}
