//! The directory of chunk files. Whatever touches a file here blocks.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError, RwLock};

use bytes::Bytes;
use rustix::io::Errno;
use synod_chunks::{Fault, Handle, Medium, Mutation, Replica, Stamp};
use synod_engine::{ClusterId, NodeId, Sound};
use synod_files::wire::{fault, random};
use synod_namespace::{Holdings, PAGE};

use crate::{Config, locked};

/// The file that says whose chunks these are.
const OWNER: &str = "owner";
/// Chunks share so many locks. It is a prime, since handles come in strides.
const LOCKS: usize = 1_021;

/// The replicas of one chunk server.
pub struct Store {
    path: PathBuf,
    directory: File,
    reserve_bytes: u64,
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

impl Store {
    /// Opens the directory of this node's chunks, or makes it.
    ///
    /// # Errors
    /// A message for the operator, if it cannot be used or is another node's.
    pub fn open(config: &Config, cluster: ClusterId, node: NodeId) -> Result<Self, String> {
        let owner = format!("node {} of cluster {:016x}", node.0, cluster.0);
        Self::load(config, &owner).map_err(|error| format!("{}: {error}", config.dir.display()))
    }

    fn load(config: &Config, owner: &str) -> io::Result<Self> {
        let path = config.dir.clone();
        fs::create_dir_all(&path)?;
        let (mut present, mut unfinished) = (BTreeSet::new(), Vec::new());
        for entry in fs::read_dir(&path)? {
            let name = entry?.file_name();
            let Some((stem, ending)) = name.to_str().and_then(|name| name.split_once('.')) else {
                continue;
            };
            match (u64::from_str_radix(stem, 16), ending) {
                (Ok(handle), "chunk") => drop(present.insert(Handle(handle))),
                (Ok(_), "fetched") => unfinished.push(path.join(&name)),
                _ => {}
            }
        }
        let found = match fs::read_to_string(path.join(OWNER)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            found => found?,
        };
        if found.is_empty() && present.is_empty() {
            fs::write(path.join(OWNER), format!("{owner}\n"))?;
        } else if found.trim_end() != owner {
            // The master would disown these chunks, and they would be deleted.
            let found = if found.is_empty() { "an unknown node" } else { found.trim_end() };
            return Err(io::Error::other(format!(
                "it holds the chunks of {found}, but this is {owner}; nothing was changed; move it away, \
                 and the node fetches its own chunks again"
            )));
        }
        unfinished.into_iter().try_for_each(fs::remove_file)?;
        for name in [OWNER, ".", ".."] {
            File::open(path.join(name))?.sync_all()?;
        }
        Ok(Self {
            directory: File::open(&path)?,
            path,
            reserve_bytes: config.reserve_bytes,
            locks: (0..LOCKS).map(|_| RwLock::default()).collect(),
            present: Mutex::new(present),
            damaged: Mutex::default(),
        })
    }

    pub(crate) fn read(
        &self,
        handle: Handle,
        stamp: Stamp,
        range: Range<u32>,
    ) -> Result<Bytes, Fault> {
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
        // A repair may dip into the reserve to replace a damaged copy: the master sends it no new ones.
        if !edits.is_empty() && self.is_full() {
            return Err(Fault::Full);
        }
        let _exclusive = self.lock(handle).write().unwrap_or_else(PoisonError::into_inner);
        if is_new {
            locked(&self.present).insert(handle);
        }
        if let Some(contents) = fetched {
            self.install(mutation, contents)?;
        }
        let prepared = self
            .replica(handle, File::options().write(true).create(is_new))
            .and_then(|mut it| it.prepare(mutation, edits));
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
        let file = ChunkFile(File::create(&fetched).map_err(fault)?);
        match Replica::create(file, Sound, mutation.base.stamp, contents) {
            Ok(()) => fs::rename(&fetched, path).map_err(fault),
            Err(failure) => fs::remove_file(&fetched).map_err(fault).and(Err(failure)),
        }
    }

    /// Deletes the replicas from `from` on that the master disowns.
    pub(crate) fn collect_garbage(&self, from: Handle, holdings: &Holdings) {
        let range = from..holdings.next.unwrap_or(Handle(u64::MAX));
        locked(&self.damaged).extract_if(range.clone(), |it| holdings.disowns(*it)).for_each(drop);
        let garbage: Vec<Handle> = locked(&self.present)
            .range(range)
            .copied()
            .filter(|it| holdings.disowns(*it))
            .collect();
        for handle in garbage {
            let _exclusive = self.lock(handle).write().unwrap_or_else(PoisonError::into_inner);
            let replica = self.replica(handle, &mut File::options());
            if replica.map_or_else(|fault| fault.needs_copy(), |it| it.is_garbage(holdings.horizon))
            {
                locked(&self.present).remove(&handle);
                if let Err(error) = fs::remove_file(self.file(handle)) {
                    tracing::warn!(chunk = %handle, %error, "garbage cannot be deleted");
                }
            }
        }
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
        File::options().write(true).open(self.path.join(OWNER)).map(drop).map_err(fault)
    }

    pub(crate) fn is_full(&self) -> bool {
        let disk = rustix::fs::fstatvfs(&self.directory);
        disk.is_ok_and(|disk| disk.f_bavail.saturating_mul(disk.f_frsize) < self.reserve_bytes)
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
