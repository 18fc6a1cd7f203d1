//! `synod users`: users, their credentials and their roles.

use std::time::{Duration, UNIX_EPOCH};

use clap::{Args, Subcommand};
use humantime::{format_rfc3339_seconds, parse_duration};
use serde::Deserialize;
use serde_json::json;
use synod_auth_server::secrets::{digest_of, random, token};
use synod_auth_server::wire::Me;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::{print_json, table};
use synod_cli::{note, outln};
use synod_io::clock;
use synod_net::http::Request;
use synod_rights::{
    AccessKey, Command, Digest, KV, Kind, ListedToken, Listing, NODE, Permission, Token,
};

use crate::nodes::{AccessArgs, Nodes};
use crate::password;

/// A century: every time that is shown has four digits in its year.
const MAX_VALID_S: u64 = 100 * 365 * 86_400;

/// The arguments of `synod users`.
#[derive(Args, Debug)]
pub(crate) struct UsersArgs {
    #[command(flatten)]
    pub(crate) at: AccessArgs,
    #[command(subcommand)]
    action: Action,
}

/// The rights of a new user that need no separate role.
#[derive(Args, Debug)]
struct OwnData {
    /// With a role of the user's name, which may read and write NAME/ in kv and etcd, NAME: in Redis,
    /// and the bucket NAME
    #[arg(long, value_name = "NAME", value_parser = prefix)]
    prefix: Option<String>,
    /// With --prefix: further keys of Redis, such as rq: for RQ, or '' for all; repeatable
    #[arg(long = "redis-prefix", value_name = "PREFIX", requires = "prefix")]
    redis_prefixes: Vec<String>,
}

fn prefix(text: &str) -> std::result::Result<String, &'static str> {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    match (3..=63).contains(&text.len()) && text.bytes().all(is_plain) {
        true => Ok(text.into()),
        false => Err("the name is also a bucket's, so it has 3 to 63 small letters, digits and -"),
    }
}

impl OwnData {
    /// Makes the role for a new `user`, if there is a prefix. Returns the role's name.
    async fn grant(self, nodes: &Nodes, user: &str, roles: &[String]) -> Result<Option<String>> {
        let Some(name) = self.prefix else { return Ok(None) };
        let mut prefixes = vec![(KV, format!("{name}/")), ("fs", format!("/buckets/{name}/"))];
        let of_redis = self.redis_prefixes.into_iter().chain([format!("{name}:")]);
        prefixes.extend(of_redis.map(|prefix| ("redis", prefix)));
        let mut wanted = Vec::new();
        for (service, prefix) in prefixes {
            let kinds = [Kind::Read, Kind::Write].into_iter();
            for kind in kinds.chain((service == KV).then_some(Kind::Watch)) {
                wanted.push(Permission { service: service.into(), prefix: prefix.clone(), kind });
            }
        }
        wanted.sort();
        wanted.dedup();

        // The role comes first, so the reasons for which the user would be refused are checked here.
        // An equal role is that of a removed user, or of an interrupted command.
        let listing: Listing = nodes.ask("list", "").await?;
        let missing = roles.iter().find(|role| !listing.roles.contains_key(*role));
        let why = if listing.users.contains_key(user) || user == NODE {
            format!("there is a user {user:?} already")
        } else if let Some(role) = missing {
            format!("there is no role {role:?}")
        } else if listing.roles.get(user).is_some_and(|granted| *granted != wanted) {
            format!("there is a role {user:?} with other rights; remove it, or use --role")
        } else {
            nodes.change(&Command::Grant(user.into(), wanted)).await?;
            return Ok(Some(user.into()));
        };
        Err(Failure::new(Exit::NotDone, format!("{why}; nothing was changed")))
    }
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Print the users, with their roles and tokens
    List,
    /// Print the current user and their permissions
    Me,
    /// Add a user, who can then log in with a certificate of that name
    Add {
        /// Letters, digits and - _ . @
        user: String,
        /// With this role; repeatable
        #[arg(long = "role", value_name = "ROLE")]
        roles: Vec<String>,
        /// With a password, from the terminal or standard input
        #[arg(long)]
        password: bool,
        #[command(flatten)]
        own: OwnData,
    },
    /// Remove a user, with password and tokens
    ///
    /// The user's jobs and frameworks end. If the user owns running apps, give --keep-apps or --stop-apps.
    Remove {
        user: String,
        /// Become the owner of the user's apps, which keep running
        #[arg(long, conflicts_with = "stop_apps")]
        keep_apps: bool,
        /// Stop the user's apps. They keep their definitions and volumes
        #[arg(long)]
        stop_apps: bool,
    },
    /// Set your own or another user's password, from the terminal or standard input; connections
    /// with the old one are denied
    Password {
        user: String,
        /// Remove the password instead
        #[arg(long)]
        none: bool,
    },
    /// Give a user a role
    Grant { user: String, role: String },
    /// Take a role from a user
    Revoke { user: String, role: String },
    /// Create a token for a user; it is printed only once
    Token {
        user: String,
        /// The token's name, such as its use
        name: String,
        /// The period of validity [default: until revoked]
        #[arg(long, value_parser = parse_duration)]
        valid: Option<Duration>,
    },
    /// Create an access key for S3, with the user's rights on fs; its secret is printed only once
    Key {
        user: String,
        /// The key's name, such as its use. It is listed among the tokens
        name: String,
        /// The period of validity [default: until revoked]
        #[arg(long, value_parser = parse_duration)]
        valid: Option<Duration>,
    },
    /// Revoke a user's token or access key of this name
    RevokeToken { user: String, name: String },
}

pub(crate) async fn run(UsersArgs { at, action }: UsersArgs) -> Result<()> {
    let nodes = at.nodes()?;
    let command = match action {
        Action::List => {
            return nodes.ask("list", "").await.map(|listing| list(&listing, nodes.json));
        }
        Action::Me => return me(&nodes).await,
        Action::Token { user, name, valid } => return add_token(&nodes, user, name, valid).await,
        Action::Key { user, name, valid } => return add_key(&nodes, user, name, valid).await,
        Action::Add { user, mut roles, password, own } => {
            let password = password.then(password::read).transpose()?;
            let own_role = own.grant(&nodes, &user, &roles).await?;
            roles.extend(own_role);
            Command::AddUser { user, roles, password, key: random() }
        }
        Action::Remove { user, keep_apps: true, .. } => {
            return remove_and_adopt(&nodes, user).await;
        }
        Action::Remove { user, stop_apps: true, .. } => {
            let command = Command::RemoveUser(user);
            nodes.change_at("change?stop_apps", &command).await?;
            nodes.print_done(&format!("{command}, whose apps are being stopped"));
            return Ok(());
        }
        Action::Remove { user, .. } => Command::RemoveUser(user),
        Action::Password { user, none } => {
            Command::SetPassword(user, (!none).then(password::read).transpose()?)
        }
        Action::Grant { user, role } => Command::GrantRole(user, role),
        Action::Revoke { user, role } => Command::RevokeRole(user, role),
        Action::RevokeToken { user, name } => Command::RemoveToken(user, name),
    };
    nodes.change_and_print(&command).await
}

async fn remove_and_adopt(nodes: &Nodes, user: String) -> Result<()> {
    #[derive(Deserialize)]
    struct Adopted {
        apps: Vec<String>,
    }
    let request = Request::post_json("/tasks/adopt", json!({ "user": user }).to_string());
    let command = Command::RemoveUser(user);

    // The removal is tried first, because the cluster may have no tasks, or the caller no right to them.
    match nodes.change_and_print(&command).await {
        Err(refused) if refused.exit == Exit::NotDone => {
            let Adopted { apps } = nodes.exchange(&request, true).await?;
            if !apps.is_empty() {
                note!("you are now the owner of {}", apps.join(", "));
            }
            nodes.change_and_print(&command).await
        }
        outcome => outcome,
    }
}

async fn add_token(
    nodes: &Nodes,
    user: String,
    name: String,
    valid: Option<Duration>,
) -> Result<()> {
    let token = token();
    let expires_s = store(nodes, user, name, digest_of(&token), valid).await?;
    if nodes.json {
        print_json(&json!({ "token": token, "expires_s": expires_s }));
    } else {
        outln!("{token}");
        note!("save the token: it cannot be shown again");
    }
    Ok(())
}

async fn add_key(nodes: &Nodes, user: String, name: String, valid: Option<Duration>) -> Result<()> {
    let key = AccessKey::new(random());
    let expires_s = store(nodes, user, name, key.digest(), valid).await?;
    if nodes.json {
        print_json(
            &json!({ "access_key": key.id(), "secret_key": key.secret(), "expires_s": expires_s }),
        );
    } else {
        outln!("AWS_ACCESS_KEY_ID={}\nAWS_SECRET_ACCESS_KEY={}", key.id(), key.secret());
        note!("save the secret: it cannot be shown again");
    }
    Ok(())
}

/// Gives a user a token. Returns the time at which it expires.
async fn store(
    nodes: &Nodes,
    user: String,
    name: String,
    digest: Digest,
    valid: Option<Duration>,
) -> Result<Option<u64>> {
    let expires_s = valid.map(|valid| clock::now_s() + valid.as_secs().min(MAX_VALID_S));
    nodes.change(&Command::AddToken(Token { user, name, digest, expires_s })).await?;
    Ok(expires_s)
}

async fn me(nodes: &Nodes) -> Result<()> {
    let me: Me = nodes.ask("me", "").await?;
    if nodes.json {
        print_json(&json!(me));
    } else {
        outln!("{}", me.user.as_deref().unwrap_or("anybody: this node accepts plain connections"));
        me.permissions.iter().for_each(|permission| outln!("  {permission}"));
    }
    Ok(())
}

fn list(Listing { users, .. }: &Listing, json: bool) {
    let mut table = table(&["user", "roles", "password", "tokens"]);
    let token = |ListedToken { name, expires_s }: &ListedToken| match expires_s {
        Some(end) => {
            let end = UNIX_EPOCH + Duration::from_secs((*end).min(10 * MAX_VALID_S));
            format!("{name} until {}", format_rfc3339_seconds(end))
        }
        None => name.clone(),
    };
    for (name, user) in users {
        if json {
            print_json(
                &json!({ "user": name, "roles": user.roles, "password": user.has_password, "tokens": user.tokens }),
            );
        }
        let tokens: Vec<_> = user.tokens.iter().map(token).collect();
        table.add_row([
            name.as_str(),
            &user.roles.join(", "),
            if user.has_password { "yes" } else { "no" },
            &tokens.join("\n"),
        ]);
    }
    if !json {
        outln!("{table}");
    }
}
