//! `synod gossip`: processes that find each other, notice failures and share small facts.
//!
//! `join` runs a member of a [mesh](synod_gossip_server). The other commands (`client`) talk to such a process on the same machine,
//! through its `control` port. `show` prints members.

mod args;
mod client;
mod control;
mod declaration;
mod join;
mod seeds;
mod show;

use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::{LogFormat, block_on};
use synod_gossip_server::Error;

use args::Command;
pub use args::Gossip;
pub use declaration::COMMANDS;

/// Runs `synod gossip`.
///
/// # Errors
/// A [`Failure`] that describes what happened and whether anything changed.
pub fn run(Gossip { command, json }: Gossip, log_format: LogFormat) -> Result<Exit> {
    let done = match command {
        Command::Join(args) => block_on(join::run(args, json, log_format)),
        Command::Members { at } => client::members(at.port, json),
        Command::Set { key, value, at } => client::publish(at.port, &key, Some(value), false, json),
        Command::Unset { key, absent, at } => {
            client::publish(at.port, &key, None, absent.must_exist, json)
        }
        Command::Get { key, of, at } => client::get(at.port, &key, of.as_deref(), json),
        Command::Watch { at } => client::watch(at.port, json),
    };
    done.map(|()| Exit::Done).map_err(|failure| failure.in_json(json))
}

fn failure(error: Error) -> Failure {
    let exit = match error {
        Error::Invalid(_) | Error::NameTaken(_) => Exit::Usage,
        Error::Listen(..) => Exit::Address,
        _ => Exit::NotDone,
    };
    Failure::new(exit, error)
}
