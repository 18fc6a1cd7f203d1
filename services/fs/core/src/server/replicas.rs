//! Reads, changes and deletes the replicas in a chunk directory.
//!
//! The caller locks the one chunk that a function names: shared for [`read`] and [`is_current`],
//! exclusive for [`prepare`] and [`delete`].

use core::ops::{DerefMut, Range};

use bytes::Bytes;
use synod_engine::Without;
use synod_fs_namespace::chunks::{
    Chunk, Fault, Handle, Medium, Mutation, Replica, Rules, Stamp, Version,
};

use super::Inventory;

/// The purpose for which a chunk file is opened.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Read,
    Write,
    /// Reading and writing, after creating the file if it is missing.
    Create,
}

/// A directory with one file for each chunk: real in a server, a map in the simulator.
pub trait Directory {
    /// An open file.
    type File: Medium;

    /// The safety rules that are disabled. Only the simulator overrides this.
    fn rules(&self) -> Without {
        Without::default()
    }
    /// Borrows the index. The borrow ends before any file is touched.
    fn inventory(&self) -> impl DerefMut<Target = Inventory>;
    /// Opens the file of a chunk. A missing file is [`Fault::Stale`].
    fn open(&self, handle: Handle, mode: Mode) -> Result<Self::File, Fault>;
    /// Lets `fill` write an empty file, which then replaces that of the chunk atomically.
    fn replace(
        &self,
        handle: Handle,
        fill: impl FnOnce(Self::File) -> Result<(), Fault>,
    ) -> Result<(), Fault>;
    /// Deletes the file of a chunk.
    fn remove(&self, handle: Handle);
    /// Makes the names of the files durable.
    fn sync(&self) -> Result<(), Fault>;
    /// Like `sync`, if all new files have been synced. Some file systems have then nothing left to do.
    fn sync_new_names(&self) -> Result<(), Fault> {
        self.sync()
    }
    /// Makes the first state of a chunk durable in the [journal](super::journal). Returns `false` if
    /// its file must be synced instead.
    fn journal(&self, _handle: Handle, _stamp: Stamp, _contents: &Bytes) -> bool {
        false
    }
    /// Makes the file of a chunk and its name durable, if the chunk is journaled.
    fn settle(&self, _handle: Handle) -> Result<(), Fault> {
        Ok(())
    }
    /// Called when a replica is newly found to be damaged, stale or missing.
    fn found_damage(&self, handle: Handle, fault: &Fault);
}

/// Reads from the state `stamp` of a chunk, or a later one. Damage is marked for the next heartbeat.
pub fn read(
    directory: &impl Directory,
    handle: Handle,
    stamp: Stamp,
    range: Range<u32>,
) -> Result<Bytes, Fault> {
    let read = open(directory, handle, Mode::Read).and_then(|replica| replica.read(stamp, range));
    if let Err(fault) = &read
        && fault.needs_copy()
        && directory.inventory().damaged.insert(handle)
    {
        directory.found_damage(handle, fault);
    }
    read
}

/// Like [`read`], for a chunk that the server need not hold. A missing or stale replica is not marked.
pub fn read_if_current(
    directory: &impl Directory,
    handle: Handle,
    stamp: Stamp,
    range: Range<u32>,
) -> Result<Bytes, Fault> {
    match open(directory, handle, Mode::Read).and_then(|found| found.read(stamp, range.clone())) {
        Err(Fault::Damaged) => read(directory, handle, stamp, range),
        result => result,
    }
}

/// Whether the directory has exactly this state of the chunk. The blocks are not checked.
pub fn is_current(directory: &impl Directory, chunk: &Chunk) -> bool {
    open(directory, chunk.handle, Mode::Read).is_ok_and(|replica| replica.has(chunk.stamp))
}

/// Makes a mutation durable, on top of the `fetched` contents of its base if there are any.
pub fn prepare(
    directory: &impl Directory,
    mutation: &Mutation,
    edits: &[(u32, Bytes)],
    fetched: Option<Bytes>,
) -> Result<(), Fault> {
    let handle = mutation.handle;
    directory.settle(handle)?;
    let is_new = mutation.base.stamp == Stamp::default() || fetched.is_some();
    let had_no_file = is_new && directory.inventory().present.insert(handle);
    if had_no_file && fetched.is_none() {
        return create(directory, mutation, edits);
    }

    if let Some(contents) = fetched {
        install(directory, mutation, contents)?;
    }
    let prepared = open(directory, handle, if is_new { Mode::Create } else { Mode::Write })
        .and_then(|mut replica| replica.prepare(mutation, edits));
    if is_new {
        // Even after a failure, since the next mutation will not know that the name is new.
        directory.sync()?;
    }
    if prepared.is_ok() && (is_new || mutation.verify) {
        directory.inventory().damaged.remove(&handle);
    }
    prepared
}

/// Makes the first mutation of a chunk durable, in a new file.
fn create(
    directory: &impl Directory,
    mutation: &Mutation,
    edits: &[(u32, Bytes)],
) -> Result<(), Fault> {
    let Mutation { handle, stamp, .. } = *mutation;
    let mut file = directory.open(handle, Mode::Create)?;
    Replica::with_rules(Unsynced(&mut file), directory.rules())?.prepare(mutation, edits)?;

    let is_journaled = || matches!(edits, [(0, bytes)] if directory.journal(handle, stamp, bytes));
    if directory.rules().mutation_is_synced() && !is_journaled() {
        file.sync()?;
        directory.sync_new_names()?;
    }
    directory.inventory().damaged.remove(&handle);
    Ok(())
}

/// Writes the first state of a chunk again, without a sync, unless the replica has gone on from it.
pub(super) fn restore(
    directory: &impl Directory,
    handle: Handle,
    stamp: Stamp,
    contents: Bytes,
) -> Result<(), Fault> {
    directory.inventory().present.insert(handle);
    let mut file = directory.open(handle, Mode::Create)?;
    let [_, newest] = Replica::with_rules(Unsynced(&mut file), directory.rules())?.stamps();
    if newest != stamp && !newest.precedes(stamp) {
        return Ok(());
    }
    // A file that reads well may be only in the cache, after a write to the disk has failed.
    Replica::create(Unsynced(&mut file), directory.rules(), stamp, contents)
}

/// A file whose sync is left to the caller.
struct Unsynced<'a, M>(&'a mut M);

impl<M: Medium> Medium for Unsynced<'_, M> {
    const BLOCK_BYTES: usize = M::BLOCK_BYTES;
    const BLOCKS: usize = M::BLOCKS;

    fn read(&self, offset: usize, zeros: &mut [u8]) -> Result<(), Fault> {
        self.0.read(offset, zeros)
    }

    fn write(&mut self, offset: usize, bytes: &[u8]) -> Result<(), Fault> {
        self.0.write(offset, bytes)
    }

    fn write_run(&mut self, offset: usize, parts: &[Bytes]) -> Result<(), Fault> {
        self.0.write_run(offset, parts)
    }

    fn sync(&mut self) -> Result<(), Fault> {
        Ok(())
    }
}

/// Deletes a replica, unless a lease after `horizon` has written it.
pub fn delete(directory: &impl Directory, handle: Handle, horizon: Version) {
    let replica = open(directory, handle, Mode::Read);
    if replica.map_or_else(|fault| fault.needs_copy(), |found| found.is_garbage(horizon)) {
        directory.inventory().present.remove(&handle);
        directory.inventory().unaccounted.remove(&handle);
        directory.remove(handle);
    }
}

fn install(directory: &impl Directory, mutation: &Mutation, contents: Bytes) -> Result<(), Fault> {
    match open(directory, mutation.handle, Mode::Read) {
        Err(fault) if fault.needs_copy() => {}
        replica => replica?.admits(mutation)?,
    }
    let fill = |file| Replica::create(file, directory.rules(), mutation.base.stamp, contents);
    directory.replace(mutation.handle, fill)
}

fn open<D: Directory>(
    directory: &D,
    handle: Handle,
    mode: Mode,
) -> Result<Replica<D::File>, Fault> {
    Replica::with_rules(directory.open(handle, mode)?, directory.rules())
}
