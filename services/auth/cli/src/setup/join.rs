//! `synod join`: makes this machine a member, a storage node or an agent.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};

use clap::Args;
use synod_auth_server::folder::Folder;
use synod_auth_server::wire::Welcome;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::note;
use synod_cluster::config::Node;
use synod_rights::trust::Holder;

use super::admission::{Verified, rejected};
use super::home::{Home, MachineArgs, REPLACES_FILE, check_data};
use super::init::{member_process, new_table, node_of, set_names};
use super::launch::{Way, own_command};
use super::{address, failed, refused, seat, worker};
use crate::token::{Kind, Token, TokenArgs};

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
    /// Take the place of this dead member, and end its access. A member that has lost its data names itself
    #[arg(long, value_name = "NODE")]
    pub(super) replace: Option<u64>,
    /// With --replace: continue even if that member holds the last copies of data
    #[arg(long, requires = "replace")]
    pub(super) accept_data_loss: bool,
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

pub(crate) async fn run(mut args: JoinArgs) -> Result<Exit> {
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

    // An interrupted replacement goes on, or the newcomer would stay a learner beside the dead member.
    let unfinished = || std::fs::read_to_string(home.dir.join(REPLACES_FILE)).ok()?.parse().ok();
    args.replace = args.replace.or_else(unfinished);
    let earlier = home.node()?;
    earlier.iter().try_for_each(|node| args.machine.check_same(&home, node))?;
    let mut former = earlier.iter().filter(|node| seat::is_seated(&home, node));
    former.try_for_each(
        |node| if args.replace == Some(node.id) { Ok(()) } else { check_data(node) },
    )?;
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

    let has_joined = args.replace.is_none() && seat::is_seated(&home, &node);
    let started = member_process(&home, &node).start(way, &home)?;
    let work = async {
        seat::become_member(&args, &home, &node).await.map_err(|Failure { exit, what, .. }| {
            let advice = "repeat this command to go on; if the machines cannot reach each other, check their firewalls";
            let id = node.id;
            if has_joined {
                Failure::new(exit, format!("node {id} was started, but does not serve: {what}"))
            } else {
                Failure::new(exit, format!("node {id} has not finished joining: {what}; {advice}"))
            }
        })
    };
    started.accompany(work, has_joined).await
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

/// Verifies the cluster, and refuses one that is not the cluster of the machine's keys. Returns `None`
/// if the token has ended and the machine has a key from an earlier run, so that the command can be repeated.
pub(super) async fn verify(
    home: &Home,
    members: &[String],
    token: &Token,
) -> Result<Option<Verified>> {
    let cluster = match Verified::unless_ended(members, token).await? {
        Ok(cluster) => cluster,
        Err(why) if home.node_file().exists() || home.is_worker() => {
            note!("This machine goes on with its own key: {why}.");
            return Ok(None);
        }
        Err(why) => return Err(rejected(why)),
    };
    let own = home.folder.roster().ok().flatten().filter(|roster| roster.version > 0);
    if own.is_some_and(|roster| roster.lineage != cluster.lineage) {
        let dir = home.dir.display();
        return Err(refused(format!(
            "this machine belongs to another cluster; stop it, and move {dir} and its data away"
        )));
    }
    Ok(Some(cluster))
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
    let Some(cluster) = verify(home, members, token).await? else {
        return earlier.ok_or_else(|| failed("another command is setting up this machine"));
    };
    if earlier.is_none() {
        let table = new_table(1, cluster.services.clone())?;
        address::check_ports(&node_of(table, home, 1, &[address::member(1, &client)?])?)?;
    }

    let _lock = home.create()?;
    let key = home.folder.make_key().map_err(failed)?.public();
    let welcome = cluster
        .admit(key, Some(client.clone()), earlier.as_ref().map(|node| node.id), args.replace)
        .await?;
    store(home, &welcome)?;
    args.replace.iter().try_for_each(|old| home.write(REPLACES_FILE, &old.to_string()))?;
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
