//! Which cluster of this machine is meant where none is named.
//!
//! A `synod up` that runs leaves a sign for the commands of the same user, wherever they are typed.

use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::process::getuid;

use crate::config::Cluster;
use crate::hold::{Holder, holder};

/// Where `synod up` puts its data unless told otherwise.
const USUAL: &str = "synod-data/cluster.toml";

/// The cluster that is meant where none is named: the one of this directory if it runs, else that of the running
/// `synod up`, else the one that would be started again here. Named by its `cluster.toml`.
#[must_use]
pub fn local() -> Option<PathBuf> {
    let here = || Some(PathBuf::from(USUAL)).filter(|file| file.exists());
    here().filter(|file| runner_of(file).is_some()).or_else(signed).or_else(here)
}

/// Where the local cluster has its files.
#[must_use]
pub fn local_dir() -> Option<PathBuf> {
    local()?.parent().map(Path::to_owned)
}

/// Whether this cluster is meant where none is named, here and in other directories.
#[must_use]
pub fn is_default(cluster: &Path) -> bool {
    let is_same = |file: PathBuf| file.canonicalize().ok() == cluster.canonicalize().ok();
    let is_named = std::env::var_os("SYNOD_CLUSTER").is_none_or(|file| is_same(file.into()));
    is_named && signed().is_some_and(is_same) && local().is_some_and(is_same)
}

/// The `synod up` that runs the cluster of this file, if one does.
#[must_use]
pub fn runner_of(cluster: &Path) -> Option<Holder> {
    holder(cluster.parent()?)
}

/// Whether the nodes of this file serve clients at one of these addresses.
#[must_use]
pub fn serves(cluster: &Path, addresses: &[String]) -> bool {
    let is_one =
        |cluster: Cluster| cluster.nodes.iter().any(|node| addresses.contains(&node.client));
    Cluster::read(cluster).is_ok_and(is_one)
}

/// The sign that a running `synod up` leaves for the commands of the same user; taken down when
/// dropped.
#[derive(Debug)]
pub struct Sign(Option<PathBuf>);

impl Sign {
    /// Puts up the sign. Without a place for it, commands must be told of the cluster.
    #[must_use]
    pub fn put_up(cluster: &Path) -> Self {
        let (mut path, pid) = (sign(), std::process::id());
        if signed().is_some() {
            // Whoever came first is meant for as long as it runs; this cluster is named by its file.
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

impl Drop for Sign {
    fn drop(&mut self) {
        // Another `synod up` may have put up its own, had it found this one stale.
        if let Some(path) = &self.0
            && read_sign(path).is_some_and(|(pid, _)| pid == std::process::id() as i32)
        {
            std::fs::remove_file(path).ok();
        }
    }
}

/// The cluster whose sign is up, if it runs; of several the one that came first, once that has gone any other.
fn signed() -> Option<PathBuf> {
    let first = sign();
    let others = std::fs::read_dir(first.parent()?).ok()?.flatten().map(|entry| entry.path());
    std::iter::once(first.clone()).chain(others).find_map(|sign| {
        let (pid, file) = read_sign(&sign)?;
        runner_of(&file).is_some_and(|runner| runner.pid.as_raw_pid() == pid).then_some(file)
    })
}

/// A file in the user's runtime directory; where there is none, in one that we make.
fn sign() -> PathBuf {
    let dir = match std::env::var_os("XDG_RUNTIME_DIR").filter(|dir| !dir.is_empty()) {
        Some(dir) => PathBuf::from(dir).join("synod"),
        None => std::env::temp_dir().join(format!("synod-{}", getuid().as_raw())),
    };
    dir.join("up")
}

/// The process that put up the sign, and the cluster file. A sign of another user is not believed.
fn read_sign(path: &Path) -> Option<(i32, PathBuf)> {
    if std::fs::metadata(path).ok()?.uid() != getuid().as_raw() {
        return None;
    }
    let text = std::fs::read_to_string(path).ok()?;
    let (pid, file) = text.trim_end().split_once('\n')?;
    Some((pid.parse().ok()?, PathBuf::from(file)))
}
