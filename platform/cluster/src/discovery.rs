//! Finds the default cluster of this machine, for commands that name none.
//!
//! A running `synod up` leaves a discovery file (`DiscoveryFile`) for the same user's commands in
//! any directory.

use std::collections::BTreeSet;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::process::getuid;

use crate::config::Cluster;
use crate::error::{Error, Kind, Result};
use crate::layout::CLUSTER_FILE;
use crate::lock::{Holder, holder};

const DEFAULT_CLUSTER_FILE: &str = "synod-data/cluster.toml";

/// The `cluster.toml` for a command that names no cluster, if any is in reach.
/// Fails if several are. A forgotten trial must not take the commands for a real cluster, or the reverse.
pub fn default_file() -> Result<Option<PathBuf>> {
    only(in_reach(), "--cluster, or in SYNOD_CLUSTER")
}

/// The directory of the local cluster, for a command that has no `--dir`. As for `synod up`, a
/// running cluster in this directory comes first.
/// Fails if several clusters run elsewhere.
pub fn local_dir() -> Result<Option<PathBuf>> {
    let mut files = local();
    if files.first().is_some_and(|file| file == Path::new(DEFAULT_CLUSTER_FILE)) {
        files.truncate(1);
    }
    let dirs = files.iter().filter_map(|file| Some(file.parent()?.to_owned()));
    only(dirs.collect(), "its directory")
}

fn only(mut clusters: Vec<PathBuf>, way_to_name: &str) -> Result<Option<PathBuf>> {
    if clusters.len() < 2 {
        return Ok(clusters.pop());
    }
    let lines: String =
        clusters.iter().map(|path| ["\n  ", &path.to_string_lossy()].concat()).collect();
    let what = format!(
        "several clusters are in reach; nothing was changed; name one with {way_to_name}:{lines}"
    );
    Err(Error::new(Kind::Usage, what))
}

/// The `cluster.toml` of each cluster that a command could mean.
pub fn in_reach() -> Vec<PathBuf> {
    merge(local(), joined())
}

/// Adds the `joined` files to the `local` ones. A user may have connected to a local cluster, whose
/// own file is then enough.
fn merge(local: Vec<PathBuf>, mut joined: Vec<PathBuf>) -> Vec<PathBuf> {
    let ids = Vec::from_iter(local.iter().filter_map(|file| cluster_id(file)));
    joined.retain(|file| cluster_id(file).is_none_or(|id| !ids.contains(&id)));
    [local, joined].concat()
}

fn cluster_id(file: &Path) -> Option<u64> {
    Some(Cluster::read(file).ok()?.cluster)
}

/// The `cluster.toml` of each running `synod up`, that in this directory first. If none runs, that of
/// a stopped cluster in this directory.
pub fn local() -> Vec<PathBuf> {
    let here = PathBuf::from(DEFAULT_CLUSTER_FILE);
    let mut files = discovered();
    files.retain(|file| !is_same(file, &here));
    if here.exists() && (files.is_empty() || runner_of(&here).is_some()) {
        files.insert(0, here);
    }
    files
}

/// The folder of a machine's configuration, if root runs `synod init` or `synod join`.
pub const SYSTEM_HOME: &str = "/etc/synod";

/// The folder below such a home that holds the machine's keys and its `cluster.toml`.
pub const TLS_FOLDER: &str = "tls";

/// The home of `synod connect`, and of `init` and `join` for any user but root.
pub fn user_home() -> Option<PathBuf> {
    let configured = std::env::var_os("XDG_CONFIG_HOME").filter(|dir| !dir.is_empty());
    let base =
        configured.map(PathBuf::from).or_else(|| Some(std::env::home_dir()?.join(".config")));
    Some(base?.join("synod"))
}

/// The `cluster.toml` of the cluster that this user has connected to, and of the one that this
/// machine belongs to. For one cluster, the user's own file is enough.
pub fn joined() -> Vec<PathBuf> {
    let homes = user_home().into_iter().chain([SYSTEM_HOME.into()]);
    let files = homes.map(|home| home.join(TLS_FOLDER).join(CLUSTER_FILE));
    let mut files = Vec::from_iter(files.filter(|file| file.exists()));
    if let [user, system] = &files[..]
        && cluster_id(system).is_none_or(|system| cluster_id(user) == Some(system))
    {
        files.pop();
    }
    files
}

/// Whether commands reach this cluster without a flag, in this directory and in others.
pub fn is_default(cluster: &Path) -> bool {
    match std::env::var_os("SYNOD_CLUSTER") {
        Some(named) if !is_same(named.as_ref(), cluster) => false,
        _ => {
            let is_only = matches!(&in_reach()[..], [file] if is_same(file, cluster));
            is_only && [discovered(), joined()].concat().iter().any(|file| is_same(file, cluster))
        }
    }
}

fn is_same(one: &Path, other: &Path) -> bool {
    one.canonicalize().is_ok_and(|one| other.canonicalize().is_ok_and(|other| one == other))
}

/// The `synod up` that runs the cluster of this file, if one does.
pub fn runner_of(cluster: &Path) -> Option<Holder> {
    holder(cluster.parent()?)
}

/// Whether one of these addresses belongs to a node of this file.
pub fn serves(cluster: &Path, addresses: &[String]) -> bool {
    let Ok(cluster) = Cluster::read(cluster) else { return false };
    let mut own = cluster
        .nodes
        .iter()
        .flat_map(|node| [&node.client, &node.peer].into_iter().chain(&node.http));
    own.any(|address| addresses.contains(address))
}

/// The discovery file of a running `synod up`, for the same user's commands. Removed when dropped.
#[derive(Debug)]
pub struct DiscoveryFile(Option<PathBuf>);

impl DiscoveryFile {
    /// Writes the discovery file. If that fails, commands must name the cluster.
    pub fn create(cluster: &Path) -> Self {
        let pid = std::process::id();
        let path = discovery_dir().join(format!("up-{pid}"));
        let cluster = cluster.canonicalize().unwrap_or(cluster.to_owned());
        let text = format!("{pid}\n{}\n", cluster.display());
        let mut private = std::fs::DirBuilder::new();
        let made =
            path.parent().map_or(Ok(()), |dir| private.recursive(true).mode(0o700).create(dir));
        match made.and_then(|()| std::fs::write(&path, text)) {
            Ok(()) => Self(Some(path)),
            Err(_) => Self(None),
        }
    }
}

impl Drop for DiscoveryFile {
    fn drop(&mut self) {
        if let Some(path) = &self.0 {
            std::fs::remove_file(path).ok();
        }
    }
}

/// The running clusters that have a discovery file.
fn discovered() -> Vec<PathBuf> {
    let entries = std::fs::read_dir(discovery_dir()).into_iter().flatten().flatten();
    let running = entries.filter_map(|entry| {
        let (pid, file) = read_file(&entry.path())?;
        runner_of(&file).is_some_and(|runner| runner.pid.as_raw_pid() == pid).then_some(file)
    });
    Vec::from_iter(BTreeSet::from_iter(running))
}

/// The folder of the discovery files: in the user's runtime directory or, without one, in the
/// temporary directory.
fn discovery_dir() -> PathBuf {
    match std::env::var_os("XDG_RUNTIME_DIR").filter(|dir| !dir.is_empty()) {
        Some(dir) => PathBuf::from(dir).join("synod"),
        None => std::env::temp_dir().join(format!("synod-{}", getuid().as_raw())),
    }
}

/// Reads the pid and cluster path from a discovery file. Another user's file is ignored.
fn read_file(path: &Path) -> Option<(i32, PathBuf)> {
    if std::fs::metadata(path).ok()?.uid() != getuid().as_raw() {
        return None;
    }
    let text = std::fs::read_to_string(path).ok()?;
    let (pid, file) = text.trim_end().split_once('\n')?;
    Some((pid.parse().ok()?, PathBuf::from(file)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_local_cluster_that_the_user_has_connected_to_counts_once() {
        let dir = tempfile::tempdir().unwrap();
        let node = "[[node]]\nid = 1\nclient = '127.0.0.1:7101'\npeer = '127.0.0.1:7201'\n";
        let [up, same, other] =
            [("up", 0xc1), ("same", 0xc1), ("other", 0xc2)].map(|(name, id)| {
                let file = dir.path().join(name);
                std::fs::write(&file, format!("cluster = '{id:016x}'\n{node}")).unwrap();
                file
            });
        assert_eq!(merge(vec![up.clone()], vec![same, other.clone()]), [up, other]);
    }
}
