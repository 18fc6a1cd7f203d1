//! Finds the default cluster of this machine, for commands that name none.
//!
//! A running `synod up` leaves a discovery file (`DiscoveryFile`) for the same user's commands in
//! any directory.

use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::process::getuid;

use crate::config::Cluster;
use crate::layout::CLUSTER_FILE;
use crate::lock::{Holder, holder};

/// The default cluster file of `synod up`.
const DEFAULT_CLUSTER_FILE: &str = "synod-data/cluster.toml";

/// The `cluster.toml` of the default cluster. Prefers a running cluster in this directory, then
/// that of any running `synod up`, then a stopped one in this directory.
#[must_use]
pub fn local() -> Option<PathBuf> {
    let here = || Some(PathBuf::from(DEFAULT_CLUSTER_FILE)).filter(|file| file.exists());
    here().filter(|file| runner_of(file).is_some()).or_else(discovered).or_else(here)
}

/// The folder of a machine's configuration, if root runs `synod init` or `synod join`.
pub const SYSTEM_HOME: &str = "/etc/synod";

/// The folder below such a home that holds the machine's keys and its `cluster.toml`.
pub const TLS_FOLDER: &str = "tls";

/// The home of `synod connect`, and of `init` and `join` for any user but root.
#[must_use]
pub fn user_home() -> Option<PathBuf> {
    let configured = std::env::var_os("XDG_CONFIG_HOME").filter(|dir| !dir.is_empty());
    let base =
        configured.map(PathBuf::from).or_else(|| Some(std::env::home_dir()?.join(".config")));
    Some(base?.join("synod"))
}

/// The `cluster.toml` of the cluster that this user has connected to, or that this machine belongs to.
#[must_use]
pub fn joined() -> Option<PathBuf> {
    let homes = user_home().into_iter().chain([SYSTEM_HOME.into()]);
    homes.map(|home| home.join(TLS_FOLDER).join(CLUSTER_FILE)).find(|file| file.exists())
}

/// The directory of the default cluster.
#[must_use]
pub fn local_dir() -> Option<PathBuf> {
    local()?.parent().map(Path::to_owned)
}

/// Whether this cluster is the default, in this directory and in others.
#[must_use]
pub fn is_default(cluster: &Path) -> bool {
    let is_same = |file: PathBuf| file.canonicalize().ok() == cluster.canonicalize().ok();
    let is_named = std::env::var_os("SYNOD_CLUSTER").is_none_or(|file| is_same(file.into()));
    is_named && discovered().is_some_and(is_same) && local().is_some_and(is_same)
}

/// The `synod up` that runs the cluster of this file, if one does.
#[must_use]
pub fn runner_of(cluster: &Path) -> Option<Holder> {
    holder(cluster.parent()?)
}

/// Whether one of these addresses belongs to a node of this file.
#[must_use]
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
    #[must_use]
    pub fn create(cluster: &Path) -> Self {
        let (mut path, pid) = (primary_path(), std::process::id());
        if discovered().is_some() {
            // The first cluster stays the default while it runs.
            path.set_file_name(format!("up-{pid}"));
        }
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
        // Another `synod up` may have replaced the file after finding it stale.
        if let Some(path) = &self.0
            && read_file(path).is_some_and(|(pid, _)| pid == std::process::id() as i32)
        {
            std::fs::remove_file(path).ok();
        }
    }
}

/// The running cluster that has a discovery file. Of several, the first one started, or any after
/// it has stopped.
fn discovered() -> Option<PathBuf> {
    let first = primary_path();
    let others = std::fs::read_dir(first.parent()?).ok()?.flatten().map(|entry| entry.path());
    std::iter::once(first.clone()).chain(others).find_map(|path| {
        let (pid, file) = read_file(&path)?;
        runner_of(&file).is_some_and(|runner| runner.pid.as_raw_pid() == pid).then_some(file)
    })
}

/// The path of the first cluster's discovery file: in the user's runtime directory or, without one,
/// in the temporary directory.
fn primary_path() -> PathBuf {
    let dir = match std::env::var_os("XDG_RUNTIME_DIR").filter(|dir| !dir.is_empty()) {
        Some(dir) => PathBuf::from(dir).join("synod"),
        None => std::env::temp_dir().join(format!("synod-{}", getuid().as_raw())),
    };
    dir.join("up")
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
