//! The directory of chunk files. Whatever touches a file here blocks.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, OpenOptions, Permissions, TryLockError};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError, RwLock};

use bytes::Bytes;
use rustix::io::Errno;
use synod_chunks::{Chunk, Fault, Handle, Medium, Mutation, Replica, Stamp, Version};
use synod_engine::{ClusterId, NodeId, Sound};
use synod_files::wire::{fault, random};
use synod_namespace::{Holdings, PAGE};
use synod_runtime::{DiskReserve, FreeSpace};

use crate::owner::{self, Claim, Owner};
use crate::space::Space;
use crate::{Config, locked};

/// The reserve of a store that is given neither the node's nor one in `fs.toml`.
const DEFAULT_RESERVE_BYTES: u64 = 512 << 20;
/// The number of locks that all chunks share. A prime, since handles come in strides.
const LOCKS: usize = 1_021;

/// The replicas of one chunk server.
pub struct Store {
    path: PathBuf,
    /// Locked, since two nodes in one directory would delete each other's chunks.
    directory: File,
    /// Set while the [`Claim`] of this owner is unproven. No replica is served or changed meanwhile.
    unproven: Mutex<Option<Owner>>,
    pub(crate) space: Space,
    locks: Vec<RwLock<()>>,
    present: Mutex<BTreeSet<Handle>>,
    /// Replicas that are reported until they are repaired or disowned.
    damaged: Mutex<BTreeSet<Handle>>,
}

struct ChunkFile(File);

impl Medium for ChunkFile {
    fn read(&self, offset: usize, zeros: &mut [u8]) -> Result<(), Fault> {
        let mut done = 0;
        while done < zeros.len() {
            match self.0.read_at(&mut zeros[done..], (offset + done) as u64) {
                Ok(0) => break,
                Ok(count) => done += count,
                // A sector that cannot be read has the same cure as one that reads wrong.
                Err(_) => return Err(Fault::Damaged),
            }
        }
        Ok(())
    }

    fn write(&mut self, offset: usize, bytes: &[u8]) -> Result<(), Fault> {
        self.0.write_all_at(bytes, offset as u64).map_err(fault)
    }

    fn sync(&mut self) -> Result<(), Fault> {
        self.0.sync_data().map_err(fault)
    }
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
        let device = |dir: &Path| fs::metadata(dir).map(|metadata| metadata.dev()).ok();
        let is_shared = device(&config.dir) == device(&config.node_dir);
        if config.reserve_bytes.is_none_or(|bytes| is_shared && bytes <= shared.kept_bytes()) {
            self.space.reserve = shared;
        }
        self
    }

    /// Finds the errors of [`open`](Self::open) that can be found without changing anything.
    pub(crate) fn check(config: &Config, owner: Owner) -> Result<(), String> {
        claim(config, owner).map(drop).map_err(|error| format!("{}: {error}", config.dir.display()))
    }

    fn load(config: &Config, owner: Owner) -> io::Result<Self> {
        let path = config.dir.clone();
        DirBuilder::new().recursive(true).mode(0o700).create(&path)?;
        let directory = File::open(&path)?;
        if let Err(TryLockError::WouldBlock) = directory.try_lock() {
            return Err(io::Error::other("another node uses it; nothing was changed"));
        }
        let claim = claim(config, owner)?;
        if directory.metadata()?.mode() & 0o077 != 0
            && let Err(error) = directory.set_permissions(Permissions::from_mode(0o700))
        {
            tracing::warn!(dir = %path.display(), %error, "the chunk directory is not private");
        }
        if claim == Claim::Certain {
            owner.write(&path)?;
        }
        for handle in list(&path, "fetched")? {
            fs::remove_file(path.join(format!("{}.fetched", handle?)))?;
        }
        directory.sync_all()?;
        File::open(path.join(".."))?.sync_all()?;
        let reserve_bytes = config.reserve_bytes.unwrap_or(DEFAULT_RESERVE_BYTES);
        let present = list(&path, "chunk")?.collect::<io::Result<_>>()?;
        Ok(Self {
            directory,
            unproven: Mutex::new((claim == Claim::Unproven).then_some(owner)),
            space: Space::new(&path, DiskReserve::new(FreeSpace::default(), reserve_bytes)),
            locks: (0..LOCKS).map(|_| RwLock::default()).collect(),
            present: Mutex::new(present),
            damaged: Mutex::default(),
            path,
        })
    }

    pub(crate) fn is_unproven(&self) -> bool {
        locked(&self.unproven).is_some()
    }

    /// Takes the directory over if it has the current state of one of these chunks. Stamps contain
    /// a random number, so another cluster's replicas do not match.
    pub(crate) fn prove(&self, chunks: &[Chunk]) -> Result<(), Fault> {
        let Some(owner) = *locked(&self.unproven) else { return Ok(()) };
        if chunks.iter().any(|chunk| self.is_current(chunk)) {
            owner.write(&self.path).map_err(fault)?;
            *locked(&self.unproven) = None;
        }
        Ok(())
    }

    fn require_proof(&self) -> Result<(), Fault> {
        let why = "its file `owner` names another cluster, and no chunk in it is known to this one";
        if self.is_unproven() { Err(Fault::Io(why.into())) } else { Ok(()) }
    }

    pub(crate) fn is_current(&self, chunk: &Chunk) -> bool {
        let _shared = self.lock(chunk.handle).read().unwrap_or_else(PoisonError::into_inner);
        self.replica(chunk.handle, &mut File::options()).is_ok_and(|found| found.has(chunk.stamp))
    }

    pub(crate) fn read(
        &self,
        handle: Handle,
        stamp: Stamp,
        range: Range<u32>,
    ) -> Result<Bytes, Fault> {
        self.require_proof()?;
        let _shared = self.lock(handle).read().unwrap_or_else(PoisonError::into_inner);
        let read = self
            .replica(handle, &mut File::options())
            .and_then(|replica| replica.read(stamp, range));
        if let Err(fault) = &read
            && fault.needs_copy()
            && locked(&self.damaged).insert(handle)
        {
            tracing::warn!(chunk = %handle, %fault, "a chunk cannot be served");
        }
        read
    }

    /// Prepares a mutation, on the `fetched` contents of its base if there are any.
    pub(crate) fn prepare(
        &self,
        mutation: &Mutation,
        edits: &[(u32, Bytes)],
        fetched: Option<Bytes>,
    ) -> Result<(), Fault> {
        let handle = mutation.handle;
        let is_new = mutation.base.stamp == Stamp::default() || fetched.is_some();
        self.require_proof()?;
        let fetched_bytes = fetched.as_ref().map_or(0, Bytes::len) as u64;
        let _booking = self.space.book(fetched_bytes + growth_bytes(mutation, edits))?;
        let _exclusive = self.lock(handle).write().unwrap_or_else(PoisonError::into_inner);
        if is_new {
            locked(&self.present).insert(handle);
        }
        if let Some(contents) = fetched {
            self.install(mutation, contents)?;
        }
        let prepared = self
            .replica(handle, File::options().write(true).create(is_new).mode(0o600))
            .and_then(|mut replica| replica.prepare(mutation, edits));
        if is_new {
            // Even after a failure, since the next mutation will not know that the name is new.
            self.directory.sync_all().map_err(fault)?;
        }
        if prepared.is_ok() && (is_new || mutation.verify) {
            locked(&self.damaged).remove(&handle);
        }
        prepared
    }

    fn install(&self, mutation: &Mutation, contents: Bytes) -> Result<(), Fault> {
        match self.replica(mutation.handle, &mut File::options()) {
            Err(fault) if fault.needs_copy() => {}
            replica => replica?.admits(mutation)?,
        }
        let path = self.file(mutation.handle);
        let fetched = path.with_extension("fetched");
        let file =
            File::options().write(true).create(true).truncate(true).mode(0o600).open(&fetched);
        let file = ChunkFile(file.map_err(fault)?);
        match Replica::create(file, Sound, mutation.base.stamp, contents) {
            Ok(()) => fs::rename(&fetched, path).map_err(fault),
            Err(failure) => fs::remove_file(&fetched).map_err(fault).and(Err(failure)),
        }
    }

    /// The replicas from `from` on that the master does not list for this server. Their damage is
    /// not reported any more.
    pub(crate) fn unlisted(&self, from: Handle, holdings: &Holdings) -> Vec<Handle> {
        let range = from..holdings.next.unwrap_or(Handle(u64::MAX));
        let is_unlisted = |handle: &Handle| holdings.disowns(*handle);
        locked(&self.damaged).extract_if(range.clone(), is_unlisted).for_each(drop);
        locked(&self.present).range(range).copied().filter(is_unlisted).collect()
    }

    /// Deletes replicas, except those that a lease after `horizon` has written.
    pub(crate) fn delete(&self, garbage: &[Handle], horizon: Version) -> Result<(), Fault> {
        self.require_proof()?;
        for &handle in garbage {
            let _exclusive = self.lock(handle).write().unwrap_or_else(PoisonError::into_inner);
            let replica = self.replica(handle, &mut File::options());
            if replica.map_or_else(|fault| fault.needs_copy(), |found| found.is_garbage(horizon)) {
                locked(&self.present).remove(&handle);
                if let Err(error) = fs::remove_file(self.file(handle)) {
                    tracing::warn!(chunk = %handle, %error, "garbage cannot be deleted");
                }
            }
        }
        Ok(())
    }

    pub(crate) fn has(&self, handle: Handle) -> bool {
        locked(&self.present).contains(&handle)
    }

    pub(crate) fn random_handle(&self) -> Handle {
        let present = locked(&self.present);
        present.iter().nth(random() as usize % present.len().max(1)).copied().unwrap_or_default()
    }

    /// A page of the damaged replicas, and where the next one begins.
    pub(crate) fn damaged(&self, from: Handle) -> (Vec<Handle>, Option<Handle>) {
        let damaged = locked(&self.damaged);
        let mut handles = damaged.range(from..).copied();
        (handles.by_ref().take(PAGE).collect(), handles.next())
    }

    /// Fails if the directory is gone, or its disk has turned read-only.
    pub(crate) fn probe(&self) -> Result<(), Fault> {
        self.require_proof()?;
        File::options().write(true).open(self.path.join(owner::FILE)).map(drop).map_err(fault)
    }

    fn replica(
        &self,
        handle: Handle,
        how: &mut OpenOptions,
    ) -> Result<Replica<ChunkFile, Sound>, Fault> {
        let file = how.read(true).open(self.file(handle));
        let file = file.map_err(|error| match Errno::from_io_error(&error) {
            Some(Errno::NOENT) => Fault::Stale,
            Some(Errno::IO | Errno::ACCESS) => Fault::Damaged,
            _ => fault(error),
        })?;
        Replica::open(ChunkFile(file), Sound)
    }

    fn file(&self, handle: Handle) -> PathBuf {
        self.path.join(format!("{handle}.chunk"))
    }

    fn lock(&self, handle: Handle) -> &RwLock<()> {
        &self.locks[handle.0 as usize % LOCKS]
    }
}
