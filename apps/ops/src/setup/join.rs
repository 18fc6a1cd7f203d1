//! `synod join`: makes this machine a member, a storage node or an agent.
//!
//! The token decides which. Storage nodes and agents only enrol and start, in `worker`. A member
//! passes through these states, and three parts share the work:
//!
//! ```text
//!  state       this command              any member                the leader's loop
//!
//!  new         1. check_earlier_run
//!   │          2. enrol ── hello ──────▶ proves that it knows
//!   │                                    the token
//!   │                   ── join ───────▶ calls the address back,
//!   │                                    and records the key in
//!   ▼                                    the roster, as pending
//!  admitted    3. start the node
//!   ▼          4. wait_for_start
//!  running     5. add_node ────────────▶ the log's leader adds
//!   ▼                                    a learner
//!  learner     6. wait_for_vote                                    ends "pending" in the roster
//!   │          7. wait_for_roster                                  promotes learners, if that makes
//!   ▼                                                              the number of voters odd
//!  voter       8. end_replacement
//! ```
//!
//! | part | code |
//! |---|---|
//! | steps 1 to 3 | `join_as_member` here, with `enrol.rs`, `admission.rs` and `launch.rs` |
//! | steps 4 to 8 | `membership.rs` |
//! | `hello` and `join` | `services/auth/server/src/joining.rs` |
//! | the leader's loop | `services/auth/server/src/keeper/members.rs` |
//!
//! The *roster* is the replicated list of the keys that the cluster trusts, and each machine has a
//! copy on disk. The leader's loop also ends the key of a node that was removed, or stays pending for
//! a week.
//!
//! With `--replace`, step 5 gives the node the place and the vote of a dead member.
//!
//! # Interruptions
//!
//! No variable holds the state. A repeated command runs every step again, and each step finds out
//! whether its work is done:
//!
//! | state | evidence |
//! |---|---|
//! | admitted | `node.toml` exists |
//! | running | the node's directory is locked |
//! | learner, voter | the cluster's list of members |
//! | has joined before | the roster on disk has the node, and not as pending |
//! | replaces a member | the file `replaces` exists |

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;

use clap::Args;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cluster::config::Node;

use super::enrol::enrol;
use super::home::{Home, MachineArgs, REPLACED_FILE, REPLACES_FILE, check_data};
use super::init::member_process;
use super::launch::{Way, own_command};
use super::membership::{become_member, is_member_in_roster};
use super::proof::Proof;
use super::{address, failed, refused, task_settings, worker};
use synod_auth_cli::token::{Kind, Token, TokenArgs};

/// The arguments of `synod join`.
#[derive(Args, Debug)]
#[command(
    after_help = "Without a member and a token, the command starts a machine that has joined before. To change its address, stop it, and give a token and the new --address."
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

pub(crate) async fn run(args: JoinArgs) -> Result<Exit> {
    let home = Home::of_machine(&args.machine)?;
    if let Some(parent) = args.renew_for {
        return worker::renew_for(parent, &home).await;
    }

    let ticket = args.token.read()?;
    let is_worker = match ticket.as_ref().map(|(_, token)| token.kind) {
        Some(Kind::User) => {
            return Err(refused("this token is for a laptop: use it with `synod connect`"));
        }
        Some(kind) => kind != Kind::Member,
        // Without a token, the machine starts as what it was before.
        None => home.is_worker(),
    };
    if is_worker && args.replace.is_some() {
        return Err(refused("--replace needs the token of a member"));
    }

    let way = Way::of(&args.machine, &home)?;
    if is_worker {
        worker::join(&args, &home, way, ticket).await
    } else {
        join_as_member(args, &home, way, ticket).await
    }
}

/// Takes the steps of a member. `ticket` has the addresses of members, and the token.
async fn join_as_member(
    mut args: JoinArgs,
    home: &Home,
    way: Way,
    ticket: Option<(Vec<String>, Token)>,
) -> Result<Exit> {
    if !args.disks.is_empty() {
        return Err(refused(
            "--disk needs the token of a storage node, from `synod access invite --storage`",
        ));
    }

    // 1. An interrupted replacement goes on, or the newcomer would stay a learner beside the dead member.
    args.replace = args.replace.or_else(|| node_in(home, REPLACES_FILE));
    let earlier = home.node()?;
    if let Some(node) = &earlier {
        check_earlier_run(&args, home, node)?;
    }

    // 2. Only a machine that was admitted before can do without a token.
    let node = match &ticket {
        Some((members, token)) => enrol(&args, home, members, token, earlier).await?,
        None => without_token(&args, home, earlier).await?,
    };
    if ticket.is_some() && way == Way::Foreground {
        return Err(continue_without_token(&args, home));
    }

    // 3. The roster is read first, because the running node updates it.
    let has_joined = args.replace.is_none() && is_member_in_roster(home, &node);
    let started = member_process(home, &node).start(way, home)?;

    // 4 to 8. These steps end early if the node's process does.
    let steps = async {
        let joined = become_member(&args, home, &node).await;
        joined.map_err(|failure| explain(&failure, &node, has_joined))
    };
    started.accompany(steps, has_joined).await
}

/// The node of a machine that has joined before.
async fn without_token(args: &JoinArgs, home: &Home, earlier: Option<Node>) -> Result<Node> {
    let node = earlier.ok_or_else(|| {
        refused("give a member's address and a token; `synod access invite` prints both")
    })?;
    if args.replace.is_some() {
        task_settings::recover(home, &node).await?;
    }
    let Some(moved) = address::moved(&args.machine, &node)? else { return Ok(node) };

    // The only member has no other member to call it back. As after `init`, the next `join` proves its address.
    if listed_members(home) != [node.id] {
        return Err(address::needs_token());
    }
    address::check_not_loopback(&moved.me().client, args.machine.listen)?;
    Proof::of_node(&moved).await?;
    home.write_node(&moved)?;
    Ok(moved)
}

/// The members, as this machine has last seen them.
fn listed_members(home: &Home) -> Vec<u64> {
    let listed = home.folder.cluster().map(|cluster| cluster.nodes).unwrap_or_default();
    listed.iter().map(|member| member.id).collect()
}

/// The id in one of the files that record a replacement.
fn node_in(home: &Home, file: &str) -> Option<u64> {
    fs::read_to_string(home.dir.join(file)).ok()?.parse().ok()
}

/// Checks that the command fits the node that an earlier run has set up.
fn check_earlier_run(args: &JoinArgs, home: &Home, node: &Node) -> Result<()> {
    args.machine.check_same(home, node)?;

    // A member without its data has forgotten its votes and entries, and a volume that is not mounted
    // looks the same. The user must confirm the loss, by naming the node in --replace.
    let replaces_itself = args.replace == Some(node.id);
    if is_member_in_roster(home, node) && !replaces_itself {
        check_data(node)?;
    }

    // The later steps take a missing member for one that an earlier run has removed.
    if let Some(old) = args.replace.filter(|_| !replaces_itself) {
        let recorded = [REPLACES_FILE, REPLACED_FILE].map(|file| node_in(home, file));
        if !recorded.contains(&Some(old)) && !listed_members(home).contains(&old) {
            return Err(refused(format!("node {old} is no member")));
        }
    }
    Ok(())
}

/// Adds to the failure of a step whether the node has joined, and what to do next.
fn explain(failure: &Failure, node: &Node, has_joined: bool) -> Failure {
    let (id, what) = (node.id, &failure.what);
    let what = if has_joined {
        format!("node {id} was started, but does not serve: {what}")
    } else {
        format!(
            "node {id} has not finished joining: {what}; repeat this command to go on; if the machines \
             cannot reach each other, check their firewalls"
        )
    };
    Failure::new(failure.exit, what)
}

/// Replaces this process, whose arguments would show the token to all users for as long as the node runs.
fn continue_without_token(args: &JoinArgs, home: &Home) -> Failure {
    let mut arguments = ["join", "--foreground", "--config-dir"].map(str::to_owned).to_vec();
    arguments.push(home.dir.display().to_string());
    arguments.extend(args.replace.map(|node| format!("--replace={node}")));
    arguments.extend(args.accept_data_loss.then(|| "--accept-data-loss".into()));
    arguments.extend(args.machine.json.then(|| "--json".into()));

    match own_command(&arguments) {
        // `exec` returns only if it has failed.
        Ok(mut command) => failed(command.exec()),
        Err(failure) => failure,
    }
}
