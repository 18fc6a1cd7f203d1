//! The declaration of `synod cache` and `synod up --safe`.

use clap::Subcommand;
use synod_cli::exit::{Exit, Result};
use synod_cli::{LogFormat, block_on};
use synod_service::commands::{Commands, Effect, Heading, Run, UpFlag};

/// The service's part of the command line.
pub static COMMANDS: Commands = Commands {
    up_flags: &[UpFlag {
        name: "safe",
        help: "Put the cache into safe mode, for locks: a failover loses no acknowledged write",
        effect: Effect::ModeOf("cache"),
    }],
    ..Commands::of::<Command>(&[Heading::Use.at(30, "cache")])
};

#[derive(Subcommand, Debug)]
enum Command {
    /// Read and write the cache for Redis clients, and show its shards; `synod up cache` starts it
    Cache(crate::CacheArgs),
}

impl Run for Command {
    fn run(self: Box<Self>, _: LogFormat) -> Result<Exit> {
        let Self::Cache(args) = *self;
        block_on(crate::run(args))
    }
}
