//! Recognises what a directory holds, so that no command takes one kind of data for another, or
//! for none.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use synod_runtime::volumes::Volumes;
use synod_runtime::{FaultKind, Identity};

/// The file that lists the members, in the data directory of the `etcd` command line.
pub const MEMBERS_FILE: &str = "synod-members.json";
/// The node's own directory within that data directory.
pub const MEMBER_NODE_DIR: &str = "synod";
/// The folder in which etcd itself keeps its files.
pub const ETCD_DIR: &str = "member";
/// The file in a node's directory that exists until the cluster has taken over the data of etcd.
pub const ADOPTION_FILE: &str = "adopting.json";

/// The data in a directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Layout {
    /// The directory of one node.
    Node,
    /// The nodes of a local cluster, as `synod up` and `synod restore --dir` create them.
    Cluster,
    /// The data directory of a member that runs under the name `etcd`.
    Member,
    /// A data directory that only etcd itself has written.
    Etcd,
    /// The folder `member` of such a directory.
    EtcdFiles,
}

impl Layout {
    /// The layout of `dir`; `None` if it is missing, or holds nothing that this program knows.
    pub fn of(dir: &Path) -> Option<Self> {
        // A member keeps the files of etcd that it started from, so it is looked for first.
        let signs = [
            (MEMBERS_FILE, Self::Member),
            ("identity.toml", Self::Node),
            ("synod/identity.toml", Self::Member),
            ("node1/identity.toml", Self::Cluster),
            (ETCD_DIR, Self::Etcd),
            ("snap/db", Self::EtcdFiles),
        ];
        signs.into_iter().find(|(name, _)| dir.join(name).exists()).map(|(_, layout)| layout)
    }
}

impl fmt::Display for Layout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Node => "the data of a node that `synod node` runs",
            Self::Cluster => "a cluster that `synod up` runs",
            Self::Member => "the data of a member that runs under the name `etcd`",
            Self::Etcd => "the data of etcd",
            Self::EtcdFiles => {
                "the files that etcd keeps in the folder `member` of its data directory"
            }
        })
    }
}

/// The directory with the node's log: `dir` itself, or that within a member's data directory.
pub fn node_dir(dir: &Path) -> PathBuf {
    match Layout::of(dir) {
        Some(Layout::Member) => dir.join(MEMBER_NODE_DIR),
        _ => dir.to_owned(),
    }
}

/// Whether the node with this directory runs under the name `etcd`.
pub fn is_member(node_dir: &Path) -> bool {
    node_dir.join("..").join(MEMBERS_FILE).exists()
}

/// Whether the node with this directory may still lack the data of the etcd that it replaces.
pub fn is_adopting(node_dir: &Path) -> bool {
    node_dir.join(ADOPTION_FILE).exists()
}

/// Blocks while `node_dir` has a log or snapshots but no identity, for a command that derives the
/// node's settings from that identity. `report` gets the reason once.
pub fn await_identity(node_dir: &Path, report: impl FnOnce(&dyn fmt::Display)) {
    let is_missing = || matches!(Identity::stored(node_dir), Ok(None));
    if is_missing()
        && let Err(fault) = Volumes::new(node_dir, Vec::new()).check_unused(false)
        && fault.kind() == FaultKind::Absent
    {
        report(&fault);
        while is_missing() {
            std::thread::sleep(Duration::from_secs(1));
        }
    }
}
