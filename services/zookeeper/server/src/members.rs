//! Keeps the cluster's members in line with the list of servers, under `zoo.cfg`.
//!
//! The leader admits the listed servers once they run, and removes the others.
//! [`placement`](crate::placement) brings a server into the leader's cluster first.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::join_all;
use synod_client::{Operator, Options, status_of};
use synod_consensus::{Change, Contact, MemberRole, Status};
use synod_engine::{NodeId, SmallSet, Sound};
use synod_runtime::NodeStatus;
use synod_zookeeper_core::Mode;
use synod_zookeeper_core::ensemble::{Ensemble, Member, node_id};
use synod_zookeeper_core::membership::{self, Disk, Role, may_serve, next_change};
use tokio::time::{sleep, timeout};

use crate::host::Host;
use crate::placement;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Time for one change. A newcomer that is slow to catch up must not keep the others waiting.
const CHANGE_TIMEOUT_MS: u64 = 3_000;
/// Time for which the answer to `reconfig` waits for the logs.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(10);
const ASK_TIMEOUT_MS: u64 = 1_000;

/// Never returns under `zoo.cfg`.
pub(crate) async fn follow(host: &Host) {
    if let Some(listed) = host.settings.ensemble() {
        tokio::join!(placement::run(host, &listed), lead(host, &listed));
    }
}

/// The options of all calls to other servers.
pub(crate) fn client_options(host: &Host) -> Options {
    Options { cluster: Some(host.file.cluster()), timeout_ms: ASK_TIMEOUT_MS, ..Options::default() }
}

pub(crate) fn is_connected(status: &NodeStatus, node: NodeId) -> bool {
    node == status.log.node
        || status.peers.iter().any(|peer| peer.node == node && peer.version.is_some())
}

/// Whether this node may begin to serve. The verdict finds a learner fit, but operators stop the next
/// server once this one serves.
pub(crate) fn has_joined(host: &Host) -> bool {
    // An unfinished change in an unrelated service must not keep this one closed.
    let logs = host.http.services().filter(|(name, status)| {
        ["kv", crate::NAME].contains(name) || *name == "auth" && !status.log.members.is_empty()
    });
    let logs = Vec::from_iter(logs.map(|(_, status)| status));
    let roles = Vec::from_iter(logs.iter().map(|status| status.settled_role().map(role_in_log)));
    let Some(file) = host.settings.ensemble() else { return may_serve(None, &roles, Sound) };

    // The leader assigns the roles of the stored list.
    let stored = Ensemble::of(&host.shared.lock().server.state().tree);
    let own = find(&stored, host.file.id()).or(find(&file, host.file.id()));
    may_serve(own.map(role_in_list), &roles, Sound)
        && host.placement.has_asked.load(Relaxed)
        && logs.iter().all(|status| dropped_voters(host, &file, status).is_empty())
}

/// The stopped voters that this server's file no longer lists. They raise the majority above the one that
/// the operator expects, so the server has them removed before it reports a role.
fn dropped_voters(host: &Host, file: &Ensemble, status: &NodeStatus) -> SmallSet<NodeId> {
    let is_dropped = |node: &NodeId| find(file, *node).is_none() && !is_connected(status, *node);
    let voters = status.log.members.quorum();
    voters.iter().filter(|node| !host.settings.reconfig && is_dropped(node)).collect()
}

/// Waits until the servers that `reconfig` has removed can be stopped. Returns false if that takes too long.
///
/// `reconfig` changes only the stored list, and the logs follow it a moment later. Until then, stopping
/// half of the voters would end their majority for good.
pub(crate) async fn wait_for_listed_majority(host: &Host) -> bool {
    let suffices = |needs_commit: bool| {
        let stored = Ensemble::of(&host.shared.lock().server.state().tree);
        let is_listed = |node| stored.voters().any(|id| node_id(id) == node);
        let mut logs = host.http.services().map(|(_, status)| status.log);
        logs.all(|log| {
            let has_majority = log.members.quorum().is_quorum(is_listed);
            log.members.is_empty() || has_majority && (log.members_settled || !needs_commit)
        })
    };
    // Most changes leave a majority of the old voters, and need no wait.
    if !host.settings.reconfig || suffices(false) {
        return true;
    }
    let wait = async {
        while !suffices(true) {
            sleep(CHECK_INTERVAL / 10).await;
        }
    };
    timeout(REMOVAL_TIMEOUT, wait).await.is_ok()
}

/// Adds this observer to the members. It gets no vote, so no majority changes.
pub(crate) async fn enrol(host: &Host, listed: &Ensemble) {
    // With `reconfig`, the leader removes every server that is not in the stored list.
    if host.settings.reconfig {
        return;
    }
    // The request fails if another disk is a member with this id, and changes nothing if this one is.
    let contact = host.file.contact(host.shared.log().status().incarnation);
    let add = Change::Add { node: host.file.id(), contact };
    if let Err(why) = operator(host, listed).change(vec![add]).await {
        tracing::warn!("zookeeper: this observer is not admitted yet: {why}");
    }
    sleep(CHECK_INTERVAL).await;
}

fn find(ensemble: &Ensemble, node: NodeId) -> Option<&Member> {
    ensemble.members.iter().find(|(id, _)| node_id(**id) == node).map(|(_, server)| server)
}

fn role_in_list(server: &Member) -> Role {
    if server.is_observer { Role::Observer } else { Role::Voter }
}

fn role_in_log(role: MemberRole) -> Role {
    if role == MemberRole::Learner { Role::Observer } else { Role::Voter }
}

/// An operator whose time limit starts now.
pub(crate) fn operator(host: &Host, ensemble: &Ensemble) -> Operator {
    let others = ensemble.members.values().map(Member::election_address);
    let options = Options { timeout_ms: CHANGE_TIMEOUT_MS, ..client_options(host) };
    Operator::new([host.file.me().client.clone()].into_iter().chain(others), options)
}

async fn lead(host: &Host, listed: &Ensemble) {
    loop {
        let has_changed = change_members(host, listed).await;
        sleep(if has_changed { CHECK_INTERVAL / 50 } else { CHECK_INTERVAL }).await;
    }
}

/// Takes one step for each server in this one's charge. Returns whether any has succeeded.
async fn change_members(host: &Host, listed: &Ensemble) -> bool {
    // Changes go to the cluster's list. The service's own log follows that later, so it would have
    // them repeated.
    let cluster = host.http.services().find(|(name, _)| *name == "kv");
    let Some((_, cluster)) = cluster.filter(|(_, status)| status.log.leader.is_some()) else {
        return false;
    };

    // Without `reconfig`, the leader's file counts once it is stored, where newcomers find their role.
    let stored = Ensemble::of(&host.shared.lock().server.state().tree);
    let is_stored = match host.settings.reconfig {
        true => !stored.members.is_empty(),
        false => stored.voters().eq(listed.voters()),
    };
    let leads = host.shared.log().status().log.role == synod_consensus::Role::Leader;
    let is_serving = *host.mode.borrow() == Mode::Serving;
    let (wanted, nodes) = if is_serving && leads && is_stored {
        let members = cluster.log.members.iter().map(|member| member.node);
        (&stored, members.chain(stored.members.keys().copied().map(node_id)).collect())
    } else if is_serving {
        return false;
    } else {
        (listed, dropped_voters(host, listed, &cluster))
    };
    let steps =
        nodes.into_iter().map(async |node| (node, plan(host, &cluster, wanted, node).await));

    let mut has_changed = false;
    for (node, change) in BTreeMap::from_iter(join_all(steps).await) {
        let Some(change) = change else { continue };
        let what = change.to_string();
        match operator(host, wanted).change(vec![change]).await {
            Ok(()) => {
                tracing::info!(change = what, "zookeeper: the members have changed");
                has_changed = true;
            }
            Err(why) => tracing::warn!("zookeeper: server {} lacks its role yet: {why}", node.0),
        }
    }
    has_changed
}

/// Asks one server for its disk, and returns the next change for it.
async fn plan(
    host: &Host,
    cluster: &NodeStatus,
    wanted: &Ensemble,
    node: NodeId,
) -> Option<Change> {
    let (listed, member) = (find(wanted, node), cluster.log.members.member(node));
    let admitted_at =
        member.and_then(|member| Some(member.contact.as_ref()?.client_address.clone()));
    let contact =
        contact_of(host, &cluster.log, node, listed.map(Member::election_address).or(admitted_at))
            .await;
    let disk = match &contact {
        // `reconfig` removes a server even while it runs.
        _ if listed.is_none() && host.settings.reconfig => None,
        Some(contact) => Some(disk_in(&cluster.log, node, contact)),
        None => (listed.is_none() && is_connected(cluster, node)).then_some(Disk::Known),
    };

    let role = member.map(|member| role_in_log(member.seat));
    Some(match next_change(listed.map(role_in_list), role, disk)? {
        membership::Change::Add => Change::Add { node, contact: contact? },
        membership::Change::Promote => Change::Promote(node),
        membership::Change::Demote => Change::Demote(node),
        membership::Change::Remove => Change::Remove(node),
    })
}

/// The contact of `node`, if it runs in this cluster at `address`.
async fn contact_of(
    host: &Host,
    own: &Status,
    node: NodeId,
    address: Option<String>,
) -> Option<Contact> {
    let report = status_of(&address?, &client_options(host)).await.ok()?;

    // If this node's list of members is behind, the server may have been admitted already.
    (report.log.node == node && report.log.commit <= own.last).then_some(report.contact)
}

fn disk_in(log: &Status, node: NodeId, contact: &Contact) -> Disk {
    // The log names no disk for a founder, but the links refuse a second one.
    let admitted = log.members.member(node).and_then(|member| member.contact.as_ref());
    let is_admitted = admitted.is_some_and(|known| known.incarnation == contact.incarnation);
    if is_admitted || !contact.incarnation.is_newcomer() { Disk::Known } else { Disk::New }
}
