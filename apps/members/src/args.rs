//! The command-line arguments.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use synod_cli::target::ClusterArgs;
use synod_engine::ClusterId;

/// The arguments of `synod repair`.
#[derive(Args, Debug)]
pub struct RepairArgs {
    /// The node's data directory; the node must be stopped
    pub(crate) dir: PathBuf,
    /// Report the damage and change nothing; exit code 1 if there is none
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Discard the log and the snapshots even if no damage is found
    #[arg(long)]
    pub(crate) force: bool,
    /// Declare that the disk of a volume, such as log, was replaced for good. The node, which may be
    /// waiting for it, then refills it from the others; repeatable
    #[arg(long, value_name = "VOLUME", conflicts_with_all = ["dry_run", "force"])]
    pub(crate) replaced: Vec<String>,
    /// With --force: move the node to the cluster that `synod recover` printed
    #[arg(long, value_name = "ID", requires = "force", value_parser = cluster_id)]
    pub(crate) cluster: Option<ClusterId>,
    /// Print JSON, for programs
    #[arg(long)]
    pub(crate) json: bool,
}

/// The arguments of `synod recover`.
#[derive(Args, Debug)]
pub struct RecoverArgs {
    /// The directory of the stopped survivor that starts the new cluster
    pub(crate) dir: PathBuf,
    /// Directories of the other survivors. Copies of their `identity.toml`, `groups.toml`, `log`
    /// and `blobs` are enough. Each service continues with its most up-to-date log
    pub(crate) others: Vec<PathBuf>,
    /// For a damaged majority: merge what is intact in DIR and in these directories of the other
    /// nodes, which are only read. Needs --accept-data-loss only if something has no intact copy
    #[arg(long, value_name = "OTHER_DIR", num_args = 0.., conflicts_with = "others")]
    pub(crate) merge: Option<Vec<PathBuf>>,
    /// With --merge: report and change nothing; exit code 1 if anything may be lost
    #[arg(long, requires = "merge", conflicts_with = "others")]
    pub(crate) dry_run: bool,
    /// With --merge: end each log before its first lost entry, instead of applying the later ones
    #[arg(long, requires = "merge", conflicts_with = "others")]
    pub(crate) stop_at_loss: bool,
    /// Confirm that writes known only to the lost nodes may be lost
    #[arg(long)]
    pub(crate) accept_data_loss: bool,
    /// Print JSON, for programs
    #[arg(long)]
    pub(crate) json: bool,
}

fn cluster_id(text: &str) -> Result<ClusterId, &'static str> {
    let id = Some(text).filter(|text| text.len() == 16);
    let id = id.and_then(|text| u64::from_str_radix(text, 16).ok());
    id.map(ClusterId).ok_or("a cluster id has 16 hexadecimal digits")
}

/// The arguments of `synod members`.
#[derive(Args, Debug)]
pub struct MembersArgs {
    #[command(flatten)]
    pub(crate) cluster: ClusterArgs,
    #[command(subcommand)]
    pub(crate) what: MembersCommand,
}

/// Every command may be repeated: completed steps are skipped.
#[derive(Subcommand, Debug)]
pub(crate) enum MembersCommand {
    /// Print the members and their replication progress
    List,
    /// Add a node as a learner and, once it has caught up, as a voter
    Add {
        /// Any address of the node, `host:port`
        address: String,
        /// Keep the node a learner, which receives the log and has no vote
        #[arg(long)]
        learner: bool,
        /// Make the node an arbiter, which votes but stores no log; Raft only
        #[arg(long, conflicts_with = "learner")]
        arbiter: bool,
        /// Hide the node from clients, and never let it lead. Arbiters are always hidden
        #[arg(long)]
        hidden: bool,
    },
    /// Make a learner a voter
    Promote {
        /// The learner's id
        node: u64,
    },
    /// Make a voter a learner
    Demote {
        /// The voter's id
        node: u64,
    },
    /// Move all data and tasks off a member, and give it no new ones; it keeps its vote
    Drain {
        /// The member's id
        node: u64,
        /// Let the member take data and tasks again
        #[arg(long)]
        cancel: bool,
    },
    /// Drain a member, then remove it
    Remove {
        /// The member's id
        node: u64,
        /// Exit with code 1 if the node is no member (by default 0)
        #[arg(long)]
        must_exist: bool,
        /// Continue even if the member is down and holds the last copies of data
        #[arg(long)]
        accept_data_loss: bool,
    },
    /// Drain a member, and replace it with another node, or with itself after `synod repair`
    Replace {
        /// The member to replace
        node: u64,
        /// Any address of the new node, `host:port`
        address: String,
        /// Continue even if the member is down and holds the last copies of data
        #[arg(long)]
        accept_data_loss: bool,
    },
    /// Prefer a member as leader; with priority 0 it never leads
    Priority {
        /// The member's id
        node: u64,
        /// From 0 to 255; members with a higher priority are preferred
        priority: u8,
    },
    /// Transfer the leadership of every service to another voter
    Lead {
        /// The new leader's id [default: chosen by the current leader]
        node: Option<u64>,
    },
}
