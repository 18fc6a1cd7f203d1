//! `synod join`: makes this machine a member, a storage node or an agent.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use serde_json::json;
use synod_auth_core::trust::Holder;
use synod_auth_server::folder::Folder;
use synod_auth_server::wire::{Access, Welcome};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::outln;
use synod_cli::output::{counted, print_json};
use synod_client::{Joining, Operator, Options};
use synod_cluster::config::Node;
use synod_consensus::{Change, MemberRole};
use synod_engine::NodeId;
use tokio::time::{Instant, sleep};

use super::admission::Verified;
use super::home::{Home, MachineArgs};
use super::init::{START_TIMEOUT, member_process, new_table, node_of, set_names};
use super::launch::{POLL, Way, own_command};
use super::{address, failed, refused, worker};
use crate::nodes::Nodes;
use crate::token::{Kind, Token, TokenArgs};

/// Time for one change of the members. It is extended while the node catches up.
const STEP_TIMEOUT_MS: u64 = 60_000;
/// Time that the leader has to promote the node, before the command reports it as a learner.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(30);

/// The arguments of `synod join`.
#[derive(Args, Debug)]
#[command(
    after_help = "Without a member and a token, the command starts a machine that has joined before."
)]
pub(crate) struct JoinArgs {
    #[command(flatten)]
    token: TokenArgs,
    #[command(flatten)]
    pub(super) machine: MachineArgs,
    /// Take the place of this dead member, and end its access
    #[arg(long, value_name = "NODE")]
    replace: Option<u64>,
    /// With --replace: continue even if that member holds the last copies of data
    #[arg(long, requires = "replace")]
    accept_data_loss: bool,
    /// For a storage node: an existing directory on each disk
    #[arg(long = "disk", value_name = "DIR", num_args = 1..)]
    pub(super) disks: Vec<PathBuf>,
    /// Renew the certificate of the worker with this process id, and die with it
    #[arg(long, hide = true)]
    renew_for: Option<u32>,
}

impl JoinArgs {
    pub(crate) fn is_json(&self) -> bool {
        self.machine.json
    }
}

pub(crate) async fn run(args: JoinArgs) -> Result<Exit> {
    let home = Home::of_machine(&args.machine)?;
    if let Some(parent) = args.renew_for {
        return worker::renew_for(parent, &home).await;
    }
    let ticket = args.token.read()?;
    let kind = ticket.as_ref().map(|(_, token)| token.kind);
    if kind == Some(Kind::User) {
        return Err(refused("this token is for a laptop: use it with `synod connect`"));
    }
    let is_worker = kind.map_or(home.is_worker(), |kind| kind != Kind::Member);
    if is_worker && args.replace.is_some() {
        return Err(refused("--replace needs the token of a member"));
    }
    let way = Way::of(&args.machine, &home)?;
    if is_worker {
        return worker::join(&args, &home, way, ticket).await;
    }
    if !args.disks.is_empty() {
        return Err(refused(
            "--disk needs the token of a storage node, from `synod access invite --storage`",
        ));
    }

    let earlier = home.node()?;
    earlier.iter().try_for_each(|node| args.machine.check_same(&home, node))?;
    let node = match (&ticket, earlier) {
        (Some((members, token)), earlier) => enrol(&args, &home, members, token, earlier).await?,
        (None, Some(node)) => node,
        (None, None) => {
            return Err(refused(
                "give a member's address and a token; `synod access invite` prints both",
            ));
        }
    };
    if ticket.is_some() && way == Way::Foreground {
        return Err(continue_without_token(&args, &home));
    }

    let started = member_process(&home, &node).start(way, &home)?;
    let work = async {
        become_member(&args, &home, &node).await.map_err(|failure| {
            let advice = "repeat this command to go on; if the machines cannot reach each other, check their firewalls";
            Failure::new(failure.exit, format!("node {} has not finished joining: {}; {advice}", node.id, failure.what))
        })
    };
    started.accompany(work).await
}

/// Replaces this process, whose arguments would show the token to all users for as long as the node runs.
fn continue_without_token(args: &JoinArgs, home: &Home) -> Failure {
    let mut arguments = ["join", "--foreground", "--config-dir"].map(str::to_owned).to_vec();
    arguments.push(home.dir.display().to_string());
    arguments.extend(args.replace.map(|node| format!("--replace={node}")));
    arguments.extend(args.accept_data_loss.then(|| "--accept-data-loss".into()));
    arguments.extend(args.machine.json.then(|| "--json".into()));
    own_command(&arguments).map_or_else(|failure| failure, |mut command| failed(command.exec()))
}

/// Verifies the cluster, and refuses one that is not the cluster of the machine's keys.
pub(super) async fn verify(home: &Home, members: &[String], token: &Token) -> Result<Verified> {
    let cluster = Verified::of(members, token).await?;
    let own = home.folder.roster().ok().flatten().filter(|roster| roster.version > 0);
    if own.is_some_and(|roster| roster.lineage != cluster.lineage) {
        let dir = home.dir.display();
        return Err(refused(format!(
            "this machine belongs to another cluster; stop it, and move {dir} and its data away"
        )));
    }
    Ok(cluster)
}

/// Stores the keys and the addresses that a machine has got.
pub(super) fn store(home: &Home, welcome: &Welcome) -> Result<()> {
    let Welcome { directory, certificate, authority_key, .. } = welcome;
    let roster =
        directory.roster.as_ref().ok_or_else(|| failed("the cluster has sent no roster"))?;
    let store = || {
        authority_key.iter().try_for_each(|key| home.folder.store_authority_key(key))?;
        home.folder.store_certificate(certificate)?;
        home.folder.store_cluster(directory, Folder::settings(Path::new("")))?;
        home.folder.store_roster(roster)
    };
    store().map_err(failed)
}

/// Has the cluster record this machine's key, and writes the node's file.
async fn enrol(
    args: &JoinArgs,
    home: &Home,
    members: &[String],
    token: &Token,
    earlier: Option<Node>,
) -> Result<Node> {
    let client = if let Some(node) = &earlier {
        node.me().client.clone()
    } else {
        home.check_unused()?;
        let typed = args.machine.address.clone().map_or_else(|| address::towards(members), Ok)?;
        let me = address::member(0, &address::with_port(&typed)?)?;
        address::check_free([&me.client, &me.peer].into_iter().chain(&me.http))?;
        me.client
    };
    let cluster = verify(home, members, token).await?;

    let _lock = home.create()?;
    let key = home.folder.make_key().map_err(failed)?.public();
    let welcome = cluster
        .admit(key, Some(client.clone()), earlier.as_ref().map(|node| node.id), args.replace)
        .await?;
    store(home, &welcome)?;
    if let Some(node) = earlier {
        return Ok(node);
    }

    let Welcome { directory, holder: Holder::Member { node: id, .. }, .. } = welcome else {
        return Err(failed("the cluster has not recorded a member"));
    };
    let mut nodes = directory.nodes;
    nodes
        .retain(|other| other.id != id && other.client != client && Some(other.id) != args.replace);
    nodes.push(address::member(id, &client)?);
    let mut table = new_table(directory.cluster, directory.services)?;
    table.insert("join".into(), true.into());
    table.insert("engine".into(), directory.engine.name().into());
    set_names(&mut table, &directory.names);
    let node = node_of(table, home, id, &nodes)?;
    home.write_node(&node).map(|()| node)
}

/// Adds the running node as a learner, or in the place of a dead member. The leader promotes learners.
async fn become_member(args: &JoinArgs, home: &Home, node: &Node) -> Result<()> {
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
    if let Some(NodeId(old)) = old.map(|old| old.node).filter(|old| nodes.report(*old).is_some()) {
        return Err(Failure::new(
            Exit::NotDone,
            format!("node {old} is running, so it is not replaced"),
        ));
    }
    let has_own_address =
        |old| nodes.iter().any(|other| other.id == Some(old) && other.address != *me);
    match old {
        // The newcomer proves that it works before the dead member goes, and the voters stay as many.
        Some(old) if old.seat == MemberRole::Voter && has_own_address(old.node) => {
            operator().replace(old.node, me).await?;
        }
        Some(old) => {
            operator().change(vec![Change::Remove(old.node)]).await?;
            operator().add(me, Joining::Learner, false).await?;
        }
        None if nodes.members.contains(node.id()) => {}
        None => operator().add(me, Joining::Learner, false).await?,
    }

    let voters = wait_for_vote(&operator(), node.id()).await?;
    operator().followed().await?;
    wait_until_seated(home, node).await;
    if let Some(old) = args.replace {
        // The leader ends that key too, some seconds later.
        let members = Nodes::new(vec![me.clone()], START_TIMEOUT, false);
        members.access::<Vec<String>>(&Access::Revoke(format!("node-{old}"))).await.ok();
    }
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

/// Waits until the roster has the node as a member, so that a removal right after this command ends its key.
async fn wait_until_seated(home: &Home, node: &Node) {
    let is_seated = |holder: &Holder| matches!(holder, Holder::Member { node: id, pending_until_s: None, .. } if *id == node.id);
    let deadline = Instant::now() + PROMOTION_TIMEOUT;
    while Instant::now() < deadline
        && !home
            .folder
            .roster()
            .ok()
            .flatten()
            .is_some_and(|roster| roster.holders.values().any(is_seated))
    {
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
