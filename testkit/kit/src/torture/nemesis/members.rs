//! Faults that change the membership or transfer leadership.

use std::time::Duration;

use synod_client::{operate, status_of};
use synod_consensus::MemberRole;
use synod_engine::{NodeId, Random};
use synod_error::{Context, ErrorMessage};
use synod_io::process::Signal;
use tokio::time::sleep;

use super::Kind;
use super::processes::start;
use crate::torture::target::{POLL_INTERVAL, Target};
use crate::torture::timeline::ActiveFault;
use crate::torture::verdict::Verdict;

/// Timeout of one attempt at a membership change, in milliseconds.
const ATTEMPT_MS: &str = "10000";

/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(200);

/// Adds the spare node, makes it leader half of the time, and removes another node, which becomes
/// the spare.
pub(super) async fn churn(target: &Target, random: &mut Random) -> Result<(), Verdict> {
    let cluster = target.cluster();
    let members = target.nodes.members();
    let Some(new) = cluster.nodes().find(|node| !members.contains(node)) else { return Ok(()) };
    let Some(old) = target.victim(random).await else { return Ok(()) };
    let fault =
        target.timeline.fault(Kind::Churn, format!("node {new} replaces node {}", old.node));
    empty(target, new).map_err(|why| Verdict::Died(why.into()))?;
    start(target, new)?;
    fault.awaits(format!("node {new} does not answer"));
    wait_until_serving(target, new).await;
    let address = cluster.client(new).to_owned();
    change_members(target, &fault, &["add", &address]).await;
    target.nodes.admit(new);
    let reserved = target.nodes.reserve(new);
    if random.below(2) == 0 {
        // The transfer may fail, or another node may become leader.
        cluster.synod(&["members", "lead", &new.to_string()]).await.ok();
    }
    drop(reserved);
    change_members(target, &fault, &["remove", &old.node.to_string()]).await;
    target.nodes.dismiss(old.node);
    cluster.end(old.node, Signal::KILL).await;
    Ok(())
}

/// Asks the leader to transfer leadership to a random voter.
pub(super) async fn lead(target: &Target, random: &mut Random) {
    let Some(leader) = target.leader().await else { return };
    let others = leader.log.members.iter().filter(|member| member.seat == MemberRole::Voter);
    let others: Vec<NodeId> =
        others.map(|member| member.node).filter(|node| *node != leader.log.node).collect();
    if others.is_empty() {
        return;
    }
    let to = others[random.below(others.len() as u64) as usize];
    let what = format!("from node {} to node {}", leader.log.node.0, to.0);
    let _fault = target.timeline.fault(Kind::Lead, what);
    let transfer = synod_client::Operation::Transfer { to: Some(to) };
    // The transfer may be refused or fail.
    operate(&leader.contact.client_address, &transfer, &target.options).await.ok();
}

/// Deletes a node's data and configures it to join as a new member.
fn empty(target: &Target, node: u64) -> Result<(), ErrorMessage> {
    let cluster = target.cluster();
    let data = cluster.data(node);
    if data.exists() {
        std::fs::remove_dir_all(data)
            .with_context(|| format!("{} cannot be emptied", data.display()))?;
    }
    cluster.configure(node, |config| config.join = true).map_err(ErrorMessage::new)
}

/// Waits until a node answers status requests. The node need not be a member.
pub(super) async fn wait_until_serving(target: &Target, node: u64) {
    let address = target.cluster().client(node).to_owned();
    while status_of(&address, &target.options).await.is_err() {
        sleep(POLL_INTERVAL).await;
    }
}

/// Retries a `synod members` command until it succeeds. Success may have to wait until the faults
/// end. The recovery time limit applies from then on.
async fn change_members(target: &Target, fault: &ActiveFault, change: &[&str]) {
    let arguments = [&["members", "--timeout-ms", ATTEMPT_MS], change].concat();
    while let Err(why) = target.cluster().synod(&arguments).await {
        let why = why.to_string().trim().replace('\n', " ");
        fault.awaits(format!("`synod members {}` fails: {why}", change.join(" ")));
        sleep(PAUSE).await;
    }
}
