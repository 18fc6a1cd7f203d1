//! `synod roles`: what each role may do.

use clap::{Args, Subcommand};
use serde_json::json;
use synod_cli::exit::Result;
use synod_cli::outln;
use synod_cli::output::{print_json, table};
use synod_rights::{Command, Kind, Listing, Permission};

use crate::nodes::AccessArgs;

/// The arguments of `synod roles`.
#[derive(Args, Debug)]
pub(crate) struct RolesArgs {
    #[command(flatten)]
    pub(crate) at: AccessArgs,
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Print the roles, and what each may do
    List,
    /// Grant a permission to a role; creates the role if necessary
    Grant(Right),
    /// Revoke a permission, given exactly as it was granted
    Revoke(Right),
    /// Remove a role, also from its users
    Remove {
        /// The role's name
        role: String,
    },
}

#[derive(Args, Debug)]
struct Right {
    /// The role's name
    role: String,
    /// read, write, watch or admin; several with commas
    #[arg(value_parser = kinds)]
    kinds: Kinds,
    /// kv, queue, store, fs, cache, redis, zookeeper, tasks, jobs, cluster (members, metrics, doctor), auth (users and roles), backup, or '*' for all
    service: String,
    /// Limit the permission to names with this prefix: keys of kv or redis, KEYSPACE/KEY of the store, a path of fs or
    /// zookeeper with all below it (/buckets/NAME/ for S3), apps of tasks, and `builtin`, `programs` or `users/NAME/` of jobs
    prefix: Option<String>,
}

#[derive(Clone, Debug)]
struct Kinds(Vec<Kind>);

fn kinds(text: &str) -> std::result::Result<Kinds, &'static str> {
    text.split(',').map(str::parse).collect::<std::result::Result<_, _>>().map(Kinds)
}

impl Right {
    fn permissions(&self) -> Vec<Permission> {
        let prefix = self.prefix.clone().unwrap_or_default();
        let permission =
            |&kind| Permission { service: self.service.clone(), prefix: prefix.clone(), kind };
        self.kinds.0.iter().map(permission).collect()
    }
}

pub(crate) async fn run(RolesArgs { at, action }: RolesArgs) -> Result<()> {
    let nodes = at.nodes()?;
    // Nodes of 0.1.6 store a path as they get it, so the command makes it whole too.
    let command = match action {
        Action::List => {
            return nodes.ask("list", "").await.map(|listing| list(&listing, nodes.json));
        }
        Action::Grant(right) => {
            Command::Grant(right.role.clone(), right.permissions()).with_whole_paths(|_, _| false)
        }
        Action::Revoke(right) => {
            let Listing { roles, .. } = nodes.ask("list", "").await?;
            Command::Revoke(right.role.clone(), right.permissions())
                .with_whole_paths(|role, one| roles.get(role).is_some_and(|all| all.contains(one)))
        }
        Action::Remove { role } => Command::RemoveRole(role),
    };
    nodes.change_and_print(&command).await
}

fn list(Listing { roles, key_grants, .. }: &Listing, json: bool) {
    let grants = |role| key_grants.get(role).into_iter().flatten().map(ToString::to_string);
    if json {
        for (role, all) in roles {
            let mut line = json!({ "role": role, "permissions": all });
            if key_grants.contains_key(role) {
                line["key_ranges"] = grants(role).collect();
            }
            print_json(&line);
        }
        return;
    }
    let mut table = table(&["role", "may"]);
    for (role, permissions) in roles {
        let lines: Vec<_> =
            permissions.iter().map(Permission::to_string).chain(grants(role)).collect();
        table.add_row([role, &lines.join("\n")]);
    }
    outln!("{table}");
}
