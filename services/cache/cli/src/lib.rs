//! `synod cache`: the command line of the cache.
//!
//! `keys` reads and writes, `status` shows the nodes and shards, and `transfer` moves keys from
//! and to Redis.

mod declaration;
mod keys;
#[cfg(feature = "kit")]
pub mod kit;
mod status;
mod transfer;

use std::ffi::OsString;
use std::time::Duration;

use clap::{Args, Subcommand};
use synod_cache_client::{Client, Error, Outcome};
use synod_cli::absent::AbsentArgs;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::hosting;
use synod_cli::listing::EscapeArgs;
use synod_cli::target::ClusterArgs;
use synod_io::duration;

pub use declaration::COMMANDS;

/// Upper limit on timeouts, so that adding one to an instant cannot overflow.
const MAX_TIMEOUT: Duration = Duration::from_secs(86_400);

/// The command line of `synod cache`.
#[derive(Args, Debug)]
pub struct CacheArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Use the durable mode, which is the service `redis`, instead of the sharded cache
    #[arg(long, global = true)]
    durable: bool,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Show the addresses for Redis clients, the shards, and the slots that move
    Status {
        /// Wait until all replicas are up and in sync, and no slots move. The limit is a day, or
        /// --timeout
        #[arg(long)]
        wait: bool,
    },
    /// Write a key
    #[command(visible_alias = "put")]
    Set {
        /// The key
        #[arg(allow_negative_numbers = true)]
        key: OsString,
        /// The value; `-` reads it from standard input
        #[arg(allow_negative_numbers = true)]
        value: OsString,
        /// Delete the key after this time
        #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
        ttl: Option<Duration>,
    },
    /// Print the value of a key, or all strings with a prefix; exit code 1 if there is none
    Get {
        /// The key
        #[arg(allow_negative_numbers = true)]
        key: OsString,
        /// Take KEY as a prefix
        #[arg(long)]
        prefix: bool,
        /// Print the value's bytes and nothing else
        #[arg(long, conflicts_with_all = ["json", "prefix", "escape"])]
        raw: bool,
        #[command(flatten)]
        escape: EscapeArgs,
    },
    /// Delete a key; exit code 1 if there is none
    #[command(visible_aliases = ["del", "rm"])]
    Delete {
        /// The key
        #[arg(allow_negative_numbers = true)]
        key: OsString,
        #[command(flatten)]
        absent: AbsentArgs,
    },
    /// Print keys, in no useful order
    #[command(visible_aliases = ["list", "ls"], alias = "scan")]
    Keys {
        /// Only keys that match this Redis pattern, such as 'session:*'
        #[arg(default_value = "*")]
        pattern: OsString,
        /// Only keys with this prefix
        #[arg(long, conflicts_with = "pattern")]
        prefix: Option<OsString>,
        /// Maximum number of keys
        #[arg(long)]
        limit: Option<usize>,
        #[command(flatten)]
        escape: EscapeArgs,
    },
    /// Move in from a running Redis or Valkey: check, copy the keys into the durable mode, and compare
    Import(transfer::ImportArgs),
    /// Move out to a running Redis or Valkey: check, copy the keys of the durable mode, and compare
    Export(transfer::ExportArgs),
}

/// Runs the command.
pub async fn run(CacheArgs { cluster, durable, command }: CacheArgs) -> Result<Exit> {
    let (target, json) = (cluster.target()?, cluster.json);
    let nodes = match &target.cluster {
        Some(cluster) => cluster.nodes.iter().filter_map(|node| node.http.clone()).collect(),
        None => target.addresses.clone(),
    };
    let limit = |timeout_ms| Duration::from_millis(timeout_ms).min(MAX_TIMEOUT);
    let is_durable = match &command {
        Command::Import(transfer::ImportArgs { options, .. })
        | Command::Export(transfer::ExportArgs { options, .. }) => {
            if options.sharded && durable {
                return Err(Failure::usage("give either --durable or --sharded").in_json(json));
            }
            !options.sharded
        }
        _ => durable,
    };
    let cache = Client::new(nodes, limit(target.options.timeout_ms));
    let cache = if is_durable { cache.durable() } else { cache };
    let result = match command {
        Command::Status { wait } => {
            let wait = wait.then(|| cluster.timeout_ms.map_or(MAX_TIMEOUT, limit));
            match is_durable {
                true => status::show_durable(&cache, wait, json).await,
                false => status::show(&cache, wait, json).await,
            }
        }
        Command::Set { key, value, ttl } => keys::set(&cache, &key, value, ttl, json).await,
        Command::Get { key, prefix: true, escape, .. } => {
            keys::get_all(&cache, &key, escape, json).await
        }
        Command::Get { key, raw, escape, .. } => keys::get(&cache, &key, raw, escape, json).await,
        Command::Delete { key, absent } => {
            absent.apply(keys::delete(&cache, &key, json).await, json)
        }
        Command::Keys { pattern, prefix, limit, escape } => {
            let pattern = prefix.as_deref().map_or(pattern.into_encoded_bytes(), keys::pattern_of);
            keys::list(&cache, &pattern, limit.unwrap_or(usize::MAX), escape, json).await
        }
        Command::Import(args) => transfer::import(&cache, &args, json).await,
        Command::Export(args) => transfer::export(&cache, &args, json).await,
    };
    let service = if is_durable { "redis" } else { "cache" };
    result.map_err(|failure| {
        hosting::explain(failure, service, cluster.cluster.as_deref()).in_json(json)
    })
}

/// Converts the error of a command that changes nothing, whatever became of it.
fn read_failure(error: Error) -> Failure {
    match error.outcome {
        Outcome::NotSent => Failure::unreachable(error),
        _ => Failure::new(Exit::NotDone, format!("{error}; nothing was changed")),
    }
}

fn write_failure(error: Error) -> Failure {
    match error.outcome {
        Outcome::Unknown => {
            Failure::new(Exit::Unknown, format!("{error}; read the key to see whether it changed"))
        }
        _ => read_failure(error),
    }
}
