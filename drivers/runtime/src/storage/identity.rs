//! The ownership of a data directory: the lock that keeps a second process out, and the file that
//! names its node and cluster.
//!
//! `DIR/lock` is locked while the node runs and holds its pid. `DIR/identity.toml` is written when
//! the directory is created, when its log begins, and when a peer is first seen. It has a
//! [checksum and a copy](crate::storage::sealed).
//!
//! Next: [`crate::storage::known_peers`], which records the peers.

mod error;
mod written;

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};

use rustix::fs::FlockOperation;
use rustix::io::Errno;
use synod_engine::{ClusterId, Incarnation, NodeId, SmallMap};
use synod_io::file::create_dir_durably;
use synod_wal::OpenError;

use crate::volumes::Volume;
use crate::{NodeConfig, SealedFile};
pub use error::IdentityError;
use written::{Version, Written};

/// The version of the directory's layout that is written; the only one read.
pub const FORMAT: u32 = 1;

const FILE: &str = "identity.toml";

/// The owner of a directory, and its known peers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Identity {
    pub cluster: ClusterId,
    pub node: NodeId,
    pub incarnation: Incarnation,
    /// The name of the engine that wrote the directory, if the engine has a name.
    pub engine: Option<String>,
    peers: SmallMap<NodeId, Incarnation>,
    /// Whether there has been a log: if it is gone, it was lost.
    pub(crate) log_begun: bool,
    is_repaired: bool,
}

/// A directory that belongs to this process until the lock is dropped.
#[derive(Debug)]
pub struct Lock {
    dir: PathBuf,
    file: File,
}

impl Drop for Lock {
    fn drop(&mut self) {
        // A child that another thread has just forked shares the file until it executes its program.
        // Closing the file would leave the lock with that child.
        rustix::fs::flock(&self.file, FlockOperation::Unlock).ok();
    }
}

impl Lock {
    /// Locks `dir`, making it if it is missing.
    ///
    /// # Errors
    /// [`IdentityError`]; nothing in the directory was changed.
    pub fn take(dir: &Path) -> Result<Self, IdentityError> {
        let failed = |error: io::Error| match error.kind() {
            io::ErrorKind::PermissionDenied
            | io::ErrorKind::ReadOnlyFilesystem
            | io::ErrorKind::StorageFull
            | io::ErrorKind::NotADirectory
            | io::ErrorKind::AlreadyExists => {
                IdentityError::NotWritable { dir: dir.to_owned(), error }
            }
            _ => IdentityError::Io { path: dir.to_owned(), error },
        };
        create_dir_durably(dir).map_err(failed)?;
        let open = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(dir.join("lock"));
        let mut file = open.map_err(|error| match error.kind() {
            io::ErrorKind::PermissionDenied if dir.join("lock").exists() => {
                IdentityError::NotWritable { dir: dir.join("lock"), error }
            }
            _ => failed(error),
        })?;
        match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(Errno::WOULDBLOCK) => {
                let mut pid = String::new();
                file.read_to_string(&mut pid).map_err(failed)?;
                let pid = Some(pid.trim()).filter(|pid| !pid.is_empty()).unwrap_or("?").to_owned();
                return Err(IdentityError::Locked { dir: dir.to_owned(), pid });
            }
            Err(error) => return Err(failed(error.into())),
        }
        // Written in place: a node that was killed on a full disk must be able to start.
        file.rewind()
            .and_then(|()| writeln!(file, "{:<10}", std::process::id()))
            .map_err(failed)?;
        Ok(Self { dir: dir.to_owned(), file })
    }

    /// Locks `dir`, which must be there.
    ///
    /// # Errors
    /// [`IdentityError`]; nothing in the directory was changed.
    pub fn take_existing(dir: &Path) -> Result<Self, IdentityError> {
        let path = dir.join(FILE);
        match std::fs::metadata(&path) {
            Ok(_) => Self::take(dir),
            Err(error) => Err(IdentityError::Io { path, error }),
        }
    }

    /// Locks `dir` without writing to it, so that it may be a read-only copy.
    ///
    /// # Errors
    /// [`IdentityError`]; nothing in the directory was changed.
    pub fn observe(dir: &Path) -> Result<Self, IdentityError> {
        // No node has run in a copy without a lock file.
        let name = if dir.join("lock").exists() { "lock" } else { FILE };
        let path = dir.join(name);
        let file = File::open(&path).map_err(|error| IdentityError::Io { path, error })?;
        if file.try_lock_shared().is_err() {
            let pid = io::read_to_string(&file).unwrap_or_default().trim().to_owned();
            return Err(IdentityError::Locked { dir: dir.to_owned(), pid });
        }
        Ok(Self { dir: dir.to_owned(), file })
    }

    /// Lets a node start while the caller goes on reading its directory.
    pub fn release(&self) {
        self.file.unlock().ok();
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the identity of the locked directory. An empty directory gets a new identity with a
    /// random incarnation. If the node `joins` an existing cluster, that incarnation marks it as a
    /// [newcomer](Incarnation::is_newcomer).
    ///
    /// # Errors
    /// [`IdentityError`]; nothing in the directory was changed.
    pub fn identity(
        &self,
        cluster: ClusterId,
        node: NodeId,
        engine: Option<&str>,
        joins: bool,
    ) -> Result<Identity, IdentityError> {
        let identity = match self.read()? {
            Some(identity) => self.accept(identity, cluster, node, engine),
            None => self.create(cluster, node, engine, joins),
        }?;
        crate::private::protect(&self.dir);
        Ok(identity)
    }

    /// Returns `identity` if it matches the configured cluster, node and engine, and its log is
    /// present.
    fn accept(
        &self,
        identity: Identity,
        cluster: ClusterId,
        node: NodeId,
        engine: Option<&str>,
    ) -> Result<Identity, IdentityError> {
        if identity.cluster != cluster {
            let found = identity.cluster.0;
            let expected = cluster.0;
            return Err(IdentityError::Cluster { dir: self.dir.clone(), found, expected });
        }
        if identity.node != node {
            let found = identity.node;
            return Err(IdentityError::Node { dir: self.dir.clone(), found, expected: node });
        }
        if identity.engine.as_deref() != engine {
            let found = identity.engine;
            let expected = engine.map(str::to_owned);
            return Err(IdentityError::Engine { dir: self.dir.clone(), found, expected });
        }
        if identity.had_log() && !has_data(&Volume::log(&self.dir))? {
            return Err(IdentityError::LogGone { dir: self.dir.join("log") });
        }
        Ok(identity)
    }

    /// Reads the identity of the locked directory without checking its owner. `None` if it has
    /// none.
    ///
    /// # Errors
    /// [`IdentityError`]; nothing in the directory was changed.
    pub fn read(&self) -> Result<Option<Identity>, IdentityError> {
        let text = SealedFile::of_log(&self.dir, FILE).read(|text| self.is_intact(text));
        let text = text.map_err(|error| IdentityError::unread(self.file(), error))?;
        text.map(|text| self.parse(&text)).transpose()
    }

    fn is_intact(&self, text: &str) -> bool {
        !matches!(self.parse(text), Err(IdentityError::Damaged { .. }))
    }

    fn parse(&self, text: &str) -> Result<Identity, IdentityError> {
        let damaged = |why: String| IdentityError::Damaged { file: self.file(), why };
        let version: Version = toml::from_str(text).map_err(|error| damaged(error.to_string()))?;
        if version.format != FORMAT {
            return Err(IdentityError::Version { dir: self.dir.clone(), found: version.format });
        }
        let written: Written = toml::from_str(text).map_err(|error| damaged(error.to_string()))?;
        written.read().ok_or_else(|| damaged("an id is not a number".into()))
    }

    /// Refuses the log of another incarnation, which has none of this one's promises. It returns if
    /// files are put back after a rejoin, or if a disk that was missing is mounted again.
    pub(crate) fn check_log_owner(&self, identity: &Identity) -> Result<(), OpenError> {
        match Identity::of_log(&self.dir) {
            Some(owner) if owner.incarnation != identity.incarnation => Err(OpenError::Damaged {
                file: self.dir.join("log"),
                offset: 0,
                why: format!("it is the log of another incarnation, {:016x}", owner.incarnation.0),
            }),
            Some(_) | None => Ok(()),
        }
    }

    /// Takes durable note that this node has a log: it does not start without it again.
    ///
    /// # Errors
    /// [`IdentityError`]; nothing in the directory was changed.
    pub(crate) fn log_begun(&self, identity: &mut Identity) -> Result<(), IdentityError> {
        if identity.log_begun {
            SealedFile::of_log(&self.dir, FILE).refresh(|text| self.is_intact(text));
            return Ok(());
        }
        identity.log_begun = true;
        identity.write(&self.dir).map_err(|error| IdentityError::Io { path: self.file(), error })
    }

    /// A directory without an identity has no data either.
    fn is_blank(&self) -> Result<(), IdentityError> {
        if has_data(&Volume::log(&self.dir))? || has_data(&Volume::blobs(&self.dir))? {
            return Err(IdentityError::missing(&self.dir));
        }
        Ok(())
    }

    /// A view of `dir` that locks nothing. `None` if the directory is missing.
    fn unlocked(dir: &Path) -> Result<Option<Self>, IdentityError> {
        match File::open(dir) {
            Ok(file) => Ok(Some(Self { dir: dir.to_owned(), file })),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(IdentityError::Io { path: dir.to_owned(), error }),
        }
    }

    fn create(
        &self,
        cluster: ClusterId,
        node: NodeId,
        engine: Option<&str>,
        joins: bool,
    ) -> Result<Identity, IdentityError> {
        self.is_blank()?;
        let io = |error| IdentityError::Io { path: self.dir.clone(), error };
        let random = synod_io::random::u64();
        let incarnation =
            if joins { Incarnation::newcomer(random) } else { Incarnation::founder(random) };
        let peers = SmallMap::new();
        let log_begun = false;
        let is_repaired = false;
        let engine = engine.map(str::to_owned);
        let identity =
            Identity { cluster, node, incarnation, engine, peers, log_begun, is_repaired };
        identity.write(&self.dir).map_err(io)?;
        Ok(identity)
    }

    fn file(&self) -> PathBuf {
        self.dir.join(FILE)
    }
}

impl Identity {
    /// The identity that a start with `config` would find; `None` if it would make a new one. Nothing is locked or
    /// changed, so the node may be running.
    ///
    /// # Errors
    /// The [`IdentityError`] that a start with `config` would return.
    pub fn peek(config: &NodeConfig) -> Result<Option<Self>, IdentityError> {
        let Some(unlocked) = Lock::unlocked(&config.dir)? else { return Ok(None) };
        match unlocked.read()? {
            Some(found) => {
                unlocked.accept(found, config.cluster, config.node, config.engine).map(Some)
            }
            None => unlocked.is_blank().map(|()| None),
        }
    }

    /// The identity in `dir`, whatever its owner. Nothing is locked or changed.
    ///
    /// # Errors
    /// If the identity is unreadable.
    pub fn stored(dir: &Path) -> Result<Option<Self>, IdentityError> {
        Lock::unlocked(dir)?.map_or(Ok(None), |unlocked| unlocked.read())
    }

    /// The identity whose log is in `dir`, if the log has an intact copy of it.
    pub(crate) fn of_log(dir: &Path) -> Option<Self> {
        Lock::unlocked(dir).ok()??.parse(&SealedFile::of_log(dir, FILE).read_copy()?).ok()
    }

    /// Whether the directory was repaired. Its promises are then lost, so the node belongs to no
    /// group until it is added under its new incarnation. It must not found a group.
    pub fn is_repaired(&self) -> bool {
        self.is_repaired
    }

    /// Whether this incarnation has had a log, so that a missing one was lost.
    pub(crate) fn had_log(&self) -> bool {
        self.log_begun || self.has_met_peers()
    }

    pub fn has_met_peers(&self) -> bool {
        !self.is_repaired && !self.peers.is_empty()
    }

    pub fn met_peers(&self) -> impl Iterator<Item = NodeId> {
        self.peers.keys().copied()
    }

    /// The identity after a repair: a new incarnation without a log, with the same node, cluster
    /// and peers.
    pub(crate) fn repaired(&self, incarnation: Incarnation) -> Self {
        Self { incarnation, log_begun: false, is_repaired: true, ..self.clone() }
    }

    /// The identity of this node in a new cluster, with no known peers.
    pub(crate) fn refounded(&self, cluster: ClusterId) -> Self {
        Self { cluster, peers: SmallMap::new(), ..self.clone() }
    }

    /// Writes the identity durably to `dir`.
    pub(crate) fn write(&self, dir: &Path) -> io::Result<()> {
        let text = toml::to_string(&Written::of(self)).map_err(io::Error::other)?;
        SealedFile::of_log(dir, FILE).write(&text)
    }

    /// The incarnation by which `peer` is known.
    pub(crate) fn peer(&self, peer: NodeId) -> Option<Incarnation> {
        self.peers.get(&peer).copied()
    }

    /// Returns a copy that records this incarnation of `peer`.
    pub(crate) fn with_peer(&self, peer: NodeId, incarnation: Incarnation) -> Self {
        let mut next = self.clone();
        next.peers.insert(peer, incarnation);
        next
    }
}

fn has_data(volume: &Volume) -> Result<bool, IdentityError> {
    volume.has_data().map_err(|error| IdentityError::Io { path: volume.path().to_owned(), error })
}
