//! The declaration of the commands, and of `synod up --secure`.

use synod_cli::LogFormat;
use synod_cli::exit::{Exit, Result};
use synod_service::commands::{Commands, Effect, Heading, Run, UpFlag};

use crate::{AllCommands, Command};

/// The service's part of the command line.
pub static COMMANDS: Commands = Commands {
    up_flags: &[UpFlag {
        name: "secure",
        help: "Require TLS and check permissions; creates certificates in DIR/certs, also for an \
               existing cluster",
        effect: Effect::Prepare(crate::secure),
    }],
    ..Commands::of::<AllCommands>(&[
        Heading::Operate.at(2, "init"),
        Heading::Operate.at(4, "join"),
        Heading::Operate.at(6, "connect"),
        Heading::Operate.at(61, "access"),
        Heading::Operate.at(62, "certs"),
        Heading::Operate.at(64, "users"),
        Heading::Operate.at(66, "roles"),
    ])
};

impl Run for Command {
    fn run(self: Box<Self>, _: LogFormat) -> Result<Exit> {
        crate::run(*self)
    }
}

impl Run for AllCommands {
    fn run(self: Box<Self>, _: LogFormat) -> Result<Exit> {
        Self::run(*self)
    }
}
