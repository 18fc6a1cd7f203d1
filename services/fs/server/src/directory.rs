//! The chunk files of one server, on its local file system.

use std::fs::{self, File};
use std::ops::DerefMut;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::PathBuf;
use std::sync::Mutex;

use rustix::io::Errno;
use synod_engine::Sound;
use synod_fs_chunks::{Fault, Handle, Medium};
use synod_fs_client::wire::fault;
use synod_fs_core::server::Inventory;
use synod_fs_core::server::replicas::{Directory, Mode};
use synod_io::sync::lock;

pub(crate) struct ChunkDirectory {
    pub(crate) path: PathBuf,
    /// The open directory. It is locked, since two nodes in it would delete each other's chunks.
    pub(crate) file: File,
    pub(crate) inventory: Mutex<Inventory>,
}

impl ChunkDirectory {
    fn path_of(&self, handle: Handle) -> PathBuf {
        self.path.join(format!("{handle}.chunk"))
    }
}

impl Directory for ChunkDirectory {
    type File = ChunkFile;
    type Rules = Sound;

    fn rules(&self) -> Sound {
        Sound
    }

    fn inventory(&self) -> impl DerefMut<Target = Inventory> {
        lock(&self.inventory)
    }

    fn open(&self, handle: Handle, mode: Mode) -> Result<ChunkFile, Fault> {
        let mut options = File::options();
        options.read(true).write(mode != Mode::Read).create(mode == Mode::Create).mode(0o600);
        let file = options.open(self.path_of(handle));
        file.map(ChunkFile).map_err(|error| match Errno::from_io_error(&error) {
            Some(Errno::NOENT) => Fault::Stale,
            Some(Errno::IO | Errno::ACCESS) => Fault::Damaged,
            _ => fault(error),
        })
    }

    fn replace(
        &self,
        handle: Handle,
        fill: impl FnOnce(ChunkFile) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        let path = self.path_of(handle);
        let fetched = path.with_extension("fetched");
        let file =
            File::options().write(true).create(true).truncate(true).mode(0o600).open(&fetched);
        match fill(ChunkFile(file.map_err(fault)?)) {
            Ok(()) => fs::rename(&fetched, path).map_err(fault),
            Err(failure) => fs::remove_file(&fetched).map_err(fault).and(Err(failure)),
        }
    }

    fn remove(&self, handle: Handle) {
        if let Err(error) = fs::remove_file(self.path_of(handle)) {
            tracing::warn!(chunk = %handle, %error, "garbage cannot be deleted");
        }
    }

    fn sync(&self) -> Result<(), Fault> {
        self.file.sync_all().map_err(fault)
    }

    fn found_damage(&self, handle: Handle, fault: &Fault) {
        tracing::warn!(chunk = %handle, %fault, "a chunk cannot be served");
    }
}

pub(crate) struct ChunkFile(File);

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
