//! The declaration of `synod certs`, `synod users`, `synod roles` and `synod up --secure`.

use synod_cli::LogFormat;
use synod_cli::exit::{Exit, Result};
use synod_service::commands::{Commands, Effect, Heading, Run, UpFlag};

use crate::Command;

/// The service's part of the command line.
pub static COMMANDS: Commands = Commands {
    up_flags: &[UpFlag {
        name: "secure",
        help: "Require TLS and check permissions; creates certificates in DIR/certs, also for an \
               existing cluster",
        effect: Effect::Prepare(crate::secure),
    }],
    ..Commands::of::<Command>(&[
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
