//! `synod store`: the command line of the tunable store.
//!
//! `args` defines the arguments, `keys` reads and writes, and `ring` shows data placement.

mod args;
mod declaration;
mod keys;
#[cfg(feature = "kit")]
pub mod kit;
mod ring;

use std::os::unix::ffi::OsStringExt;
use std::time::Duration;

use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::hosting;
use synod_store_client::Client;
use synod_store_core::{Error, MAX_VALUE_BYTES};

use args::{Command, StoreArgs};
pub use declaration::COMMANDS;
use keys::Show;

async fn run(StoreArgs { cluster, mut command }: StoreArgs) -> Result<Exit> {
    let json = cluster.json;
    if let Command::Put { value, .. } = &command {
        synod_cli::input::warn_of_file_reference(value.as_encoded_bytes());
    }
    if let Command::Put { value, .. } = &mut command
        && value == "-"
    {
        let read = synod_cli::input::stdin(MAX_VALUE_BYTES).map_err(|why| {
            Failure::usage(format!("cannot read the value: {why}; nothing was changed"))
                .in_json(json)
        });
        *value = OsStringExt::from_vec(read?);
    }
    let target = cluster.target()?;
    let addresses = target.http_addresses()?;
    let timeout = Duration::from_millis(target.options.timeout_ms);
    let store = Client::new(addresses.clone()).within(timeout);
    let done = match command {
        Command::Put { key, write, ttl, value } => {
            keys::write(&store.expiring(ttl.unwrap_or_default()), key, write, Some(value), json)
                .await
        }
        Command::Delete { keys, write, absent } => {
            async { keys::delete(&store, keys.keys()?, write, absent, json).await }.await
        }
        Command::Get { keys, raw, read } => {
            async { keys::get(&store, keys.keys()?, &read, raw, json).await }.await
        }
        Command::Ttl { key, tuning } => keys::ttl(&store, key, &tuning, json).await,
        Command::Scan { prefix, limit, read } => {
            let prefix = prefix.unwrap_or_default();
            keys::scan(&store, prefix, &read, limit, Show::Entries, json).await.map(|_| Exit::Done)
        }
        Command::Keys { prefix, prefix_flag, limit, read } => {
            let prefix = prefix.or(prefix_flag).unwrap_or_default();
            keys::scan(&store, prefix, &read, limit, Show::Keys, json).await.map(|_| Exit::Done)
        }
        Command::Where { key, keyspace } => ring::locate(&store, &keyspace, key, json).await,
        Command::Status { wait } => {
            let timeout =
                wait.then(|| cluster.timeout_ms.map_or(Duration::MAX, Duration::from_millis));
            ring::status(&store, &target, addresses, timeout, json).await
        }
        Command::Keyspace(command) => ring::keyspaces(&store, command, json).await,
    };
    let explain = |failure| hosting::explain(failure, "store", cluster.cluster.as_deref());
    done.map_err(|error| explain(failure(&store, error)).in_json(json))
}

fn failure(store: &Client, error: Error) -> Failure {
    match error {
        Error::Unavailable(why) if !store.is_connected() => Failure::unreachable(why),
        Error::Unavailable(_) => Failure::new(Exit::NotDone, error),
        Error::Invalid(_) if synod_store_client::is_denial(&error) => {
            Failure::new(Exit::NotDone, error)
        }
        Error::Invalid(_) => Failure::usage(error),
        Error::Unknown(_) => Failure::new(Exit::Unknown, error),
    }
}
