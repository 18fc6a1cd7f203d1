//! Makes a running node a member of its cluster.

use std::fs;
use std::time::Duration;

use serde_json::json;
use synod_auth_server::wire::Access;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::outln;
use synod_cli::output::{counted, print_json};
use synod_client::{Joining, Operator, Options};
use synod_cluster::config::Node;
use synod_consensus::{Change, MemberRole};
use synod_engine::NodeId;
use synod_rights::trust::Holder;
use tokio::time::{Instant, sleep};

use super::home::{Home, REPLACES_FILE};
use super::init::START_TIMEOUT;
use super::join::JoinArgs;
use super::launch::POLL;
use crate::nodes::Nodes;

/// Time for one change of the members. It is extended while the node catches up.
const STEP_TIMEOUT_MS: u64 = 60_000;
/// Time that the leader has to promote the node, before the command reports it as a learner.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(30);

/// Adds the running node as a learner, or in the place of a dead member. The leader promotes learners.
pub(super) async fn become_member(args: &JoinArgs, home: &Home, node: &Node) -> Result<()> {
    home.log_in()?;
    let me = &node.me().client;
    let listed = home.folder.cluster().map(|cluster| cluster.nodes).unwrap_or_default();
    let addresses =
        Vec::from_iter(listed.iter().chain(&node.nodes).map(|other| other.client.clone()));
    let options = Options {
        cluster: Some(node.cluster()),
        timeout_ms: STEP_TIMEOUT_MS,
        ..Options::default()
    };
    let operator = || {
        let operator = Operator::new(addresses.clone(), options.clone()).patient();
        if args.accept_data_loss { operator.accepting_data_loss() } else { operator }
    };
    wait_for_start(me, &options).await?;

    let nodes = operator().led().await?;
    let old = args.replace.map(NodeId).and_then(|old| nodes.members.member(old));
    let other = old.map(|old| old.node).filter(|old| *old != node.id());
    if let Some(NodeId(old)) = other.filter(|old| nodes.report(*old).is_some()) {
        return Err(Failure::new(
            Exit::NotDone,
            format!("node {old} is running, so it is not replaced"),
        ));
    }
    let has_own_address =
        |old| nodes.iter().any(|other| other.id == Some(old) && other.address != *me);
    match old {
        // The newcomer proves that it works before the dead member goes, and the voters stay as many.
        Some(old) if old.seat == MemberRole::Voter && other.is_none_or(has_own_address) => {
            operator().replace(old.node, me).await?;
        }
        Some(old) => {
            operator().change(vec![Change::Remove(old.node)]).await?;
            operator().add(me, Joining::Learner, false).await?;
        }
        None if nodes.members.contains(node.id()) => {}
        // A removed node's key lasts some seconds longer than its membership.
        None if args.replace.is_none() && is_seated(home, node) => {
            return Err(Failure::new(Exit::NotDone, "it was removed from the cluster"));
        }
        None => operator().add(me, Joining::Learner, false).await?,
    }

    let voters = wait_for_vote(&operator(), node.id()).await?;
    operator().followed().await?;
    wait_until_seated(home, node).await;
    if let Some(old) = args.replace.filter(|old| *old != node.id) {
        // The leader ends that key too, some seconds later.
        let members = Nodes::new(vec![me.clone()], START_TIMEOUT, false);
        members.access::<Vec<String>>(&Access::Revoke(format!("node-{old}"))).await.ok();
    }
    fs::remove_file(home.dir.join(REPLACES_FILE)).ok();
    report(home, node, voters, args.machine.json);
    Ok(())
}

async fn wait_for_start(address: &str, options: &Options) -> Result<()> {
    let deadline = Instant::now() + START_TIMEOUT;
    let options = Options { timeout_ms: 1_000, ..options.clone() };
    while let Err(error) = synod_client::status_of(address, &options).await {
        if Instant::now() > deadline {
            return Err(Failure::new(Exit::NotDone, format!("it does not answer: {error}")));
        }
        sleep(POLL).await;
    }
    Ok(())
}

/// Whether the machine's roster lists the node as a member.
pub(super) fn is_seated(home: &Home, node: &Node) -> bool {
    let is_own = |holder: &Holder| match holder {
        Holder::Member { node: id, pending_until_s, .. } => {
            *id == node.id && pending_until_s.is_none()
        }
        Holder::Worker { .. } | Holder::User { .. } => false,
    };
    home.folder.roster().ok().flatten().is_some_and(|roster| roster.holders.values().any(is_own))
}

/// Waits until the roster has the node as a member, so that a removal right after this command ends its key.
async fn wait_until_seated(home: &Home, node: &Node) {
    let deadline = Instant::now() + PROMOTION_TIMEOUT;
    while Instant::now() < deadline && !is_seated(home, node) {
        sleep(POLL).await;
    }
}

/// Returns the number of voters if the node is one of them.
async fn wait_for_vote(operator: &Operator, node: NodeId) -> Result<Option<usize>> {
    let deadline = Instant::now() + PROMOTION_TIMEOUT;
    loop {
        let nodes = operator.led().await?;
        let voters = nodes.members.quorum().incoming().len();
        let learners = Vec::from_iter(
            nodes.members.iter().filter(|member| member.seat == MemberRole::Learner),
        );
        let is_ready = |id| nodes.report(id).is_some_and(|report| report.is_ready);
        let is_learner = learners.iter().any(|member| member.node == node);
        let has_partner =
            learners.iter().any(|other| other.node != node && nodes.report(other.node).is_some());
        let is_due = is_learner && (voters % 2 == 0 || has_partner);
        let is_late = Instant::now() > deadline;
        if is_ready(node) && (!is_due && !nodes.members.is_joint() || is_late) {
            return Ok((!is_learner).then_some(voters));
        }
        if is_late {
            return Err(Failure::new(
                Exit::NotDone,
                "it is a member, but not ready; `synod status` shows why",
            ));
        }
        sleep(POLL).await;
    }
}

fn report(home: &Home, node: &Node, voters: Option<usize>, json: bool) {
    let (id, address) = (node.id, &node.me().client);
    if json {
        return print_json(&json!({ "node": id, "address": address, "votes": voters.is_some() }));
    }
    match voters {
        Some(voters) => {
            outln!("Node {id} serves at {address}. The cluster has {}.", counted(voters, "voter"));
        }
        None => outln!(
            "Node {id} serves at {address}. It is a learner, and votes once another machine has joined."
        ),
    }
    home.note_cluster_file();
}
