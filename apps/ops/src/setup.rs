//! `synod init`, `synod join` and `synod connect`.
//!
//! Each writes its configuration last, and skips the steps that are done. So each can be repeated, also
//! after a kill halfway.
//!
//! | part | work |
//! |---|---|
//! | `home` | the folders of the configuration and of the data |
//! | `address` | finds the machine's address |
//! | `proof` | answers the call by which the cluster proves that address |
//! | `admission` | verifies the cluster, and uses a token |
//! | `launch`, `systemd` | start the node |
//! | `runners` | installs the units that run apps and jobs |
//! | `enrol`, `membership` | the steps by which `join` makes a machine a member; `join` has the overview |
//! | `task_settings` | passes the cluster's `tasks.toml` on |
//! | `worker` | runs a storage node or an agent, and renews its certificate |

mod address;
mod admission;
mod connect;
mod enrol;
mod home;
mod init;
mod join;
mod launch;
mod membership;
mod proof;
mod runners;
mod systemd;
mod task_settings;
mod worker;

use std::fmt::Display;

use clap::Subcommand;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::{LogFormat, block_on};
use synod_service::commands::{Commands, Heading, Run};

pub use connect::refresh_members;

pub static COMMANDS: Commands = Commands::of::<Command>(&[
    Heading::Run.at(2, "init"),
    Heading::Run.at(4, "join"),
    Heading::Operate.at(6, "connect"),
]);

#[derive(Subcommand, Debug)]
enum Command {
    /// Start a secure cluster on its first machine, and print the command for the others
    Init(init::InitArgs),
    /// Add this machine to a cluster from `synod init`, with a token
    Join(join::JoinArgs),
    /// Let your commands on this machine reach a cluster from `synod init`, with a token
    Connect(connect::ConnectArgs),
}

impl Run for Command {
    fn run(self: Box<Self>, _: LogFormat) -> Result<Exit> {
        let (json, exit) = match *self {
            Self::Init(args) => (args.is_json(), block_on(init::run(args))),
            Self::Join(args) => (args.is_json(), block_on(join::run(args))),
            Self::Connect(args) => (args.json, block_on(connect::run(args))),
        };
        exit.map_err(|failure| failure.in_json(json))
    }
}

/// A refusal before the first change.
fn refused(why: impl Display) -> Failure {
    Failure::usage(format!("{why}; nothing was changed"))
}

/// A failure of the machine's files or programs.
fn failed(why: impl Display) -> Failure {
    Failure::new(Exit::Data, format!("{why}; correct that, and repeat the command"))
}
