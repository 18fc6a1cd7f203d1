//! `synod certs`, `synod users` and `synod roles`, and what `synod up --secure` does.
//!
//! `certs` works on files alone. `users` and `roles` ask the `nodes`. `local` makes a cluster of this machine secure.

mod certs;
mod declaration;
mod local;
mod nodes;
mod password;
mod roles;
mod users;

use clap::Subcommand;
use synod_cli::block_on;
use synod_cli::exit::{Exit, Result};

pub use declaration::COMMANDS;
pub use local::secure;

/// The commands for certificates, users and roles.
#[derive(Subcommand, Debug)]
pub enum Command {
    /// Make a certificate authority, and issue and revoke certificates
    Certs(certs::CertsArgs),
    /// Show and change the users of a secure cluster, their passwords, tokens and roles
    Users(users::UsersArgs),
    /// Show and change what the roles of a secure cluster may do
    Roles(roles::RolesArgs),
}

/// Runs the command.
pub fn run(command: Command) -> Result<Exit> {
    let (json, done) = match command {
        Command::Certs(args) => (args.json, certs::run(&args)),
        Command::Users(args) => (args.at.cluster.json, block_on(users::run(args))),
        Command::Roles(args) => (args.at.cluster.json, block_on(roles::run(args))),
    };
    done.map(|()| Exit::Done).map_err(|failure| failure.in_json(json))
}
