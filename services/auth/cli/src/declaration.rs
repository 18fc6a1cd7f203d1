//! The declaration of the commands, and of `synod up --secure`.

use synod_service::commands::{Commands, Effect, Heading, UpFlag};

use crate::Command;

pub static COMMANDS: Commands = Commands {
    up_flags: &[UpFlag {
        name: "secure",
        help: "Require TLS and check permissions; creates certificates in DIR/certs, also for an \
               existing cluster",
        effect: Effect::Prepare(crate::local::secure),
    }],
    ..Commands::of::<Command>(&[
        Heading::Operate.at(61, "access"),
        Heading::Operate.at(62, "certs"),
        Heading::Operate.at(64, "users"),
        Heading::Operate.at(66, "roles"),
    ])
};
