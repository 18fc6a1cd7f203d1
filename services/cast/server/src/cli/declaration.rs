//! The declaration of `synod chat` and `synod cast`.

use clap::Subcommand;
use synod_cli::LogFormat;
use synod_cli::exit::{Exit, Result};
use synod_service::commands::{Commands, Heading, Run};

pub static COMMANDS: Commands = Commands {
notes: &[(
"chat",
"JSON events: said, earlier, missed, changed, who, slow, refused, report. Exit code 5: joining
failed; 7: the address or number is in use; 9: the order was broken or lines were missed.",
), (
"cast send",
"Exit code 3: a receiver lacks something; 5: no receiver was found.",
), (
"cast receive",
"Exit code 3: with --once or -, something did not arrive whole.",
)],
..Commands::of::<Command>(&[Heading::Standalone.at(30, "cast"), Heading::Standalone.at(40, "chat")])
};

#[derive(Subcommand, Debug)]
enum Command {
    /// Chat in a terminal over ordered multicast: in causal order, unless --config sets another
    Chat(crate::cli::chat::ChatArgs),
    /// Send files to many receivers at once, or receive them
    Cast {
        #[command(subcommand)]
        what: crate::cli::cast::Cast,
    },
}

impl Run for Command {
    fn run(self: Box<Self>, log_format: LogFormat) -> Result<Exit> {
        match *self {
            Self::Chat(args) => crate::cli::chat::run(&args, log_format),
            Self::Cast { what } => crate::cli::cast::run(what, log_format),
        }
    }
}
