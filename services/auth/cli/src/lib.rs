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

/// The commands of [`COMMANDS`]. The released [`Command`] can gain no variant.
#[derive(Subcommand, Debug)]
enum AllCommands {
    /// Start a secure cluster on its first machine, and print the command for the others
    Init(setup::init::InitArgs),
    /// Add this machine to a cluster from `synod init`, with a token
    Join(setup::join::JoinArgs),
    /// Let your commands on this machine reach a cluster from `synod init`, with a token
    Connect(setup::connect::ConnectArgs),
    /// Invite machines, make credentials, rotate the authority, and list the callers of a secure cluster
    Access(access::AccessCommand),
    #[command(flatten)]
    Released(Command),
}

impl AllCommands {
    fn run(self) -> Result<Exit> {
        let (json, exit) = match self {
            Self::Init(args) => (args.is_json(), block_on(setup::init::run(args))),
            Self::Join(args) => (args.is_json(), block_on(setup::join::run(args))),
            Self::Connect(args) => (args.json, block_on(setup::connect::run(args))),
            Self::Access(args) => {
                (args.at.cluster.json, block_on(access::run(args)).map(|()| Exit::Done))
            }
            Self::Released(command) => return run(command),
        };
        exit.map_err(|failure| failure.in_json(json))
    }
}
