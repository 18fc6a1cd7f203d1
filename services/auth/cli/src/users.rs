//! `synod users`: users, their credentials and their roles.

use std::time::{Duration, UNIX_EPOCH};

use clap::{Args, Subcommand};
use humantime::{format_rfc3339_seconds, parse_duration};
use serde::Deserialize;
use serde_json::json;
use synod_auth_server::secrets::{digest_of, random, token};
use synod_cli::exit::Result;
use synod_cli::output::{print_json, table};
use synod_cli::{note, outln};
use synod_io::clock;
use synod_rights::{AccessKey, Command, Digest, ListedToken, Listing, Permission, Token};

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
    },
    /// Remove a user, with password and tokens
    Remove { user: String },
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
        Action::Add { user, roles, password } => Command::AddUser {
            user,
            roles,
            password: password.then(password::read).transpose()?,
            key: random(),
        },
        Action::Remove { user } => Command::RemoveUser(user),
        Action::Password { user, none } => {
            Command::SetPassword(user, (!none).then(password::read).transpose()?)
        }
        Action::Grant { user, role } => Command::GrantRole(user, role),
        Action::Revoke { user, role } => Command::RevokeRole(user, role),
        Action::RevokeToken { user, name } => Command::RemoveToken(user, name),
    };
    nodes.change_and_print(&command).await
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
    #[derive(Deserialize)]
    struct Me {
        user: Option<String>,
        permissions: Vec<Permission>,
    }
    let Me { user, permissions } = nodes.ask("me", "").await?;
    if nodes.json {
        print_json(&json!({ "user": user, "permissions": permissions }));
    } else {
        outln!("{}", user.as_deref().unwrap_or("anybody: this node accepts plain connections"));
        permissions.iter().for_each(|permission| outln!("  {permission}"));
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
