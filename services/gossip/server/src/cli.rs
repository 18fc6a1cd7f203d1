//! `synod gossip`: processes that find each other, notice failures and share small facts.
//!
//! `join` runs a member of a [mesh](crate). The other commands (`client`) talk to such a process on the same machine,
//! through its `control` port. `show` prints members. A running member follows its `seeds`, remembers its `peers`, and
//! passes `events` to a `handler`.

mod args;
mod client;
mod control;
mod declaration;
mod events;
mod handler;
mod join;
mod peers;
mod seeds;
mod show;

use crate::{Error, KeyFile};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::{LogFormat, block_on};

pub use args::Gossip;
use args::{Command, Local};
use client::Client;
pub use declaration::COMMANDS;

/// Runs `synod gossip`.
///
/// # Errors
/// A [`Failure`] that describes what happened and whether anything changed.
pub fn run(Gossip { command, json, key_file }: Gossip, log_format: LogFormat) -> Result<Exit> {
    let key = key_file.as_ref().map(KeyFile::open).transpose();
    let key = key.map_err(|error| Failure::usage(error).in_json(json))?;
    let client = |at: Local| Client { port: at.port, key: key.clone(), json };
    let done = match command {
        Command::Join(args) => block_on(join::run(*args, key_file.zip(key), json, log_format)),
        Command::Members { at } => client(at).members(),
        Command::Set { key, value: Some(value), at } => {
            client(at).publish(&key, Some(value), false)
        }
        Command::Set { key, value: None, at } => match key.split_once('=') {
            Some((key, value)) => client(at).publish(key, Some(value.into()), false),
            None => Err(Failure::usage("give KEY VALUE or KEY=VALUE; nothing was changed")),
        },
        Command::Unset { key, absent, at } => client(at).publish(&key, None, absent.must_exist),
        Command::Get { key, of, at } => client(at).get(&key, of.as_deref()),
        Command::Forget { name, at } => client(at).forget(&name),
        Command::Watch { at } => client(at).watch(),
    };
    done.map(|()| Exit::Done).map_err(|failure| failure.in_json(json))
}

fn failure(error: Error) -> Failure {
    let exit = match error {
        Error::Invalid(_) | Error::NameTaken(_) => Exit::Usage,
        Error::Listen(address, why) => {
            let what = format!(
                "cannot listen on {address}: {why}; nothing was started; each member on a machine \
                 needs its own --port, and --bind must be an address of the machine"
            );
            return Failure::new(Exit::Address, what);
        }
        _ => Exit::NotDone,
    };
    Failure::new(exit, error)
}
