//! The declaration of `synod vm`.

use clap::Subcommand;
use synod_cli::LogFormat;
use synod_cli::exit::{Exit, Result};
use synod_service::commands::{Commands, Heading, Run};

/// The service's part of the command line.
pub static COMMANDS: Commands = Commands {
notes: &[(
"vm",
"Needs a build with --features vm. `run` exits with 8 if the guest is lost, and `replay` with 15
if it diverges.",
)],
..Commands::of::<Command>(&[Heading::Standalone.at(50, "vm")])
};

#[derive(Subcommand, Debug)]
enum Command {
    /// Run a WASI program with a backup replica that takes over if its machine fails
    Vm {
        #[command(subcommand)]
        what: crate::Vm,
    },
}

impl Run for Command {
    fn run(self: Box<Self>, _: LogFormat) -> Result<Exit> {
        let Self::Vm { what } = *self;
        crate::run(what, &["vm"])
    }
}
