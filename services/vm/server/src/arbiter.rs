//! The test-and-set that decides which replica is live: one node id per epoch, written once.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use synod_engine::{ClusterId, NodeId};
use synod_kv_client::{Clerk, Expect, Options, Swap};

/// The shared storage that breaks the tie when primary and backup lose contact.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Arbiter {
    /// A directory that every replica has at this path, on a file system with hard links.
    Directory(PathBuf),
    /// The replicated key-value store, at these addresses; of this cluster, if that is known.
    Store(Vec<String>, Option<u64>),
}

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The prefix of the keys or files of one run of a machine.
fn prefix(machine: u64) -> String {
    format!("synod-vm.{machine:016x}.")
}

impl Arbiter {
    /// Claims an epoch for `node` and returns the winner. Idempotent.
    pub(crate) async fn claim(
        &self,
        machine: u64,
        epoch: u64,
        node: NodeId,
    ) -> Result<NodeId, String> {
        let (key, name) = (format!("{}{epoch}", prefix(machine)), node.0.to_string());
        let winner = async {
            let winner = match self {
                Self::Directory(dir) => {
                    let dir = dir.clone();
                    let linked = synod_io::task::spawn_blocking(move || {
                        link(&dir, &key, &name)
                            .map_err(|error| format!("{}: {error}", dir.display()))
                    });
                    linked.await??
                }
                Self::Store(addresses, cluster) => {
                    swap(connect(addresses, *cluster).await?, key, name).await?
                }
            };
            Ok::<_, Failure>(NodeId(String::from_utf8(winner)?.parse()?))
        };
        winner.await.map_err(|error| error.to_string())
    }

    /// The last epoch that was claimed, and its winner. Epoch 0 if there was no failover.
    pub(crate) async fn last_claim(&self, machine: u64) -> Result<(u64, NodeId), String> {
        let last = async {
            let clerk = match self {
                Self::Directory(dir) => fs::read_dir(dir).map(|_| None)?,
                Self::Store(addresses, cluster) => Some(connect(addresses, *cluster).await?),
            };
            let mut last = (0, NodeId(0));
            loop {
                let key = format!("{}{}", prefix(machine), last.0 + 1);
                let winner = match (self, &clerk) {
                    (Self::Directory(dir), _) if dir.join(&key).try_exists()? => {
                        Some(fs::read(dir.join(key))?)
                    }
                    (_, Some(clerk)) => clerk.get(key).await?.map(|claim| claim.value.to_vec()),
                    _ => None,
                };
                let Some(winner) = winner else { return Ok::<_, Failure>(last) };
                last = (last.0 + 1, NodeId(String::from_utf8(winner)?.parse()?));
            }
        };
        last.await.map_err(|error| error.to_string())
    }

    /// Removes the claims of a machine that has ended, as far as that can be done at once.
    pub(crate) async fn forget(&self, machine: u64) {
        let prefix = prefix(machine);
        match self {
            Self::Directory(dir) => {
                let files = fs::read_dir(dir).into_iter().flatten().flatten();
                let own =
                    files.filter(|file| file.file_name().to_string_lossy().starts_with(&prefix));
                own.for_each(|file| drop(fs::remove_file(file.path())));
            }
            Self::Store(addresses, cluster) => {
                if let Ok(clerk) = connect(addresses, *cluster).await {
                    clerk.delete_prefix(prefix, drop).await.ok();
                    clerk.close().await;
                }
            }
        }
    }
}

/// Claims by a hard link, which is atomic and never replaces a file, also on NFS.
fn link(dir: &Path, key: &str, name: &str) -> io::Result<Vec<u8>> {
    let (draft, claim) = (dir.join(format!("{key}.{name}")), dir.join(key));
    if !claim.try_exists()? {
        let mut file = File::create(&draft)?;
        file.write_all(name.as_bytes())?;
        file.sync_all()?;
        let linked = fs::hard_link(&draft, &claim);
        fs::remove_file(&draft)?;
        linked.or_else(|error| {
            if error.kind() == ErrorKind::AlreadyExists { Ok(()) } else { Err(error) }
        })?;
    }
    synod_io::file::sync_dir(dir)?;
    fs::read(claim)
}

async fn connect(addresses: &[String], cluster: Option<u64>) -> Result<Clerk, Failure> {
    let options =
        Options { cluster: cluster.map(ClusterId), timeout_ms: 2_000, ..Options::default() };
    Ok(Clerk::connect(addresses.to_vec(), options).await?)
}

async fn swap(clerk: Clerk, key: String, name: String) -> Result<Vec<u8>, Failure> {
    let winner = match clerk.cas(key.clone(), Expect::Absent, name.clone()).await? {
        Swap::Stored { .. } => name.into_bytes(),
        Swap::Differs { .. } => {
            clerk.get(key).await?.ok_or("the claim was deleted")?.value.to_vec()
        }
    };
    tokio::spawn(async move { clerk.close().await });
    Ok(winner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_epoch_has_one_winner_however_often_it_is_asked() {
        let dir = tempfile::tempdir().unwrap();
        let arbiter = Arbiter::Directory(dir.path().into());
        for epoch in 0..5 {
            let claim = |node| arbiter.claim(7, epoch, NodeId(node));
            let (one, other) = tokio::join!(claim(1), claim(2));
            assert!(one.is_ok() && one == other && one == claim(1).await && one == claim(3).await);
        }
        assert_eq!(arbiter.claim(8, 0, NodeId(3)).await, Ok(NodeId(3)));
        arbiter.forget(7).await;
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
        let unmounted = Arbiter::Directory(dir.path().join("gone"));
        assert!(unmounted.claim(7, 0, NodeId(1)).await.unwrap_err().contains("gone"));
    }
}
