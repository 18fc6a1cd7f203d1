//! The declaration of `synod fs`.

use clap::Subcommand;
use synod_cli::LogFormat;
use synod_cli::exit::{Exit, Result};
use synod_service::commands::{Commands, Heading, Run};

pub static COMMANDS: Commands = Commands {
notes: &[(
"fs",
"Paths are absolute. Exit code 1: the path does not exist, or `health` finds a chunk that lacks
copies; 4: `write` or `append` failed after a part was written.",
)],
up_args: crate::s3::up_args,
up_settings: crate::s3::up_settings,
#[cfg(target_os = "linux")]
intercept: crate::fstab::intercept,
..Commands::of::<Command>(&[Heading::Use.at(40, "fs")])
};

#[derive(Subcommand, Debug)]
enum Command {
    /// Store files of any size on the disks of all nodes; `synod up fs` starts it
    Fs(crate::FsArgs),
}

impl Run for Command {
    fn run(self: Box<Self>, log_format: LogFormat) -> Result<Exit> {
        let Self::Fs(args) = *self;
        crate::run(args, log_format)
    }
}
