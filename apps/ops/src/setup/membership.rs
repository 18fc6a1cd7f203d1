//! Makes a running node a member of its cluster: steps 4 to 8 of [`join`](super::join).

use std::fs;
use std::time::Duration;

use serde_json::json;
use synod_auth_server::wire::Access;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::outln;
use synod_cli::output::{counted, print_json};
use synod_client::{Joining, Operator, Options, Visibility};
use synod_cluster::config::Node;
use synod_consensus::{Change, Contact, MemberRole, Membership};
use synod_engine::NodeId;
use synod_rights::trust::Holder;
use tokio::time::{Instant, sleep};

use super::home::{Home, REPLACED_FILE, REPLACES_FILE};
use super::init::START_TIMEOUT;
use super::join::JoinArgs;
use super::launch::POLL;
use synod_auth_cli::nodes::Nodes;

/// Time for one change of the members. It is extended while the node catches up.
const STEP_TIMEOUT_MS: u64 = 60_000;
/// Time that the leader has to promote the node, before the command reports it as a learner.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(30);

/// The node that joins, and the ways to its cluster.
struct Newcomer<'a> {
    args: &'a JoinArgs,
    home: &'a Home,
    node: &'a Node,
    /// The client addresses of all nodes that this machine knows.
    addresses: Vec<String>,
    options: Options,
}

/// Makes the started node a member, and reports its role. A member passes the steps without a change.
pub(super) async fn become_member(args: &JoinArgs, home: &Home, node: &Node) -> Result<()> {
    home.log_in()?;
    let newcomer = Newcomer::new(args, home, node);

    let contact = newcomer.wait_for_start().await?;
    newcomer.add_node(contact).await?;
    let voters = newcomer.wait_for_vote().await?;
    newcomer.wait_for_roster().await;
    newcomer.end_replacement().await;

    report(home, node, voters, args.machine.json);
    Ok(())
}

impl<'a> Newcomer<'a> {
    fn new(args: &'a JoinArgs, home: &'a Home, node: &'a Node) -> Self {
        // The list beside the keys follows the cluster. The node's file has the members of its first day.
        let listed = home.folder.cluster().map(|cluster| cluster.nodes).unwrap_or_default();
        let addresses =
            listed.iter().chain(&node.nodes).map(|other| other.client.clone()).collect();
        let options = Options {
            cluster: Some(node.cluster()),
            timeout_ms: STEP_TIMEOUT_MS,
            ..Options::default()
        };
        Self { args, home, node, addresses, options }
    }

    /// The node's client address.
    fn address(&self) -> &str {
        &self.node.me().client
    }

    /// A client for one operation. Its timeout starts now.
    fn operator(&self) -> Operator {
        let operator = Operator::new(self.addresses.clone(), self.options.clone()).patient();
        if self.args.accept_data_loss { operator.accepting_data_loss() } else { operator }
    }

    /// Step 4: waits until the node answers, because adding it needs the incarnation that it reports.
    async fn wait_for_start(&self) -> Result<Contact> {
        let deadline = Instant::now() + START_TIMEOUT;
        let options = Options { timeout_ms: 1_000, ..self.options.clone() };
        loop {
            let error = match synod_client::status_of(self.address(), &options).await {
                Ok(report) => return Ok(report.contact),
                Err(error) => error,
            };
            if Instant::now() > deadline {
                return Err(Failure::new(Exit::NotDone, format!("it does not answer: {error}")));
            }
            sleep(POLL).await;
        }
    }

    /// Step 5: puts the node into the list of members, as a learner or in the place of a dead member.
    async fn add_node(&self, contact: Contact) -> Result<()> {
        let nodes = self.operator().led().await?;

        // The member to replace is gone already if an interrupted run has removed it.
        let Some(old) = self.args.replace.and_then(|old| nodes.members.member(NodeId(old))) else {
            if nodes.members.contains(self.node.id()) {
                return self.record_address(&nodes.members, contact).await;
            }
            // A removed node's key lasts some seconds longer than its membership. The node must not
            // use that time to add itself again.
            if self.args.replace.is_none() && is_member_in_roster(self.home, self.node) {
                return Err(Failure::new(Exit::NotDone, "it was removed from the cluster"));
            }
            return self.add_learner().await;
        };

        // The server has checked this in step 2, but the member may have returned since.
        let replaces_itself = old.node == self.node.id();
        if !replaces_itself && nodes.report(old.node).is_some() {
            let what = format!("node {} is running, so it is not replaced", old.node.0);
            return Err(Failure::new(Exit::NotDone, what));
        }

        // A voter is replaced in one operation: the newcomer catches up before the dead member goes,
        // and the number of voters stays. For that time, both need an address of their own.
        let has_other_address =
            nodes.iter().any(|other| other.id == Some(old.node) && other.address != self.address());
        if old.seat == MemberRole::Voter && (replaces_itself || has_other_address) {
            return Ok(self.operator().replace(old.node, self.address()).await?);
        }
        self.operator().change(vec![Change::Remove(old.node)]).await?;
        self.add_learner().await
    }

    /// Records the addresses of a member that has moved, for clients and for nodes that start later.
    async fn record_address(&self, members: &Membership, contact: Contact) -> Result<()> {
        let node = self.node.id();
        let is_outdated = match members.member(node).and_then(|member| member.contact.as_ref()) {
            Some(old) => {
                old.serves_clients() && old.incarnation == contact.incarnation && *old != contact
            }
            // The list has no address of a founder. The others take it from their files, which may be old.
            None => members.iter().count() > 1 && !contact.incarnation.is_newcomer(),
        };
        if is_outdated {
            self.operator().change(vec![Change::Add { node, contact }]).await?;
        }
        Ok(())
    }

    /// A learner counts in no majority, so a newcomer that fails cannot stop the cluster.
    async fn add_learner(&self) -> Result<()> {
        Ok(self.operator().add(self.address(), Joining::Learner, Visibility::Listed).await?)
    }

    /// Step 6: waits until the node is ready, and the leader has promoted it if that is due. Returns the
    /// number of voters, or `None` if the node stays a learner.
    async fn wait_for_vote(&self) -> Result<Option<usize>> {
        let me = self.node.id();
        let operator = self.operator();
        let deadline = Instant::now() + PROMOTION_TIMEOUT;
        loop {
            let nodes = operator.led().await?;
            let voters = nodes.members.quorum().incoming().len();
            let learners = nodes.members.iter().filter(|member| member.seat == MemberRole::Learner);
            let learners = Vec::from_iter(learners.map(|member| member.node));
            let is_learner = learners.contains(&me);

            // The leader keeps the number of voters odd. It promotes one learner if the number is even,
            // and otherwise two together.
            let has_partner =
                learners.iter().any(|&other| other != me && nodes.report(other).is_some());
            let is_promotion_due = is_learner && (voters % 2 == 0 || has_partner);
            let is_settled = !is_promotion_due && !nodes.members.is_joint();

            // A late promotion is no failure. The node serves as a learner, and the leader keeps trying.
            let is_ready = nodes.report(me).is_some_and(|report| report.is_ready);
            let is_late = Instant::now() > deadline;
            if is_ready && (is_settled || is_late) {
                // Each service has a group of its own, which copies the list of members a moment later.
                self.operator().followed().await?;
                return Ok((!is_learner).then_some(voters));
            }
            if is_late {
                let what = "it is a member, but not ready; `synod status` shows why";
                return Err(Failure::new(Exit::NotDone, what));
            }
            sleep(POLL).await;
        }
    }

    /// Step 7: waits until the node's key is no longer pending. A removal right after this command
    /// would leave a pending key valid for a week.
    async fn wait_for_roster(&self) {
        let deadline = Instant::now() + PROMOTION_TIMEOUT;
        while Instant::now() < deadline && !is_member_in_roster(self.home, self.node) {
            sleep(POLL).await;
        }
    }

    /// Step 8: revokes the key of the replaced member, and records the end of the replacement.
    async fn end_replacement(&self) {
        if let Some(old) = self.args.replace
            && old != self.node.id
        {
            // A failure does no harm, because the leader's loop ends that key some seconds later.
            let members = Nodes::new(vec![self.address().into()], START_TIMEOUT, false);
            members.access::<Vec<String>>(&Access::Revoke(format!("node-{old}"))).await.ok();

            // Without this file, a repetition of the command is refused, which changes nothing.
            self.home.write(REPLACED_FILE, &old.to_string()).ok();
        }
        // Only a replacement has written the file.
        fs::remove_file(self.home.dir.join(REPLACES_FILE)).ok();
    }
}

/// Whether the machine's copy of the roster has the node as a member that is no longer pending.
pub(super) fn is_member_in_roster(home: &Home, node: &Node) -> bool {
    let Ok(Some(roster)) = home.folder.roster() else { return false };
    roster.holders.values().any(|holder| {
        matches!(holder, Holder::Member { node: id, pending_until_s: None, .. } if *id == node.id)
    })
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
