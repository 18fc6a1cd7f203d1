//! `synod access`: who and what may reach a secure cluster.

mod callers;
mod credentials;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use humantime::parse_duration;
use serde_json::json;
use synod_auth_server::describe;
use synod_auth_server::secrets::digest_of;
use synod_auth_server::wire::{Access, Directory, Listing, key_id};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::{print_json, table};
use synod_cli::{note, outln};
use synod_cluster::directory::Layout;
use synod_cluster::secured::Mark;
use synod_io::clock;
use synod_rights::trust::{Holder, Role};
use synod_tls::issuing;
use tokio::time::{Instant, sleep};

use crate::nodes::{AccessArgs, Nodes};
use crate::token::{Kind, Token};

/// The default period of validity of a token.
pub const TOKEN_LIFETIME: Duration = Duration::from_secs(86_400);
/// Time that the members have to take a new authority into use.
const ROTATION_TIMEOUT: Duration = Duration::from_secs(20);
/// The settings that `synod access open` allows.
const WITHOUT_TLS: &str = "with accept_plain or without [tls]; beyond loopback, both need insecure";

/// The arguments of `synod access`.
#[derive(Args, Debug)]
pub(crate) struct AccessCommand {
    #[command(flatten)]
    pub(crate) at: AccessArgs,
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Print the command with which a machine joins as a member, or as one of the other kinds
    Invite {
        /// For a storage node, which gets rights to the file system only
        #[arg(long, group = "kind")]
        storage: bool,
        /// For an agent, which may only run the tasks that it is given
        #[arg(long, group = "kind")]
        agent: bool,
        /// For one laptop, whose commands then run as this user
        #[arg(long, group = "kind")]
        user: Option<String>,
        /// The period of validity of the token [default: 24h]
        #[arg(long, value_parser = parse_duration)]
        valid: Option<Duration>,
    },
    /// Make a user's certificate and S3 key, and print the settings for the clients of etcd, ZooKeeper, Redis and S3
    Credentials(credentials::CredentialsArgs),
    /// Print the authorities, the recorded keys and the tokens
    List,
    /// End a token or a key
    Revoke {
        /// An id from `list`, or a holder's name for all its keys
        which: String,
    },
    /// Replace the authority. Clients keep working with the certificates that they have
    Rotate {
        /// Also drop all authorities before the current one, and lock out the clients that depend on them
        #[arg(long)]
        forget_older: bool,
    },
    /// Print the clients that the nodes have served, and which of them need `accept_plain`
    Callers {
        /// Leave out clients whose last connection ended longer ago
        #[arg(long, default_value = "24h", value_parser = parse_duration)]
        within: Duration,
    },
    /// Let the nodes start without TLS again, during the next 24 hours. With `insecure`, anyone can then read and write all data
    Open {
        /// Confirm that the data may lose its protection
        #[arg(long)]
        accept_open_data: bool,
        /// Open only the data directory of this stopped node, for a cluster that cannot be reached
        #[arg(long)]
        dir: Option<PathBuf>,
        /// End an opening before its time
        #[arg(long, conflicts_with_all = ["accept_open_data", "dir"])]
        cancel: bool,
    },
}

pub(crate) async fn run(AccessCommand { at, action }: AccessCommand) -> Result<()> {
    match action {
        Action::Invite { storage, agent, user, valid } => {
            let (kind, role) = match user {
                Some(user) => (Kind::User, Role::User(user)),
                None if storage => (Kind::Storage, Role::Worker("fs".into())),
                None if agent => (Kind::Agent, Role::Worker("tasks".into())),
                None => (Kind::Member, Role::Member),
            };
            let nodes = at.nodes()?;
            invite(&nodes, kind, role, valid.unwrap_or(TOKEN_LIFETIME)).await?.print(nodes.json);
            Ok(())
        }
        Action::Credentials(args) => credentials::run(&at.nodes()?, args).await,
        Action::List => {
            let nodes = at.nodes()?;
            nodes.access(&Access::List).await.map(|listing| list(&listing, nodes.json))
        }
        Action::Revoke { which } => {
            let nodes = at.nodes()?;
            let revoked: Vec<String> = nodes.access(&Access::Revoke(which)).await?;
            nodes.confirm().await;
            nodes.print_done(&format!("revoke {}", revoked.join(", ")));
            Ok(())
        }
        Action::Rotate { forget_older } => rotate(&at.nodes()?, forget_older).await,
        Action::Callers { within } => callers::run(&at.nodes()?, within).await,
        Action::Open { cancel: true, .. } => {
            let nodes = at.nodes()?;
            nodes.access::<()>(&Access::Close).await?;
            nodes.confirm().await;
            nodes.print_done("nodes that require TLS keep requiring it");
            Ok(())
        }
        Action::Open { accept_open_data: false, .. } => Err(Failure::usage(
            "without TLS, users and roles protect nothing, and a node with `insecure` lets anyone \
             read and write all data; to continue, add --accept-open-data; nothing was changed",
        )),
        Action::Open { dir: Some(dir), .. } => open_directory(&dir, at.cluster.json),
        Action::Open { dir: None, .. } => {
            let nodes = at.nodes()?;
            let until = date(nodes.access(&Access::Open).await?);
            nodes.confirm().await;
            nodes.print_done(&format!("until {until}, nodes start {WITHOUT_TLS}"));
            Ok(())
        }
    }
}

/// A new token, and the address to use it at.
pub struct Invited {
    token: Token,
    address: String,
    expires: String,
}

pub async fn invite(nodes: &Nodes, kind: Kind, role: Role, valid: Duration) -> Result<Invited> {
    let secret = Token::new_secret();
    let request = Access::Invite { digest: digest_of(&secret), role, valid_s: valid.as_secs() };
    let (address, authority): (String, String) = nodes.access(&request).await?;
    let token = Token { kind, pin: Token::pin_of(&authority), secret };
    Ok(Invited { token, address, expires: date(clock::now_s().saturating_add(valid.as_secs())) })
}

impl Invited {
    pub fn print(&self, json: bool) {
        let Self { token, address, expires } = self;
        let (place, command) = match token.kind {
            Kind::User => ("the laptop", format!("synod connect {address} {token}")),
            Kind::Storage => {
                ("each new machine", format!("synod join {address} {token} --disk DIR"))
            }
            Kind::Member | Kind::Agent => {
                ("each new machine", format!("synod join {address} {token}"))
            }
        };
        if json {
            let id = synod_auth_server::wire::token_id(&token.digest());
            let token = token.to_string();
            print_json(
                &json!({ "id": id, "address": address, "token": token, "expires": expires }),
            );
        } else {
            note!("Run this on {place}. The token is secret, and is valid until {expires}.");
            outln!("{command}");
        }
    }
}

fn date(time_s: u64) -> String {
    // Later years would not have four digits.
    let time_s = time_s.min(clock::now_s() + 100 * 365 * 86_400);
    humantime::format_rfc3339_seconds(std::time::UNIX_EPOCH + Duration::from_secs(time_s))
        .to_string()
}

fn list(Listing { roster, invitations }: &Listing, json: bool) {
    let mut rows = Vec::new();
    for (place, authority) in roster.authorities.iter().enumerate() {
        let expires = issuing::first_certificate(&authority.certificate);
        let until = expires.map(|own| date(clock::since_epoch(own.expires).as_secs()));
        let name = if place + 1 == roster.authorities.len() { "current" } else { "replaced" };
        rows.push([
            "authority".into(),
            name.into(),
            key_id(&authority.key),
            until.unwrap_or_default(),
        ]);
    }
    let mut keys = Vec::from_iter(roster.holders.iter().map(|(key, holder)| {
        let until = match holder {
            Holder::User { expires_s, .. }
            | Holder::Member { pending_until_s: Some(expires_s), .. } => date(*expires_s),
            Holder::Member { .. } | Holder::Worker { .. } => "renews itself".into(),
        };
        ["key".into(), describe(holder), key_id(key), until]
    }));
    keys.sort();
    rows.extend(keys);
    for (id, invitation) in invitations {
        let name = match &invitation.role {
            Role::Member => "members".into(),
            Role::Worker(service) => format!("workers of {service}"),
            Role::User(user) => user.clone(),
        };
        if !invitation.is_used && invitation.expires_s >= clock::now_s() {
            rows.push(["token".into(), name, id.clone(), date(invitation.expires_s)]);
        }
    }

    let mut table = table(&["kind", "for", "id", "until"]);
    for [kind, name, id, until] in rows {
        if json {
            print_json(&json!({ "kind": kind, "for": name, "id": id, "until": until }));
        }
        table.add_row([kind, name, id, until]);
    }
    if !json {
        outln!("{table}");
    }
}

async fn rotate(nodes: &Nodes, forgets_older: bool) -> Result<()> {
    let authority: String = nodes.access(&Access::Rotate { forgets_older }).await?;

    // A client with only the new authority refuses a member that has not switched yet.
    let deadline = Instant::now() + ROTATION_TIMEOUT;
    let members = nodes.members().await;
    let late = loop {
        members.confirm_quietly().await;
        let answers = members.ask_each::<Directory>("directory", "null").await;
        let is_late = |(_, answer): &(String, Result<Directory>)| {
            answer.as_ref().is_ok_and(|directory| directory.authority != authority)
        };
        if !answers.iter().any(is_late) || Instant::now() > deadline {
            break answers;
        }
        sleep(ROTATION_TIMEOUT / 100).await;
    };
    members.confirm_quietly().await;
    for (address, answer) in late {
        if !answer.is_ok_and(|directory| directory.authority == authority) {
            note!("{address} does not use the new authority yet; it does once it has caught up");
        }
    }
    nodes.print_done("rotate the authority");
    if !nodes.json {
        note!(
            "Clients keep working. They trust the old key until they get the new ca.pem, from `synod \
             connect` or `synod access credentials`."
        );
    }
    Ok(())
}

fn open_directory(dir: &Path, json: bool) -> Result<()> {
    let failed = |why: &dyn std::fmt::Display| {
        Failure::new(Exit::Data, format!("{}: {why}; nothing was changed", dir.display()))
    };
    if Layout::of(dir) != Some(Layout::Node) {
        return Err(failed(&"it is not the data directory of a node"));
    }
    if synod_io::file::is_locked(&dir.join("lock")) {
        return Err(failed(&"the node is running; stop it, or leave out --dir"));
    }
    Mark::Opened.write(dir).map_err(|error| failed(&error))?;
    crate::nodes::print_done(&format!("this node starts {WITHOUT_TLS}"), json);
    Ok(())
}
