//! The declaration of `synod gossip`.

use clap::Subcommand;
use synod_cli::LogFormat;
use synod_cli::exit::{Exit, Result};
use synod_service::commands::{Commands, Heading, Run};

pub static COMMANDS: Commands = Commands::of::<Command>(&[Heading::Standalone.at(20, "gossip")]);

#[derive(Subcommand, Debug)]
enum Command {
    /// Discover processes, detect failures and share small values by gossip, without a cluster
    Gossip(crate::cli::Gossip),
}

impl Run for Command {
    fn run(self: Box<Self>, log_format: LogFormat) -> Result<Exit> {
        let Self::Gossip(args) = *self;
        crate::cli::run(args, log_format)
    }
}
