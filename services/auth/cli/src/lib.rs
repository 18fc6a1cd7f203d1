//! The commands for certificates, users and roles.
//!
//! `certs` works on files alone. `users`, `roles` and `access` ask the `nodes`. `local` is `synod up
//! --secure`. The operator's `init`, `join` and `connect` in `synod-ops` use a `token`.

pub mod access;
pub mod address;
mod certs;
mod declaration;
mod local;
pub mod nodes;
mod password;
mod roles;
pub mod token;
mod users;

use clap::Subcommand;
use synod_cli::exit::{Exit, Result};
use synod_cli::{LogFormat, block_on};
use synod_service::commands::Run;

pub use declaration::COMMANDS;

#[derive(Subcommand, Debug)]
enum Command {
    /// Invite machines, make credentials, rotate the authority, and list the callers of a secure cluster
    Access(access::AccessCommand),
    /// Make a certificate authority, and issue and revoke certificates
    Certs(certs::CertsArgs),
    /// Show and change the users of a secure cluster, their passwords, tokens and roles
    Users(users::UsersArgs),
    /// Show and change what the roles of a secure cluster may do
    Roles(roles::RolesArgs),
}

impl Run for Command {
    fn run(self: Box<Self>, _: LogFormat) -> Result<Exit> {
        let done = |()| Exit::Done;
        let (json, exit) = match *self {
            Self::Access(args) => (args.at.cluster.json, block_on(access::run(args)).map(done)),
            Self::Certs(args) => (args.json, certs::run(&args).map(done)),
            Self::Users(args) => (args.at.cluster.json, block_on(users::run(args)).map(done)),
            Self::Roles(args) => (args.at.cluster.json, block_on(roles::run(args)).map(done)),
        };
        exit.map_err(|failure| failure.in_json(json))
    }
}
