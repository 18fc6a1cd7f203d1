//! The command-line arguments.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};
use clap_complete::Shell;
use synod_cli::LogFormat;
use synod_kv_cli::status::StatusArgs;
use synod_members::{MembersArgs, RecoverArgs, RepairArgs};

use crate::commands::declared::ServiceCommand;
use crate::commands::log::LogArgs;
use crate::commands::up::UpArgs;
use crate::commands::up::down::DownArgs;
use crate::{LONG_VERSION, VERSION};
use synod_node::NodeArgs;

/// synod implements the classic distributed systems, and runs them as one cluster for the clients of
/// etcd, ZooKeeper, Redis and S3
#[derive(Parser, Debug)]
#[command(name = "synod", version = VERSION, long_version = LONG_VERSION, max_term_width = 100)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
    #[command(flatten)]
    pub(crate) global: GlobalArgs,
}

// A doc comment here would replace the program's description.
#[derive(Args, Debug)]
pub(crate) struct GlobalArgs {
    /// The format of the nodes' logs
    #[arg(long, global = true, value_enum, default_value_t = LogFormat::Text, env = "SYNOD_LOG_FORMAT")]
    pub(crate) log_format: LogFormat,
}

#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Start a cluster on this machine
    Up(UpArgs),
    /// Stop the cluster that `synod up` runs
    Down(DownArgs),
    /// Open the web console in a browser, and print its address
    Ui(crate::commands::ui::UiArgs),
    /// Run one node, configured by flags, environment variables or a file
    Node(NodeArgs),
    /// Show and change the members and the leader of a cluster
    Members(MembersArgs),
    #[command(flatten)]
    Service(ServiceCommand),
    /// Show the status of a cluster's nodes
    Status(StatusArgs),
    /// Show the logs of a cluster's nodes, or the trace of a simulated run, side by side
    #[command(alias = "logs")]
    Log(Box<LogArgs>),
    /// Reset a node whose log or snapshots are damaged, so that it can rejoin its cluster
    Repair(RepairArgs),
    /// Start a new cluster from the survivors after a majority is lost or damaged; may lose data
    Recover(RecoverArgs),
    /// Make or rotate the key that closes a group of elect, gossip, cast or chat
    Key(crate::commands::key::KeyArgs),
    #[cfg(feature = "ops")]
    #[command(flatten)]
    Ops(synod_ops::Command),
    /// Watch a classic system survive its fault, on real processes
    #[cfg(feature = "demo")]
    Demo(synod_demo::DemoArgs),
    #[cfg(feature = "standalone")]
    #[command(flatten)]
    Standalone(crate::commands::standalone::StandaloneCommand),
    #[cfg(feature = "tools")]
    #[command(flatten)]
    Tool(crate::tools::Tool),
    /// Print the version, as `--version` does
    #[command(hide = true)]
    Version,
    /// Write a manual page for each command
    #[command(hide = true)]
    ManualPages {
        /// The folder for the pages of section 1
        dir: PathBuf,
    },
    /// Print a completion script for a shell
    Completions {
        /// The shell that will load the script
        shell: Shell,
    },
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }
}
