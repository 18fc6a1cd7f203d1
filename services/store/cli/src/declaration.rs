//! The declaration of `synod store`.

use clap::Subcommand;
use synod_cli::exit::{Exit, Result};
use synod_cli::{LogFormat, block_on};
use synod_service::commands::{Commands, Heading, Run};

pub static COMMANDS: Commands = Commands::of::<Command>(&[Heading::Use.at(20, "store")]);

#[derive(Subcommand, Debug)]
enum Command {
    /// Read and write the tunable store; each request chooses its consistency
    Store(crate::StoreArgs),
}

impl Run for Command {
    fn run(self: Box<Self>, _: LogFormat) -> Result<Exit> {
        let Self::Store(args) = *self;
        block_on(crate::run(args))
    }
}
