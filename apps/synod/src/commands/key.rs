//! `synod key`: the key file that closes a group of `elect`, `gossip`, `chat` or `cast`.

use std::io::ErrorKind;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use serde_json::{Map, Value};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::outln;
use synod_cli::output::print_json;
use synod_key::{Error, KeyFile, Role};

#[derive(Args, Debug)]
pub(crate) struct KeyArgs {
    #[command(subcommand)]
    command: KeyCommand,
    /// Print JSON, for programs
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Subcommand, Debug)]
enum KeyCommand {
    /// Write a new key to a file that only you can read
    #[command(visible_aliases = ["new", "generate"])]
    Create {
        /// The key file; it must not exist
        file: PathBuf,
    },
    /// Take the next of three steps to a new key. Copy the file to every machine after each step
    Rotate {
        /// The key file
        file: PathBuf,
    },
    /// Print the fingerprints of the keys in a file, to compare machines
    Show {
        /// The key file
        file: PathBuf,
    },
}

pub(crate) fn run(KeyArgs { command, json }: KeyArgs) -> Result<Exit> {
    let result = match &command {
        KeyCommand::Create { file } => KeyFile::create(file),
        KeyCommand::Rotate { file } => KeyFile::rotate(file),
        KeyCommand::Show { file } => KeyFile::open(file),
    };
    let keys = result.map_err(|error| failure(&error).in_json(json))?.fingerprints();
    if json {
        let fields = keys.into_iter().map(|(role, print)| (role.to_string(), Value::from(print)));
        print_json(&Value::from(fields.collect::<Map<_, _>>()));
        return Ok(Exit::Done);
    }

    keys.iter().for_each(|(role, print)| outln!("{role} {print}"));
    let advice = match (command, keys.get(1).map(|(role, _)| *role)) {
        (KeyCommand::Show { .. }, _) => return Ok(Exit::Done),
        (KeyCommand::Create { .. }, _) => {
            "Copy the file to every machine, and give it as --key-file."
        }
        (_, Some(Role::Next)) => {
            "Step 1 of 3: a new key is accepted. Copy the file to every machine, then rotate again."
        }
        (_, Some(_)) => {
            "Step 2 of 3: the new key is used. Copy the file to every machine, then rotate again."
        }
        (_, None) => "Step 3 of 3: the old key is removed. Copy the file to every machine.",
    };
    outln!("{advice}");
    Ok(Exit::Done)
}

fn failure(error: &Error) -> Failure {
    let hint = match error {
        Error::Io { error, .. } if error.kind() == ErrorKind::AlreadyExists => {
            "; `synod key rotate` changes a key that is in use"
        }
        _ => "",
    };
    Failure::usage(format!("{error}; nothing was changed{hint}"))
}
