//! A connection to an arbiter: the same few operations on a directory and on a store.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use synod_client::{ConnectError, Expect, KvClient, Nodes, Options, Reason, Swap};
use synod_engine::ClusterId;
use synod_io::task::spawn_blocking;
use synod_tls::Connector;
use synod_tls::address::resolvable;
use synod_vm_core::ArbiterFault::{Refused, Unreachable};

use super::{Arbiter, Fault, Members, Result, Route};
use crate::up::is_own;

/// Timeout of each request to a store.
const TIMEOUT_MS: u64 = 2_000;
/// Time for each node of a store to report on itself.
const SURVEY_TIMEOUT_MS: u64 = 1_000;

pub(super) enum Session {
    Directory(PathBuf),
    Store(Box<Store>),
}

pub(super) struct Store {
    kv: KvClient,
    cluster: u64,
    addresses: Vec<String>,
    connector: Connector,
}

impl Drop for Store {
    fn drop(&mut self) {
        let kv = self.kv.clone();
        tokio::spawn(kv.close());
    }
}

fn options(cluster: u64, timeout_ms: u64) -> Options {
    Options { cluster: Some(ClusterId(cluster)), timeout_ms, ..Options::default() }
}

fn failed(reason: &Reason) -> Fault {
    let is_refusal = !matches!(
        reason,
        Reason::Deadline(_) | Reason::NotRepeated | Reason::SessionLost | Reason::Closed
    );
    Fault::new(if is_refusal { Refused } else { Unreachable }, reason)
}

fn not_connected(error: &ConnectError) -> Fault {
    match error.attempts.iter().find(|(_, error)| error.is_denial()) {
        Some((address, denial)) => Fault::new(Refused, format!("{address}: {denial}")),
        None => Fault::new(Unreachable, error),
    }
}

/// Runs a file operation on another thread, because a network file system may hang.
async fn in_directory<T: Send + 'static>(
    dir: &Path,
    operation: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> Result<T> {
    let owned = dir.to_owned();
    let done = spawn_blocking(move || operation(&owned)).await;
    done.map_err(io::Error::from).flatten().map_err(|error| {
        use ErrorKind::{PermissionDenied, QuotaExceeded, ReadOnlyFilesystem, StorageFull};
        let is_refusal = matches!(
            error.kind(),
            PermissionDenied | QuotaExceeded | ReadOnlyFilesystem | StorageFull
        );
        let kind = if is_refusal { Refused } else { Unreachable };
        Fault::new(kind, format!("{}: {error}", dir.display()))
    })
}

impl Session {
    pub(super) async fn open(arbiter: &Arbiter, route: &Route, machine: u64) -> Result<Self> {
        let (first, given_cluster) = match arbiter {
            Arbiter::Directory(dir) => return Ok(Self::Directory(dir.clone())),
            Arbiter::Store(addresses, cluster) => (addresses, *cluster),
        };
        let known = route.members(machine);
        let addresses = route.addresses(&known, first);
        let connector = route.connector().map_err(|error| Fault::new(Refused, error))?;
        let connect = |cluster| {
            connector
                .clone()
                .scope(KvClient::connect(addresses.clone(), options(cluster, TIMEOUT_MS)))
        };

        // An old address may belong to another cluster by now, so the known one comes first. Only
        // if that is absent does another get the chance to show the marker. A node names its cluster
        // when it refuses an id, which is also how the first connection learns it.
        let mut cluster = known.cluster.or(given_cluster).unwrap_or_default();
        let mut connected = connect(cluster).await;
        let attempts = connected.as_ref().err().into_iter().flat_map(|error| &error.attempts);
        if let Some(other) = attempts.filter_map(|(_, error)| error.other_cluster()).next() {
            (cluster, connected) = (other.0, connect(other.0).await);
        }
        let kv = connected.map_err(|error| not_connected(&error))?;
        Ok(Self::Store(Box::new(Store { kv, cluster, addresses, connector })))
    }

    /// The id of a store's cluster.
    pub(super) fn cluster(&self) -> Option<u64> {
        if let Self::Store(store) = self { Some(store.cluster) } else { None }
    }

    pub(super) async fn read(&self, key: String) -> Result<Option<String>> {
        let value = match self {
            Self::Directory(dir) => {
                let read = move |dir: &Path| match fs::read(dir.join(key)) {
                    Err(error) if error.kind() == ErrorKind::NotFound => {
                        fs::metadata(dir).map(|_| None)
                    }
                    read => read.map(Some),
                };
                in_directory(dir, read).await?
            }
            Self::Store(store) => {
                let entry = store.kv.get(key).await.map_err(|error| failed(&error.0))?;
                entry.map(|entry| entry.value.to_vec())
            }
        };
        Ok(value.map(|value| String::from_utf8_lossy(&value).into_owned()))
    }

    /// Writes `value` unless the key exists, and returns the key's value.
    pub(super) async fn test_and_set(&self, key: String, value: String) -> Result<String> {
        let store = match self {
            Self::Directory(dir) => {
                return in_directory(dir, move |dir| link(dir, &key, &value)).await;
            }
            Self::Store(store) => store,
        };
        let swapped = store.kv.cas(key.clone(), Expect::Absent, value.clone()).await;
        match swapped.map_err(|error| failed(error.reason()))? {
            Swap::Stored { .. } => Ok(value),
            Swap::Differs { .. } => {
                self.read(key).await?.ok_or(Fault::new(Unreachable, "the claim was deleted"))
            }
        }
    }

    pub(super) async fn replace(&self, key: String, value: String) -> Result<()> {
        match self {
            // The link also shows that the file system can hold claims.
            Self::Directory(_) => {
                self.remove(key.clone()).await?;
                self.test_and_set(key, value).await.map(drop)
            }
            Self::Store(store) => {
                store.kv.put(key, value).await.map(drop).map_err(|error| failed(error.reason()))
            }
        }
    }

    pub(super) async fn remove(&self, key: String) -> Result<()> {
        match self {
            Self::Directory(dir) => {
                let remove = move |dir: &Path| match fs::remove_file(dir.join(key)) {
                    Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
                    removed => removed,
                };
                in_directory(dir, remove).await
            }
            Self::Store(store) => {
                store.kv.delete(key).await.map(drop).map_err(|error| failed(error.reason()))
            }
        }
    }

    /// Removes the keys with this prefix, as far as that is possible.
    pub(super) async fn remove_all(&self, prefix: String) {
        match self {
            Self::Directory(dir) => {
                let files = fs::read_dir(dir).into_iter().flatten().flatten();
                let own =
                    files.filter(|file| file.file_name().to_string_lossy().starts_with(&prefix));
                own.for_each(|file| drop(fs::remove_file(file.path())));
            }
            Self::Store(store) => drop(store.kv.delete_prefix(prefix, drop).await),
        }
    }

    /// Asks all nodes of a store, and stores the addresses of the members that answer.
    pub(super) async fn learn_members(&self, route: &Route, machine: u64) -> Members {
        let Self::Store(store) = self else { return Members::default() };
        let Store { cluster, addresses, connector, .. } = &**store;
        let options = options(*cluster, SURVEY_TIMEOUT_MS);
        let nodes = connector.clone().scope(Nodes::ask(addresses, &[], &options)).await;
        let (removed, members): (Vec<_>, Vec<_>) =
            nodes.iter().partition(|node| nodes.is_removed(node));
        let answered = members.iter().filter(|node| node.report.is_ok());
        let learned = Members {
            machine,
            cluster: Some(*cluster),
            addresses: answered.map(|node| node.address.clone()).collect(),
            needs_this_host: needs_this_host(&nodes).await,
        };
        let removed: Vec<_> = removed.iter().map(|node| node.address.clone()).collect();
        route.update(&learned, &removed);
        learned
    }
}

/// Whether the live nodes on other hosts are too few for a majority.
async fn needs_this_host(nodes: &Nodes) -> bool {
    let Some(leader) = nodes.leader() else { return false };
    // Only the leader knows of the nodes that serve no clients.
    let hidden = nodes.hidden().map(|member| member.node);
    let (mut own, mut others) =
        (Vec::new(), Vec::from_iter(hidden.filter(|id| nodes.is_responsive(*id))));
    for node in nodes.iter().filter(|node| node.report.is_ok()) {
        let resolved = tokio::net::lookup_host(resolvable(&node.address).into_owned()).await;
        let is_here = resolved.into_iter().flatten().any(is_own);
        if is_here { &mut own } else { &mut others }.extend(node.id);
    }
    !own.is_empty() && !leader.log.members.quorum().is_quorum(|id| others.contains(&id))
}

/// Claims by a hard link, which is atomic and never replaces a file, also on NFS.
fn link(dir: &Path, key: &str, value: &str) -> io::Result<String> {
    let (draft, claim) = (dir.join(format!("{key}.{value}")), dir.join(key));
    if !claim.try_exists()? {
        let linked = File::create(&draft).and_then(|mut file| {
            file.write_all(value.as_bytes())?;
            file.sync_all()?;
            fs::hard_link(&draft, &claim)
        });
        // A full disk would otherwise keep one empty draft of each replica.
        fs::remove_file(&draft).ok();
        linked.or_else(|error| {
            if error.kind() == ErrorKind::AlreadyExists { Ok(()) } else { Err(error) }
        })?;
    }
    synod_io::file::sync_dir(dir)?;
    fs::read_to_string(claim)
}
