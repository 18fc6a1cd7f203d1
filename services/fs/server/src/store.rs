//! Opens the chunk directory, and guards its replicas with locks, the disk reserve and the proof of
//! ownership. Every function that touches a file blocks.
//!
//! Next, in `services/fs`: `core/src/server/replicas.rs` opens the replica, `chunks/src/replica.rs`
//! has its format on disk, and `server/src/directory.rs` writes and syncs the file.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, Permissions, TryLockError};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, RwLock};

use bytes::Bytes;
use rustix::fs::Access;
use synod_engine::{ClusterId, FoundingId, NodeId};
use synod_error::{Context, ErrorMessage};
use synod_fs_client::wire::fault;
use synod_fs_core::server::{Inventory, replicas};
use synod_fs_namespace::chunks::{Chunk, Fault, Handle, Mutation, Stamp, Version};
use synod_fs_namespace::disks::Kept;
use synod_io::sync::{self, lock};
use synod_runtime::{DiskReserve, DiskWatch, FreeSpace, Health, InodeUse, Unfit};

use crate::Config;
use crate::damage::{self, DamageLog};
use crate::directory::ChunkDirectory;
use crate::founding::{self, Provenance};
use crate::journal::{self, JournalFile};
use crate::owner::{self, Owner, Ownership};
use crate::space::{Allowance, HEADER_BYTES, Space};

/// The reserve of a store that is given neither the node's nor one in `fs.toml`.
const DEFAULT_RESERVE_BYTES: u64 = 512 << 20;
/// The number of locks that all chunks share. A prime, since handles come in strides.
const LOCKS: usize = 1_021;

pub(crate) struct Store {
    directory: ChunkDirectory,
    /// Set while the [`Ownership`] of this owner is unproven. No replica is served or changed meanwhile.
    unproven: Mutex<Option<Owner>>,
    /// Returns the founding of the server's cluster, which may get its id while the server runs.
    pub(crate) founding: Arc<dyn Fn() -> Option<FoundingId> + Send + Sync>,
    /// Returns whether the node is new, and has neither founded nor joined a cluster yet.
    is_outsider: Box<dyn Fn() -> bool + Send + Sync>,
    /// No replica is served or changed while this conflicts with `founding`.
    provenance: Mutex<Provenance>,
    /// Locked while the founding is written, so that readers of `provenance` wait for no disk.
    recording: Mutex<()>,
    pub(crate) space: Space,
    /// Whether the directory is on the file system of the log.
    pub(crate) shares_disk: bool,
    /// Times writes and the checks of heartbeats. Checkpoints and audits may be long on a working disk.
    pub(crate) watch: DiskWatch,
    /// The verdict on a member's copy of the master. A storage node has none, and so is always fit.
    pub(crate) health: Health,
    locks: Vec<RwLock<()>>,
}

/// An upper bound of the bytes that edits add to a replica, including the zeros before them.
fn growth_bytes(mutation: &Mutation, edits: &[(u32, Bytes)]) -> u64 {
    let last_offset = edits.iter().map(|(offset, _)| *offset).max().unwrap_or(0);
    let gap_bytes = u64::from(last_offset.saturating_sub(mutation.base.length));
    gap_bytes + edits.iter().map(|(_, bytes)| bytes.len() as u64).sum::<u64>()
}

/// The handles of the files in `dir` that have this extension.
fn list(dir: &Path, extension: &str) -> io::Result<impl Iterator<Item = io::Result<Handle>>> {
    let handle = move |entry: fs::DirEntry| {
        let name = entry.file_name();
        let stem = name.to_str()?.strip_suffix(extension)?.strip_suffix('.')?;
        u64::from_str_radix(stem, 16).ok().filter(|_| stem.len() == 16).map(Handle)
    };
    Ok(fs::read_dir(dir)?.filter_map(move |entry| entry.map(handle).transpose()))
}

fn claim(config: &Config, owner: Owner) -> io::Result<Ownership> {
    match list(&config.dir, "chunk").and_then(|mut chunks| chunks.next().transpose()) {
        Ok(Some(_)) => owner.claim(&config.dir, &config.node_dir),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(None) | Err(_) => Ok(Ownership::Certain),
    }
}

impl synod_fs_client::LocalReplicas for Store {
    fn read(&self, handle: Handle, stamp: Stamp, range: Range<u32>) -> Result<Bytes, Fault> {
        self.require_readable_disk()?;
        Self::read(self, handle, stamp, range)
    }
}

impl Store {
    /// Opens the chunk directory, or creates it, and makes it private to its owner.
    /// The error is a message for the operator, if it cannot be used or holds the chunks of another cluster.
    pub(crate) fn open(config: &Config, cluster: ClusterId, node: NodeId) -> Result<Self, String> {
        Self::load(config, Owner { cluster, node })
            .map_err(|error| format!("{}: {error}", config.dir.display()))
    }

    /// Puts the store under the node's reserve. A `reserve_bytes` in `fs.toml` can raise that, and
    /// can lower it only for a chunk directory on another file system than the log.
    pub(crate) fn with_reserve(mut self, config: &Config, shared: DiskReserve) -> Self {
        let is_shared = self.shares_disk;
        if config.reserve_bytes.is_none_or(|bytes| is_shared && bytes <= shared.kept_bytes()) {
            self.space.reserve = shared;
        }
        let inodes = if is_shared { InodeUse::PerItem } else { InodeUse::Alone };
        self.space.reserve = self.space.reserve.with_inodes(inodes);
        self
    }

    pub(crate) fn in_founding(
        self,
        founding: impl Fn() -> Option<FoundingId> + Send + Sync + 'static,
    ) -> Self {
        Self { founding: Arc::new(founding), ..self }
    }

    pub(crate) fn closed_while(
        self,
        is_outsider: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Self {
        Self { is_outsider: Box::new(is_outsider), ..self }
    }

    /// Finds the errors of [`open`](Self::open) that can be found without changing anything.
    pub(crate) fn check(config: &Config, owner: Owner) -> Result<(), ErrorMessage> {
        claim(config, owner).map(drop).context(config.dir.display())
    }

    fn load(config: &Config, owner: Owner) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(&config.dir)?;
        let store = Self::lock(config)?;
        let is_certain = claim(config, owner)? == Ownership::Certain;
        store.free_if_unused(owner.cluster)?;
        store.take_over(is_certain.then_some(owner))?;
        *lock(&store.unproven) = (!is_certain).then_some(owner);
        Ok(store)
    }

    /// Locks and lists the directory, and changes nothing in it.
    pub(crate) fn lock(config: &Config) -> io::Result<Self> {
        let path = config.dir.clone();
        let file = File::open(&path)?;
        if let Err(TryLockError::WouldBlock) = file.try_lock() {
            let why = "another node uses it; nothing was changed";
            return Err(io::Error::new(io::ErrorKind::ResourceBusy, why));
        }
        let reserve_bytes = config.reserve_bytes.unwrap_or(DEFAULT_RESERVE_BYTES);
        let present: BTreeSet<_> = list(&path, "chunk")?.collect::<io::Result<_>>()?;
        let device = |dir: &Path| fs::metadata(dir).map(|metadata| metadata.dev()).ok();
        Ok(Self {
            shares_disk: device(&config.dir) == device(&config.node_dir),
            watch: DiskWatch::new(&path),
            health: Health::default(),
            unproven: Mutex::default(),
            founding: Arc::new(|| None),
            is_outsider: Box::new(|| false),
            provenance: Mutex::new(Provenance::read(&path, !present.is_empty())?),
            recording: Mutex::default(),
            space: Space::new(&path, DiskReserve::new(FreeSpace::default(), reserve_bytes)),
            locks: (0..LOCKS).map(|_| RwLock::default()).collect(),
            directory: ChunkDirectory::new(path, file, Inventory::new(present)),
        })
    }

    pub(crate) fn provenance(&self) -> Provenance {
        *lock(&self.provenance)
    }

    /// Lets `cluster` have another cluster's directory that has no chunks. Another founding of the
    /// same cluster must not have it, or its chunks would lock the first founding out.
    pub(crate) fn free_if_unused(&self, cluster: ClusterId) -> io::Result<()> {
        let owner = Owner::read(&self.directory.path)?;
        if owner.is_some_and(|owner| owner.cluster != cluster) && self.inventory().counts().0 == 0 {
            self.accept_provenance();
        }
        Ok(())
    }

    /// Lets the server's founding have the directory.
    pub(crate) fn accept_provenance(&self) {
        *lock(&self.provenance) = Provenance::Free;
    }

    /// Writes the founding into the directory, once it is known.
    pub(crate) fn record_founding(&self) {
        let _recording = lock(&self.recording);
        let found = self.provenance();
        // A full disk must go on serving, so after a failure the next heartbeat tries again.
        if let Some(id) = (self.founding)()
            && found.conflict(Some(id)).is_none()
            && let Ok(named) = found.write(id, &self.directory.path)
        {
            *lock(&self.provenance) = named;
        }
    }

    /// Makes the directory private, records its `owner` if given, deletes incomplete copies,
    /// replays the journal, and recalls known damage.
    pub(crate) fn take_over(&self, owner: Option<Owner>) -> io::Result<()> {
        let ChunkDirectory { path, file, .. } = &self.directory;
        let mode = file.metadata()?.mode();
        if mode & 0o077 != 0
            && let Err(error) = file.set_permissions(Permissions::from_mode(mode & 0o700))
        {
            tracing::warn!(dir = %path.display(), %error, "the chunk directory is not private");
        }
        if let Some(owner) = owner {
            if self.provenance() == Provenance::Free && path.join(founding::FILE).exists() {
                fs::remove_file(path.join(founding::FILE))?;
            }
            // The id of another member may differ in one bit too.
            if Owner::read(path)?.is_none_or(|found| found.cluster != owner.cluster) {
                self.repair_owner(owner)?;
            }
            owner.write(path)?;
        }
        for handle in list(path, "fetched")? {
            fs::remove_file(path.join(format!("{}.fetched", handle?)))?;
        }
        self.journal().recover(&self.directory);
        self.inventory().recall_damage(&damage::read_list(path));
        file.sync_all()?;
        synod_io::file::sync_dir(&path.join(".."))
    }

    /// Writes the file `owner` again if it is damaged.
    pub(crate) fn repair_owner(&self, owner: Owner) -> io::Result<()> {
        let ChunkDirectory { path, damage, .. } = &self.directory;
        if lock(&self.unproven).is_none() && owner.is_damaged_in(path) {
            owner.write(path)?;
            damage.add(&path.join(owner::FILE));
        }
        Ok(())
    }

    pub(crate) fn damage(&self) -> &DamageLog {
        &self.directory.damage
    }

    /// Like [`read`](Self::read), but a chunk that is read from its start comes from the disk.
    pub(crate) fn scrub(
        &self,
        handle: Handle,
        stamp: Stamp,
        range: Range<u32>,
    ) -> Result<(), Fault> {
        if range.start == 0 {
            self.directory.evict(handle);
        }
        self.read(handle, stamp, range).map(drop)
    }

    pub(crate) fn is_unproven(&self) -> bool {
        self.require_proof().is_err()
    }

    /// Whether the directory has the current state of one of these chunks. Stamps contain a random
    /// number, except those of logged chunks, so another cluster's replicas do not match.
    pub(crate) fn has_proof(&self, chunks: &[Chunk]) -> bool {
        chunks.iter().any(|chunk| !chunk.stamp.is_logged() && self.is_current(chunk))
    }

    /// Takes the directory over if it [has a proof](Self::has_proof) among these chunks.
    pub(crate) fn prove(&self, chunks: &[Chunk]) -> Result<(), Fault> {
        if !self.has_proof(chunks) {
            return Ok(());
        }
        if self.provenance() == Provenance::Unnamed {
            self.accept_provenance();
        }
        let unproven = *lock(&self.unproven);
        if let Some(owner) = unproven {
            let ChunkDirectory { path, damage, .. } = &self.directory;
            let is_damaged =
                owner.is_damaged_in(path) || Owner::read(path).map_err(fault)?.is_none();
            owner.write(path).map_err(fault)?;
            *lock(&self.unproven) = None;
            if is_damaged {
                damage.add(&path.join(owner::FILE));
            }
        }
        Ok(())
    }

    /// Fails while the disk hangs and a majority works without this node. The watch alone refuses no
    /// read, because this server may have the only copy of a chunk.
    pub(crate) fn require_readable_disk(&self) -> Result<(), Fault> {
        let is_unfit = self.health.fault() == Some(Unfit::DiskHung);
        if is_unfit { self.require_answering_disk() } else { Ok(()) }
    }

    /// Fails while the directory's disk hangs, unless the logs of most nodes hang too.
    pub(crate) fn require_answering_disk(&self) -> Result<(), Fault> {
        let is_hung = if self.health.fault() == Some(Unfit::DiskHung) {
            self.shares_disk || self.watch.is_hung()
        } else {
            // If the log hangs without a fault, most disks have paused. Cached chunks are then served.
            self.watch.is_hung() && !self.health.is_disk_hung()
        };
        if is_hung { Err(Fault::Io("the disk hangs".into())) } else { Ok(()) }
    }

    fn require_proof(&self) -> Result<(), Fault> {
        let why = "its file `owner` names another cluster, and no chunk in it is known to this one";
        if lock(&self.unproven).is_some() {
            return Err(Fault::Io(why.into()));
        }
        self.provenance().conflict((self.founding)()).map_or(Ok(()), |why| Err(Fault::Io(why)))
    }

    /// Fails if a volume was mounted or unmounted at the directory's path since it was listed.
    pub(crate) fn require_same_volume(&self) -> io::Result<()> {
        let opened = self.directory.file.metadata()?;
        let found = fs::metadata(&self.directory.path)?;
        if (opened.dev(), opened.ino()) == (found.dev(), found.ino()) {
            return Ok(());
        }
        Err(io::Error::other("another directory has taken its place"))
    }

    pub(crate) fn is_current(&self, chunk: &Chunk) -> bool {
        let _shared = sync::read(self.chunk_lock(chunk.handle));
        replicas::is_current(&self.directory, chunk)
    }

    pub(crate) fn read(
        &self,
        handle: Handle,
        stamp: Stamp,
        range: Range<u32>,
    ) -> Result<Bytes, Fault> {
        self.require_proof()?;
        let _shared = sync::read(self.chunk_lock(handle));
        replicas::read(&self.directory, handle, stamp, range)
    }

    /// Like [`read`](Self::read), for a chunk that this server need not hold. A replica that is
    /// missing or stale is not marked as damaged.
    pub(crate) fn read_if_current(
        &self,
        handle: Handle,
        stamp: Stamp,
        range: Range<u32>,
    ) -> Result<Bytes, Fault> {
        self.require_proof()?;
        let _shared = sync::read(self.chunk_lock(handle));
        replicas::read_if_current(&self.directory, handle, stamp, range)
    }

    /// Prepares a mutation, on the `fetched` contents of its base if there are any.
    pub(crate) fn prepare(
        &self,
        mutation: &Mutation,
        edits: &[(u32, Bytes)],
        fetched: Option<Bytes>,
        allowance: Allowance,
    ) -> Result<(), Fault> {
        self.require_proof()?;

        // The master still sends clients to an emptied node, in the place of its predecessor. Their
        // chunks would name no founding, and lock the directory after the node has joined.
        if (self.is_outsider)() {
            return Err(Fault::Io("this node belongs to no founding yet".into()));
        }

        let fetched_bytes = fetched.as_ref().map_or(0, Bytes::len) as u64;
        let header_bytes =
            if fetched.is_some() || mutation.base.length == 0 { HEADER_BYTES } else { 0 };
        if header_bytes > 0 {
            // A new file must not land in the bare mount point of a volume that has gone.
            self.require_same_volume().map_err(fault)?;
            // A crash before the first heartbeat would otherwise leave chunks of no founding.
            self.record_founding();
        }
        let bytes = header_bytes + fetched_bytes + growth_bytes(mutation, edits);
        let _booking =
            (allowance == Allowance::Room).then(|| self.space.book(bytes)).transpose()?;
        let _exclusive = sync::write(self.chunk_lock(mutation.handle));
        let prepared = replicas::prepare(&self.directory, mutation, edits, fetched);
        // The caller now fetches a copy, so no read will ever meet this damage.
        if prepared == Err(Fault::Damaged) {
            self.directory.damage.add(&self.directory.path_of(mutation.handle));
        }
        prepared
    }

    pub(crate) fn journal(&self) -> &JournalFile {
        &self.directory.journal
    }

    #[cfg(test)]
    pub(crate) fn directory(&self) -> &ChunkDirectory {
        &self.directory
    }

    /// Makes the journal, if the disk has plenty of room.
    pub(crate) fn create_journal(&self) -> Result<(), Fault> {
        self.probe()?;
        if self.space.measure()?.available_bytes >= journal::MIN_ROOM_BYTES {
            self.journal().create(&self.directory);
        }
        Ok(())
    }

    /// Frees a half of the journal. Returns whether records are left.
    pub(crate) fn checkpoint(&self) -> bool {
        self.journal().checkpoint(&self.directory)
    }

    /// Deletes replicas, except those that a lease after `horizon` has written.
    pub(crate) fn delete(&self, garbage: &[Handle], horizon: Version) -> Result<(), Fault> {
        if !garbage.is_empty() {
            self.probe()?;
        }
        for &handle in garbage {
            let _exclusive = sync::write(self.chunk_lock(handle));
            replicas::delete(&self.directory, handle, horizon);
        }
        Ok(())
    }

    pub(crate) fn measure(&self, handles: &[Handle]) -> Kept {
        let files = handles.iter().flat_map(|handle| fs::metadata(self.directory.path_of(*handle)));
        // The files are sparse, so their lengths say little.
        Kept::new(handles.len() as u64, files.map(|file| file.blocks() * 512).sum())
    }

    pub(crate) fn inventory(&self) -> MutexGuard<'_, Inventory> {
        lock(&self.directory.inventory)
    }

    /// Fails if the directory is gone or read-only.
    pub(crate) fn probe(&self) -> Result<(), Fault> {
        self.require_proof()?;
        self.require_same_volume().map_err(fault)?;
        rustix::fs::access(&self.directory.path, Access::WRITE_OK)
            .map_err(|error| fault(error.into()))?;
        File::options()
            .write(true)
            .open(self.directory.path.join(owner::FILE))
            .map(drop)
            .map_err(fault)
    }

    fn chunk_lock(&self, handle: Handle) -> &RwLock<()> {
        &self.locks[handle.0 as usize % LOCKS]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_founding_neither_deletes_the_chunks_nor_takes_the_directory_over() {
        let dir = tempfile::tempdir().unwrap();
        let config = Config::read(dir.path()).unwrap();
        let open = |founding| {
            let store = Store::open(&config, ClusterId(1), NodeId(1)).unwrap();
            let store = store.in_founding(move || Some(FoundingId::new(founding)));
            store.record_founding();
            store
        };
        let chunk = open(10).directory.path_of(Handle(1));
        fs::write(&chunk, "").unwrap();

        assert!(open(20).delete(&[Handle(1)], Version(9)).is_err() && chunk.exists());
        assert!(open(10).delete(&[Handle(1)], Version(9)).is_ok() && !chunk.exists());
    }

    #[test]
    fn a_node_outside_any_founding_takes_no_chunk() {
        let dir = tempfile::tempdir().unwrap();
        let config = Config::read(dir.path()).unwrap();
        let base = Chunk::default();
        let stamp = Stamp { version: Version(1), serial: 1, nonce: 0 };
        let mutation =
            Mutation { handle: base.handle, base, stamp, edits: Vec::new(), verify: false };
        let edits = [(0, Bytes::from_static(b"data"))];

        for is_outsider in [true, false] {
            let store = Store::open(&config, ClusterId(1), NodeId(1)).unwrap();
            let store = store.closed_while(move || is_outsider);
            let prepared = store.prepare(&mutation, &edits, None, Allowance::Overdraft);
            assert_eq!(prepared.is_err(), is_outsider);
            assert_eq!(store.directory.path_of(mutation.handle).exists(), !is_outsider);
        }
    }
}
