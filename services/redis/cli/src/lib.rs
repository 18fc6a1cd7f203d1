//! `synod redis` for durable Redis, and `synod cache` for the sharded cache.
//!
//! `keys` reads and writes, `status` shows the nodes and shards, and `transfer` moves keys from
//! and to Redis.

mod declaration;
mod keys;
#[cfg(feature = "kit")]
pub mod kit;
mod status;
mod transfer;

use std::time::Duration;

use clap::{Args, Subcommand};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::hosting;
use synod_cli::target::ClusterArgs;
use synod_redis_client::{Client, Error, Outcome};

pub use declaration::{CACHE_COMMANDS, REDIS_COMMANDS};
use keys::KeyCommand;
use transfer::{ExportArgs, ImportArgs};

/// Upper limit on timeouts, so that adding one to an instant cannot overflow.
const MAX_TIMEOUT: Duration = Duration::from_secs(86_400);

/// The command line of `synod redis`.
#[derive(Args, Debug)]
struct RedisArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
    #[command(subcommand)]
    command: RedisCommand,
}

#[derive(Subcommand, Debug)]
enum RedisCommand {
    /// Show the addresses for Redis clients, the leader, and the keys and memory of each node
    Status {
        /// Wait until all nodes are ready. The limit is a day, or --timeout
        #[arg(long)]
        wait: bool,
    },
    #[command(flatten)]
    Key(KeyCommand),
    /// Move in from a running Redis or Valkey: check, copy the keys, and compare
    Import(ImportArgs),
    /// Move out to a running Redis or Valkey: check, copy the keys, and compare
    Export(ExportArgs),
}

/// The command line of `synod cache`.
#[derive(Args, Debug)]
struct CacheArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
    #[command(subcommand)]
    command: CacheCommand,
}

#[derive(Subcommand, Debug)]
enum CacheCommand {
    /// Show the addresses for Redis clients, the shards, and the slots that move
    Status {
        /// Wait until all replicas are up and in sync, and no slots move. The limit is a day, or
        /// --timeout
        #[arg(long)]
        wait: bool,
    },
    #[command(flatten)]
    Key(KeyCommand),
    /// Move in from a running Redis or Valkey: check, copy the keys, and compare
    Import {
        #[command(flatten)]
        args: ImportArgs,
        /// Required: confirms that the target is the sharded cache, and not `synod redis`
        #[arg(long)]
        sharded: bool,
    },
    /// Move out to a running Redis or Valkey: check, copy the keys, and compare
    Export {
        #[command(flatten)]
        args: ExportArgs,
        /// Required: confirms that the source is the sharded cache, and not `synod redis`
        #[arg(long)]
        sharded: bool,
    },
}

impl RedisArgs {
    async fn run(self) -> Result<Exit> {
        let Self { cluster, command } = self;
        let redis = client(&cluster)?.durable();
        let json = cluster.json;
        let result = match command {
            RedisCommand::Status { wait } => {
                status::show_durable(&redis, wait.then(|| wait_limit(&cluster)), json).await
            }
            RedisCommand::Key(command) => command.run(&redis, json).await,
            RedisCommand::Import(args) => transfer::import(&redis, &args, json).await,
            RedisCommand::Export(args) => transfer::export(&redis, &args, json).await,
        };
        result.map_err(|failure| {
            hosting::explain(failure, "redis", cluster.cluster.as_deref()).in_json(json)
        })
    }
}

impl CacheArgs {
    async fn run(self) -> Result<Exit> {
        let Self { cluster, command } = self;
        let json = cluster.json;
        // In 0.1.5, these two commands used durable Redis by default. A script from that time must
        // not copy from or into another service, least of all with --delete-extra.
        if let CacheCommand::Import { sharded: false, .. }
        | CacheCommand::Export { sharded: false, .. } = command
        {
            let what = "use `synod redis import` or `synod redis export` for durable Redis, or add \
                        --sharded for the sharded cache; nothing was changed";
            return Err(Failure::usage(what).in_json(json));
        }

        let cache = client(&cluster)?;
        let result = match command {
            CacheCommand::Status { wait } => {
                status::show(&cache, wait.then(|| wait_limit(&cluster)), json).await
            }
            CacheCommand::Key(command) => command.run(&cache, json).await,
            CacheCommand::Import { args, .. } => transfer::import(&cache, &args, json).await,
            CacheCommand::Export { args, .. } => transfer::export(&cache, &args, json).await,
        };
        let Err(failure) = result else { return result };

        let mut failure = hosting::explain(failure, "cache", cluster.cluster.as_deref());
        if failure.exit == Exit::NotDone && hosts_only_redis(&cache).await {
            failure.what += "; the cluster hosts durable Redis, whose command is `synod redis`";
        }
        Err(failure.in_json(json))
    }
}

/// Whether the nodes refuse to report on a sharded cache, and report on durable Redis.
async fn hosts_only_redis(cache: &Client) -> bool {
    cache.status().await.is_err_and(|error| error.outcome == Outcome::Refused)
        && cache.durable_nodes().await.iter().any(std::result::Result::is_ok)
}

/// A client of the sharded cache in the cluster that the flags name.
fn client(cluster: &ClusterArgs) -> Result<Client> {
    let target = cluster.target()?;
    let nodes = target.http_addresses()?;
    Ok(Client::new(nodes, Duration::from_millis(target.options.timeout_ms).min(MAX_TIMEOUT)))
}

/// The limit of `status --wait`.
fn wait_limit(cluster: &ClusterArgs) -> Duration {
    cluster.timeout_ms.map_or(MAX_TIMEOUT, Duration::from_millis).min(MAX_TIMEOUT)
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
