//! The commands for certificates, users and roles, and those that set up a secure cluster.
//!
//! `certs` works on files alone. `users`, `roles` and `access` ask the `nodes`. `local` is `synod up
//! --secure`, and `setup` has `init`, `join` and `connect`, which use a `token`.

mod access;
mod certs;
mod declaration;
mod local;
mod nodes;
mod password;
mod roles;
mod setup;
mod token;
mod users;

use clap::Subcommand;
use synod_cli::exit::{Exit, Result};
use synod_cli::{LogFormat, block_on};
use synod_service::commands::Run;

pub use declaration::COMMANDS;
pub use setup::connect::refresh_members;

#[derive(Subcommand, Debug)]
enum Command {
    /// Start a secure cluster on its first machine, and print the command for the others
    Init(setup::init::InitArgs),
    /// Add this machine to a cluster from `synod init`, with a token
    Join(setup::join::JoinArgs),
    /// Let your commands on this machine reach a cluster from `synod init`, with a token
    Connect(setup::connect::ConnectArgs),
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
            Self::Init(args) => (args.is_json(), block_on(setup::init::run(args))),
            Self::Join(args) => (args.is_json(), block_on(setup::join::run(args))),
            Self::Connect(args) => (args.json, block_on(setup::connect::run(args))),
            Self::Access(args) => (args.at.cluster.json, block_on(access::run(args)).map(done)),
            Self::Certs(args) => (args.json, certs::run(&args).map(done)),
            Self::Users(args) => (args.at.cluster.json, block_on(users::run(args)).map(done)),
            Self::Roles(args) => (args.at.cluster.json, block_on(roles::run(args)).map(done)),
        };
        exit.map_err(|failure| failure.in_json(json))
    }
}
