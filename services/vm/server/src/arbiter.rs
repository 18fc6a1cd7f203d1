//! The test-and-set that decides which replica is live: one claimant per epoch, written once.
//!
//! The claim of epoch 0 is the guest's *marker*. It is written when the guest is created, and every
//! other claim requires it. A directory that is not shared, or a store that was emptied, therefore
//! has no winner.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access, statvfs};
use serde::{Deserialize, Serialize};
use synod_engine::{ClusterId, NodeId};
use synod_error::ErrorMessage;
use synod_io::task::spawn_blocking;
use synod_kv_client::{Clerk, Expect, Options, Swap};
use synod_vm_core::{ArbiterFault, Vm};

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

fn key(machine: u64, epoch: u64) -> String {
    format!("{}{epoch}", prefix(machine))
}

fn parse(winner: Vec<u8>) -> Result<NodeId, Failure> {
    Ok(NodeId(String::from_utf8(winner)?.parse()?))
}

/// An arbiter, ready for requests.
enum Session {
    Directory(PathBuf),
    Store(Clerk),
}

impl Session {
    /// Runs a file operation on another thread, because a network file system may hang.
    async fn in_directory<T: Send + 'static>(
        dir: &Path,
        operation: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Failure> {
        let dir = dir.to_owned();
        let named = move || operation(&dir).map_err(|error| format!("{}: {error}", dir.display()));
        Ok(spawn_blocking(named).await??)
    }

    async fn winner(&self, machine: u64, epoch: u64) -> Result<Option<NodeId>, Failure> {
        let key = key(machine, epoch);
        let winner = match self {
            Self::Directory(dir) => {
                let read = move |dir: &Path| match fs::read(dir.join(key)) {
                    Err(error) if error.kind() == ErrorKind::NotFound => {
                        fs::metadata(dir).map(|_| None)
                    }
                    read => read.map(Some),
                };
                Self::in_directory(dir, read).await?
            }
            Self::Store(clerk) => clerk.get(key).await?.map(|claim| claim.value.to_vec()),
        };
        winner.map(parse).transpose()
    }

    async fn test_and_set(
        &self,
        machine: u64,
        epoch: u64,
        node: NodeId,
    ) -> Result<NodeId, Failure> {
        let (key, name) = (key(machine, epoch), node.0.to_string());
        match self {
            Self::Directory(dir) => {
                parse(Self::in_directory(dir, move |dir| link(dir, &key, &name)).await?)
            }
            Self::Store(clerk) => match clerk.cas(key, Expect::Absent, name).await? {
                Swap::Stored { .. } => Ok(node),
                Swap::Differs { .. } => {
                    Ok(self.winner(machine, epoch).await?.ok_or("the claim was deleted")?)
                }
            },
        }
    }

    async fn require_marker(&self, machine: u64) -> Result<(), Failure> {
        self.winner(machine, 0).await?.map(drop).ok_or_else(|| "it lacks the guest's marker".into())
    }

    fn close(self) {
        if let Self::Store(clerk) = self {
            tokio::spawn(async move { clerk.close().await });
        }
    }
}

/// Checks repeatedly that a claim would be answered, without writing anything.
pub(crate) struct Probe {
    arbiter: Arbiter,
    machine: u64,
    /// Kept between probes that succeed.
    session: Option<Session>,
}

impl Probe {
    pub(crate) fn new(arbiter: Arbiter, machine: u64) -> Self {
        Self { arbiter, machine, session: None }
    }

    pub(crate) async fn run(&mut self) -> Result<(), ArbiterFault> {
        let unreachable = |_| ArbiterFault::Unreachable;
        let session = match self.session.take() {
            Some(session) => session,
            None => self.arbiter.open().await.map_err(unreachable)?,
        };
        session
            .winner(self.machine, 0)
            .await
            .map_err(unreachable)?
            .ok_or(ArbiterFault::Unmarked)?;
        if let Session::Directory(dir) = &session {
            Session::in_directory(dir, check_writable).await.map_err(unreachable)?;
        }
        self.session = Some(session);
        Ok(())
    }
}

fn check_writable(dir: &Path) -> io::Result<()> {
    access(dir, Access::WRITE_OK)?;
    // Some file systems report no size.
    let is_full = statvfs(dir).is_ok_and(|disk| disk.f_blocks > 0 && disk.f_bfree == 0);
    if is_full { Err(ErrorKind::StorageFull.into()) } else { Ok(()) }
}

impl Arbiter {
    async fn open(&self) -> Result<Session, Failure> {
        Ok(match self {
            Self::Directory(dir) => Session::Directory(dir.clone()),
            Self::Store(addresses, cluster) => Session::Store(connect(addresses, *cluster).await?),
        })
    }

    /// Writes the marker of a guest, and claims the epochs up to `last_epoch` for `node`. The marker
    /// comes last, so that an interrupted call leaves the arbiter unmarked.
    pub(crate) async fn mark(
        &self,
        machine: u64,
        last_epoch: u64,
        node: NodeId,
    ) -> Result<(), ErrorMessage> {
        let session = self.open().await.map_err(ErrorMessage::new)?;
        let marked = async {
            for epoch in 1..=last_epoch {
                session.test_and_set(machine, epoch, node).await?;
            }
            session.test_and_set(machine, 0, Vm::RELAY).await.map(drop)
        };
        let marked = marked.await.map_err(ErrorMessage::new);
        session.close();
        marked
    }

    /// Whether the arbiter has the guest's marker.
    pub(crate) async fn is_marked(&self, machine: u64) -> Result<bool, ErrorMessage> {
        let marker = async { self.open().await?.winner(machine, 0).await };
        marker.await.map(|marker| marker.is_some()).map_err(ErrorMessage::new)
    }

    /// Claims an epoch for `node` and returns the winner. Idempotent.
    pub(crate) async fn claim(
        &self,
        machine: u64,
        epoch: u64,
        node: NodeId,
    ) -> Result<NodeId, ErrorMessage> {
        let session = self.open().await.map_err(ErrorMessage::new)?;
        let winner = async {
            // The first check keeps a claim out of the wrong arbiter. The second one notices an
            // arbiter that was emptied in between.
            session.require_marker(machine).await?;
            let winner = session.test_and_set(machine, epoch, node).await?;
            session.require_marker(machine).await.map(|()| winner)
        };
        let winner = winner.await.map_err(ErrorMessage::new);
        session.close();
        winner
    }

    /// The winners of the epochs from 1 on.
    pub(crate) async fn winners(&self, machine: u64) -> Result<Vec<NodeId>, ErrorMessage> {
        let winners = async {
            let (session, mut winners) = (self.open().await?, Vec::new());
            while let Some(winner) = session.winner(machine, winners.len() as u64 + 1).await? {
                winners.push(winner);
            }
            Ok::<_, Failure>(winners)
        };
        winners.await.map_err(ErrorMessage::new)
    }

    /// The directory or the addresses, for messages.
    pub(crate) fn location(&self) -> String {
        match self {
            Self::Directory(dir) => dir.display().to_string(),
            Self::Store(addresses, _) => addresses.join(","),
        }
    }

    /// Removes the claims of a machine that has ended, as far as that can be done at once.
    pub(crate) async fn forget(&self, machine: u64) {
        let prefix = prefix(machine);
        match self {
            Self::Directory(dir) => {
                // Without the marker, nobody can win an epoch whose claim is removed.
                fs::remove_file(dir.join(key(machine, 0))).ok();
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_epoch_has_one_winner_however_often_it_is_asked() {
        let dir = tempfile::tempdir().unwrap();
        let arbiter = Arbiter::Directory(dir.path().into());
        arbiter.mark(7, 0, Vm::RELAY).await.unwrap();
        for epoch in 1..5 {
            let claim = |node| arbiter.claim(7, epoch, NodeId(node));
            let (one, other) = tokio::join!(claim(1), claim(2));
            assert!(one.is_ok() && one == other && one == claim(1).await && one == claim(3).await);
        }
        assert_eq!(arbiter.winners(7).await.unwrap().len(), 4);
        arbiter.mark(8, 0, Vm::RELAY).await.unwrap();
        arbiter.forget(7).await;
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
        let unmounted = Arbiter::Directory(dir.path().join("gone"));
        assert!(unmounted.claim(7, 0, NodeId(1)).await.unwrap_err().to_string().contains("gone"));
    }

    #[tokio::test]
    async fn an_arbiter_without_the_marker_has_no_winner() {
        let dir = tempfile::tempdir().unwrap();
        let arbiter = Arbiter::Directory(dir.path().into());
        let mut probe = Probe::new(arbiter.clone(), 7);
        assert!(arbiter.claim(7, 1, NodeId(1)).await.unwrap_err().to_string().contains("marker"));
        assert_eq!(probe.run().await, Err(ArbiterFault::Unmarked));
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 0);

        arbiter.mark(7, 0, Vm::RELAY).await.unwrap();
        assert_eq!(probe.run().await, Ok(()));
        dir.close().unwrap();
        assert_eq!(probe.run().await, Err(ArbiterFault::Unreachable));
    }
}
