//! Opens the chunk directory, and guards its replicas with locks, the disk reserve and the proof of
//! ownership. Every function that touches a file blocks.
//!
//! Next, in `services/fs`: `core/src/server/replicas.rs` opens the replica, `chunks/src/replica.rs`
//! has its format on disk, and `server/src/directory.rs` writes and syncs the file.

use std::fs::{self, DirBuilder, File, Permissions, TryLockError};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::Path;
use std::sync::{Mutex, MutexGuard, RwLock};

use bytes::Bytes;
use synod_engine::{ClusterId, NodeId};
use synod_error::{Context, ErrorMessage};
use synod_fs_chunks::{Chunk, Fault, Handle, Mutation, Stamp, Version};
use synod_fs_client::wire::fault;
use synod_fs_core::server::{Inventory, replicas};
use synod_io::sync::{self, lock};
use synod_runtime::{DiskReserve, FreeSpace};

use crate::Config;
use crate::damage::DamageLog;
use crate::directory::ChunkDirectory;
use crate::owner::{self, Claim, Owner};
use crate::space::{Allowance, HEADER_BYTES, Space};

/// The reserve of a store that is given neither the node's nor one in `fs.toml`.
const DEFAULT_RESERVE_BYTES: u64 = 512 << 20;
/// The number of locks that all chunks share. A prime, since handles come in strides.
const LOCKS: usize = 1_021;

/// The replicas of one chunk server.
pub struct Store {
    directory: ChunkDirectory,
    /// Set while the [`Claim`] of this owner is unproven. No replica is served or changed meanwhile.
    unproven: Mutex<Option<Owner>>,
    pub(crate) space: Space,
    /// Whether the directory is on the file system of the log.
    pub(crate) shares_disk: bool,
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

fn claim(config: &Config, owner: Owner) -> io::Result<Claim> {
    match list(&config.dir, "chunk").and_then(|mut chunks| chunks.next().transpose()) {
        Ok(Some(_)) => owner.claim(&config.dir, &config.node_dir),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(None) | Err(_) => Ok(Claim::Certain),
    }
}

impl synod_fs_client::LocalReplicas for Store {
    fn read(&self, handle: Handle, stamp: Stamp, range: Range<u32>) -> Result<Bytes, Fault> {
        Self::read(self, handle, stamp, range)
    }
}

impl Store {
    /// Opens the chunk directory, or creates it, and makes it private to its owner.
    ///
    /// # Errors
    /// A message for the operator, if it cannot be used or holds the chunks of another cluster.
    pub fn open(config: &Config, cluster: ClusterId, node: NodeId) -> Result<Self, String> {
        Self::load(config, Owner { cluster, node })
            .map_err(|error| format!("{}: {error}", config.dir.display()))
    }

    /// Puts the store under the node's reserve. A `reserve_bytes` in `fs.toml` can raise that, and
    /// can lower it only for a chunk directory on another file system than the log.
    #[must_use]
    pub fn with_reserve(mut self, config: &Config, shared: DiskReserve) -> Self {
        let is_shared = self.shares_disk;
        if config.reserve_bytes.is_none_or(|bytes| is_shared && bytes <= shared.kept_bytes()) {
            self.space.reserve = shared;
        }
        self
    }

    /// Finds the errors of [`open`](Self::open) that can be found without changing anything.
    pub(crate) fn check(config: &Config, owner: Owner) -> Result<(), ErrorMessage> {
        claim(config, owner).map(drop).context(config.dir.display())
    }

    fn load(config: &Config, owner: Owner) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(&config.dir)?;
        let store = Self::lock(config)?;
        let is_certain = claim(config, owner)? == Claim::Certain;
        store.take_over(is_certain.then_some(owner))?;
        *lock(&store.unproven) = (!is_certain).then_some(owner);
        Ok(store)
    }

    /// Locks and lists the directory, and changes nothing in it.
    pub(crate) fn lock(config: &Config) -> io::Result<Self> {
        let path = config.dir.clone();
        let file = File::open(&path)?;
        if let Err(TryLockError::WouldBlock) = file.try_lock() {
            return Err(io::Error::other("another node uses it; nothing was changed"));
        }
        let reserve_bytes = config.reserve_bytes.unwrap_or(DEFAULT_RESERVE_BYTES);
        let present = list(&path, "chunk")?.collect::<io::Result<_>>()?;
        let device = |dir: &Path| fs::metadata(dir).map(|metadata| metadata.dev()).ok();
        Ok(Self {
            shares_disk: device(&config.dir) == device(&config.node_dir),
            unproven: Mutex::default(),
            space: Space::new(&path, DiskReserve::new(FreeSpace::default(), reserve_bytes)),
            locks: (0..LOCKS).map(|_| RwLock::default()).collect(),
            directory: ChunkDirectory {
                path,
                file,
                inventory: Mutex::new(Inventory::new(present)),
                damage: DamageLog::default(),
            },
        })
    }

    /// Makes the directory private, records its `owner` if given, and deletes incomplete copies.
    pub(crate) fn take_over(&self, owner: Option<Owner>) -> io::Result<()> {
        let ChunkDirectory { path, file, .. } = &self.directory;
        if file.metadata()?.mode() & 0o077 != 0
            && let Err(error) = file.set_permissions(Permissions::from_mode(0o700))
        {
            tracing::warn!(dir = %path.display(), %error, "the chunk directory is not private");
        }
        if let Some(owner) = owner {
            // The id of another member may differ in one bit too.
            if Owner::read(path)?.is_none_or(|found| found.cluster != owner.cluster) {
                self.repair_owner(owner)?;
            }
            owner.write(path)?;
        }
        for handle in list(path, "fetched")? {
            fs::remove_file(path.join(format!("{}.fetched", handle?)))?;
        }
        file.sync_all()?;
        synod_io::file::sync_dir(&path.join(".."))
    }

    /// Writes the file `owner` again if it is damaged.
    pub(crate) fn repair_owner(&self, owner: Owner) -> io::Result<()> {
        let ChunkDirectory { path, damage, .. } = &self.directory;
        if !self.is_unproven() && owner.is_damaged_in(path) {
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
        lock(&self.unproven).is_some()
    }

    /// Whether the directory has the current state of one of these chunks. Stamps contain a random
    /// number, except those of logged chunks, so another cluster's replicas do not match.
    pub(crate) fn has_proof(&self, chunks: &[Chunk]) -> bool {
        chunks.iter().any(|chunk| !chunk.stamp.is_logged() && self.is_current(chunk))
    }

    /// Takes the directory over if it [has a proof](Self::has_proof) among these chunks.
    pub(crate) fn prove(&self, chunks: &[Chunk]) -> Result<(), Fault> {
        let Some(owner) = *lock(&self.unproven) else { return Ok(()) };
        if self.has_proof(chunks) {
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

    fn require_proof(&self) -> Result<(), Fault> {
        let why = "its file `owner` names another cluster, and no chunk in it is known to this one";
        if self.is_unproven() { Err(Fault::Io(why.into())) } else { Ok(()) }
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
        let fetched_bytes = fetched.as_ref().map_or(0, Bytes::len) as u64;
        let header_bytes =
            if fetched.is_some() || mutation.base.length == 0 { HEADER_BYTES } else { 0 };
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

    /// Deletes replicas, except those that a lease after `horizon` has written.
    pub(crate) fn delete(&self, garbage: &[Handle], horizon: Version) -> Result<(), Fault> {
        self.require_proof()?;
        for &handle in garbage {
            let _exclusive = sync::write(self.chunk_lock(handle));
            replicas::delete(&self.directory, handle, horizon);
        }
        Ok(())
    }

    pub(crate) fn inventory(&self) -> MutexGuard<'_, Inventory> {
        lock(&self.directory.inventory)
    }

    /// Fails if the directory is gone, or its disk has turned read-only.
    pub(crate) fn probe(&self) -> Result<(), Fault> {
        self.require_proof()?;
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
