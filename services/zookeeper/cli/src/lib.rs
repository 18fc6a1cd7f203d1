//! `synod zookeeper`: the command line of ZooKeeper's protocol.
//!
//! `nodes` reads and writes the tree, `transfer` imports and exports it, and `serve` runs a server from
//! ZooKeeper's configuration.

#[cfg(feature = "kit")]
pub mod kit;
mod nodes;
mod serve;
mod target;
mod transfer;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use synod_cli::exit::{Exit, Result};
use synod_cli::{LogFormat, block_on, hosting};
use synod_service::commands::{Commands, Heading, Run};

use target::TargetArgs;

/// The service's part of the command line.
pub static COMMANDS: Commands = Commands::of::<Root>(&[Heading::Use.at(35, "zookeeper")]);

#[derive(Subcommand, Debug)]
enum Root {
    /// Read and write the tree for ZooKeeper's clients, or take a server's place; `synod up zookeeper` starts it
    #[command(visible_alias = "zk")]
    Zookeeper(ZookeeperArgs),
}

#[derive(Args, Debug)]
struct ZookeeperArgs {
    #[command(flatten)]
    target: TargetArgs,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    #[command(flatten)]
    Nodes(nodes::Command),
    /// Show the connect string, the servers and the size of the tree
    Status,
    /// Run a server from ZooKeeper's configuration, in place of `zkServer.sh start-foreground`
    ///
    /// Properties come from the file and from the flags -D in SERVER_JVMFLAGS, JVMFLAGS, KAFKA_OPTS and JAVA_OPTS. At the first
    /// start, the servers take over the data that ZooKeeper has left in dataDir.
    Serve {
        /// The file zoo.cfg
        config: PathBuf,
    },
    /// Copy the tree and the sessions from a stopped ZooKeeper's directory: check, copy and compare
    Import(transfer::ImportArgs),
    /// Write a snapshot that ZooKeeper starts from
    Export {
        /// The new dataDir. Copy it to every server of ZooKeeper, and add the file myid
        data_dir: PathBuf,
    },
}

impl Run for Root {
    fn run(self: Box<Self>, log_format: LogFormat) -> Result<Exit> {
        let Self::Zookeeper(ZookeeperArgs { target, command }) = *self;
        let calls_cluster = target.server.is_none() && !matches!(command, Command::Serve { .. });
        let result = match command {
            Command::Nodes(command) => block_on(nodes::run(command, &target)),
            Command::Status => block_on(target.show_status()),
            Command::Serve { config } => serve::run(&config, log_format),
            Command::Import(args) => block_on(transfer::import(&target, &args)),
            Command::Export { data_dir } => block_on(transfer::export(&target, &data_dir)),
        };
        let explain = |failure| match calls_cluster {
            true => hosting::explain(failure, "zookeeper", target.cluster.cluster.as_deref()),
            false => failure,
        };
        result.map_err(|failure| explain(failure).in_json(target.cluster.json))
    }
}
