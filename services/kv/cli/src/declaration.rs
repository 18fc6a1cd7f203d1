//! The declaration of `synod kv`.

use clap::Subcommand;
use synod_cli::exit::{Exit, Result};
use synod_cli::{LogFormat, block_on};
use synod_service::commands::{Commands, Heading, Run};

pub static COMMANDS: Commands = Commands {
notes: &[(
"kv txn",
"--prev returns the previous value. Quote a word that has blanks or begins with --; quotes
may contain \\n, \\t, \\\", \\\\ and \\x41.",
), (
"kv watch",
"Prints the revision, put or delete, the key and the value, separated by tabs. In JSON, `event`
is create, change or delete. The loss of a node causes no gap and no repeat.",
)],
intercept: synod_cli::guarded::run_as_gate,
..Commands::of::<Command>(&[Heading::Try.at(15, "kv")])
};

#[derive(Subcommand, Debug)]
enum Command {
    /// Read and write keys in the key-value store
    Kv(super::KvArgs),
}

impl Run for Command {
    fn run(self: Box<Self>, _: LogFormat) -> Result<Exit> {
        let Self::Kv(args) = *self;
        block_on(super::run(args))
    }
}
