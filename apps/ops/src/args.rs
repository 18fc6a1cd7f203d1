//! The command-line arguments of the operator commands.

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand, value_parser};
use synod_cli::exit::Result;
use synod_cli::target::{ClusterArgs, Target};
use synod_engines::EngineName;

use crate::external::ServiceCopy;

const EXAMPLES: &str = "\
Examples:
  synod backup monday.backup
  synod backup - | zstd > monday.backup.zst
  synod backup /mnt/backups --keep 7
  synod backup last.backup --from node1.toml
  synod backup monday.backup --verify
  synod restore monday.backup --dir restored && synod up --dir restored
  synod restore snapshot.db --data-dir /var/lib/etcd --name a --initial-cluster a=https://10.0.0.1:2380
  synod restore monday.backup --into restored/cluster.toml    # then the rows of store, and the files of fs
  synod restore monday.backup --into cluster.toml --only /team/ann/report.odt";

/// The commands for operators.
#[derive(Subcommand, Debug)]
pub enum Command {
    /// Save the state of a running cluster in a file, or check such a file
    Backup(BackupArgs),
    /// Create a new cluster from a backup, with any number of nodes and on any engine
    Restore(RestoreArgs),
    /// Examine a running cluster and its machines, and recommend fixes; exit code 1 if something is
    /// wrong
    Doctor(NodesArgs),
}

/// Options that select a cluster to query over HTTP.
#[derive(Args, Debug)]
pub struct NodesArgs {
    /// A cluster.toml, or any addresses of nodes: `host:port,host:port` [default: the running `synod up`]
    #[arg(long, value_name = "FILE|ADDRESSES", env = "SYNOD_CLUSTER")]
    pub(crate) cluster: Option<String>,
    /// Timeout for a node's response, and for a backup's wait for a leader, in milliseconds
    #[arg(long, default_value_t = 15_000, value_parser = value_parser!(u32).range(1..))]
    timeout_ms: u32,
    /// Print JSON, for programs
    #[arg(long)]
    pub(crate) json: bool,
}

/// The arguments of `synod backup`.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct BackupArgs {
    /// The destination; - is standard output. An older backup there is replaced only by a complete
    /// one
    pub(crate) file: PathBuf,
    /// Only read FILE as a restore would, and print its contents
    #[arg(long)]
    pub(crate) verify: bool,
    /// FILE is a folder: add a backup that stores only what has changed, and keep this many
    #[arg(long, value_name = "COUNT", conflicts_with = "verify")]
    pub(crate) keep: Option<NonZeroUsize>,
    /// Read a stopped node, named by its configuration file or data directory
    #[arg(long, value_name = "FILE|DIR", conflicts_with_all = ["verify", "keep", "node"])]
    pub(crate) from: Option<PathBuf>,
    /// With --from: take one service's state from this file of the node's folder blobs/kept
    #[arg(long, value_name = "FILE", requires = "from")]
    pub(crate) kept: Option<PathBuf>,
    /// Leave out this service's rows or files
    #[arg(long, value_name = "SERVICE", value_parser = PossibleValuesParser::new(ServiceCopy::names()), value_delimiter = ',', conflicts_with = "verify")]
    pub(crate) without: Vec<String>,
    /// Take the backup from this node [default: a follower, else the leader]
    #[arg(long, value_name = "ID", conflicts_with = "verify")]
    pub(crate) node: Option<u64>,
    /// Log in as etcdctl does, after `etcdctl auth enable`. Without TLS the password travels in clear
    /// text. It may also be in ETCDCTL_PASSWORD
    #[arg(long, value_name = "NAME[:PASSWORD]", conflicts_with_all = ["verify", "from"])]
    pub(crate) user: Option<String>,
    #[command(flatten)]
    pub(crate) nodes: NodesArgs,
}

/// The arguments of `synod restore`.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct RestoreArgs {
    /// A file of `synod backup` or `etcdctl snapshot save`, or a folder with one founding for its newest complete backup; - is standard input
    #[arg(required_unless_present = "abandon")]
    pub(crate) file: Option<PathBuf>,
    /// The new cluster's data directory, which must be missing or empty
    #[arg(long, required_unless_present_any = ["into", "abandon", "data_dir"])]
    pub(crate) dir: Option<PathBuf>,
    /// With --dir: give the nodes the default settings instead of the saved ones
    #[arg(long, conflicts_with_all = ["into", "abandon"])]
    pub(crate) default_settings: bool,
    /// With --dir: go on with scheduled backups, in the old cluster's folder. Not for a trial
    #[arg(long, conflicts_with_all = ["into", "abandon", "data_dir", "default_settings"])]
    pub(crate) with_schedule: bool,
    /// Accept a copy of etcd's member/snap/db, which has no checksum and may lack the last writes
    #[arg(long, conflicts_with_all = ["into", "abandon"])]
    pub(crate) skip_hash_check: bool,
    /// Only write the rows and files, to this running cluster
    #[arg(long, value_name = "FILE|ADDRESSES", conflicts_with_all = ["dir", "nodes", "engine", "port"])]
    pub(crate) into: Option<String>,
    /// With --into: accept a cluster that has data, and replace equal names
    #[arg(long, conflicts_with = "dir")]
    pub(crate) overwrite: bool,
    /// With --into: write only this file or folder
    #[arg(long, value_name = "PATH", requires = "into", conflicts_with_all = ["dir", "abandon", "data_dir"])]
    pub(crate) only: Option<String>,
    /// With --only: the path that the file or folder gets [default: its saved path]
    #[arg(long, value_name = "PATH", requires = "only", conflicts_with_all = ["dir", "abandon", "data_dir"])]
    pub(crate) to: Option<String>,
    /// Give up this running cluster's unfinished restore. It keeps the data that it has, serves that
    /// data, and allows backups again
    #[arg(long, value_name = "FILE|ADDRESSES", conflicts_with_all = ["file", "dir", "into", "overwrite", "nodes", "engine", "port"])]
    pub(crate) abandon: Option<String>,
    /// With --into or --abandon: how long the cluster may be silent, in milliseconds
    #[arg(long, default_value_t = 30_000, value_parser = value_parser!(u32).range(1..))]
    timeout_ms: u32,
    /// Number of nodes [default: the old number of voters]
    #[arg(long, value_parser = value_parser!(u64).range(1..=crate::restore::MAX_NODES))]
    pub(crate) nodes: Option<u64>,
    /// The replicated log [default: that of the old cluster]
    #[arg(long, value_enum)]
    pub(crate) engine: Option<EngineName>,
    /// The first port, as for `synod up` [default: 7101]
    #[arg(long)]
    pub(crate) port: Option<u16>,
    #[command(flatten)]
    pub(crate) member: MemberArgs,
    /// Print JSON, for programs
    #[arg(long)]
    pub(crate) json: bool,
}

/// The arguments of `synod restore` that describe a member for the `etcd` command line.
#[derive(Args, Debug)]
#[non_exhaustive]
pub struct MemberArgs {
    /// Create one member for the `etcd` command line in this missing or empty directory. Run the
    /// command for each member
    #[arg(long, value_name = "DIR", conflicts_with_all = ["dir", "into", "abandon", "overwrite", "default_settings", "nodes", "engine", "port"])]
    pub data_dir: Option<PathBuf>,
    /// With --data-dir: the member's name [default: default]
    #[arg(long, requires = "data_dir", conflicts_with_all = CLUSTER_MODES)]
    pub name: Option<String>,
    /// With --data-dir: all members of the new cluster [default: this one alone]
    #[arg(long, value_name = "NAME=URL,...", requires = "data_dir", conflicts_with_all = CLUSTER_MODES)]
    pub initial_cluster: Option<String>,
    /// With --data-dir: a text that distinguishes the new cluster from similar ones
    #[arg(long, value_name = "TEXT", requires = "data_dir", conflicts_with_all = CLUSTER_MODES)]
    pub initial_cluster_token: Option<String>,
    /// With --data-dir: the member's peer URL [default: that in --initial-cluster, else http://localhost:2380]
    #[arg(long, value_name = "URL", requires = "data_dir", conflicts_with_all = CLUSTER_MODES)]
    pub initial_advertise_peer_urls: Option<String>,
    /// With --data-dir: revisions to skip, so that none is used twice [default: 1000000000]
    #[arg(long, value_name = "COUNT", requires = "data_dir", conflicts_with_all = CLUSTER_MODES, value_parser = value_parser!(u64).range(1..1 << 60))]
    pub bump_revision: Option<u64>,
}

/// The arguments of `synod restore` that name a whole cluster.
const CLUSTER_MODES: [&str; 3] = ["dir", "into", "abandon"];

impl NodesArgs {
    pub(crate) fn target(&self) -> Result<Target> {
        let (cluster, timeout_ms) = (self.cluster.clone(), Some(self.timeout_ms.into()));
        ClusterArgs { cluster, timeout_ms, json: self.json }.target()
    }
}

impl RestoreArgs {
    /// The member to create, if `--data-dir` is given.
    pub fn member(&self) -> Option<&MemberArgs> {
        self.member.data_dir.is_some().then_some(&self.member)
    }

    pub fn is_json(&self) -> bool {
        self.json
    }

    pub(crate) fn file(&self) -> &Path {
        self.file.as_deref().expect("only --abandon goes without a file")
    }

    pub(crate) fn target(&self, cluster: &str) -> Result<Target> {
        NodesArgs { cluster: Some(cluster.into()), timeout_ms: self.timeout_ms, json: self.json }
            .target()
    }
}

pub(crate) fn node_timeout(target: &Target) -> Duration {
    Duration::from_millis(target.options.timeout_ms)
}
