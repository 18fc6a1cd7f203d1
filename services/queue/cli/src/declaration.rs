//! The declaration of `synod queue`.

use clap::Subcommand;
use synod_cli::exit::{Exit, Result};
use synod_cli::{LogFormat, block_on};
use synod_service::commands::{Commands, Heading, Run};

pub static COMMANDS: Commands = Commands::of::<Command>(&[Heading::Use.at(50, "queue")]);

#[derive(Subcommand, Debug)]
enum Command {
    /// Push tasks into work queues, and work on them; `synod up queue` starts it
    Queue(super::QueueArgs),
}

impl Run for Command {
    fn run(self: Box<Self>, _: LogFormat) -> Result<Exit> {
        let Self::Queue(args) = *self;
        block_on(super::run(args))
    }
}
