//! The folder of a job in the cluster's file system.
//!
//! ```text
//!   .job-RANDOM/bundle-0            the plan and the programs of the first run
//!               input-3             a copy of input file 3, if it is not in the file system
//!               reduce-1.1.9        the output of an attempt of the last phase
//!               result/mr-out-1     the result while it is put together; then it is renamed
//!               out/                the finished result, if the submitter has to fetch it
//! ```

use std::io::{self, Read, Seek};

use ring::digest::{Context, SHA256};
use synod_fs_client::{Access, Change, Client, Error, Layout, Path, Refusal};
use synod_mapreduce_core::Attempt;
use synod_mapreduce_core::cluster::Seal;

use crate::portable::Bundle;
use crate::remote::{RemoteFile, block_on, wait};

/// Size of the pieces in which a file is uploaded.
const PIECE_BYTES: u64 = 8 << 20;
/// The mode of the bundle, which has the values of `--env`, and of the copies of inputs.
pub(super) const PRIVATE_MODE: u16 = 0o600;

fn access(mode: u16) -> Access {
    Access::new(&synod_fs_client::Options::default().user, mode)
}

pub(super) struct Folder {
    pub(super) files: Client,
    pub(super) path: Path,
    seal: Seal,
}

impl Folder {
    pub(super) fn at(files: Client, path: &str, seal: Seal) -> io::Result<Self> {
        Ok(Self { files, path: path.parse().map_err(io::Error::other)?, seal })
    }

    /// Makes the folder, closed to the other users of a mount. Workers use their node's rights.
    pub(super) fn make(&self) -> io::Result<()> {
        wait(self.files.change(&self.path, Change::MakeDirectory(access(0o700))))
    }

    fn join(&self, name: &str) -> io::Result<Path> {
        self.path.join(name).map_err(io::Error::other)
    }

    pub(super) fn bundle(&self, run: u32) -> io::Result<Path> {
        self.join(&format!("bundle-{run}"))
    }

    pub(super) fn input(&self, file: u32) -> io::Result<Path> {
        self.join(&format!("input-{file}"))
    }

    pub(super) fn output(&self, attempt: Attempt) -> io::Result<Path> {
        self.join(&attempt.to_string())
    }

    pub(super) fn draft(&self) -> io::Result<Path> {
        self.join("result")
    }

    pub(super) fn result(&self) -> io::Result<Path> {
        self.join("out")
    }

    pub(super) fn open(&self, path: &Path) -> io::Result<RemoteFile> {
        wait(self.files.open(path)).map(RemoteFile::new)
    }

    /// The bundle of a run without the contents of its files.
    pub(super) fn header(&self, run: u32) -> io::Result<Bundle> {
        self.read_header(run).map(|(bundle, _)| bundle)
    }

    fn read_header(&self, run: u32) -> io::Result<(Bundle, Hashing<RemoteFile>)> {
        let mut file = Hashing::new(self.open(&self.bundle(run)?)?);
        let bundle = Bundle::read_header(&mut file)?;
        file.verify(self.seal.header).map(|()| (bundle, file))
    }

    /// Reads the bundle of a run, and writes its files into `to`. They must not be used after an
    /// error.
    pub(super) fn extract(&self, run: u32, to: &std::path::Path) -> io::Result<Bundle> {
        let (bundle, mut file) = self.read_header(run)?;
        bundle.extract(&mut file, to)?;
        file.verify(self.seal.whole).map(|()| bundle)
    }

    /// Writes the bundle of a run, and returns its hashes.
    pub(super) fn upload_bundle(&self, bundle: &Bundle, run: u32) -> io::Result<Seal> {
        let mut file = tempfile::tempfile()?;
        bundle.write(&mut file)?;
        file.rewind()?;
        let mut header = Hashing::new(&file);
        Bundle::read_header(&mut header)?;
        let header = header.hash();
        file.rewind()?;
        let mut whole = Hashing::new(file);
        self.upload(&self.bundle(run)?, Layout::default(), PRIVATE_MODE, &mut whole)?;
        Ok(Seal { header, whole: whole.hash() })
    }

    /// Writes a file, replacing any that has the name. Returns its size.
    pub(super) fn upload(
        &self,
        path: &Path,
        layout: Layout,
        mode: u16,
        mut from: impl Read,
    ) -> io::Result<u64> {
        let mut writer =
            wait(self.files.create_as(path, layout, access(mode), true))?.packing().writer(0);
        let mut bytes = 0;
        loop {
            let mut piece = Vec::with_capacity(PIECE_BYTES as usize);
            if from.by_ref().take(PIECE_BYTES).read_to_end(&mut piece)? == 0 {
                return wait(writer.finish()).map(|()| bytes);
            }
            bytes += piece.len() as u64;
            wait(writer.write(piece.into()))?;
        }
    }

    /// Makes a change. Returns the refusal if the file system refuses it.
    pub(super) fn change(&self, path: &Path, change: Change) -> io::Result<Option<Refusal>> {
        match block_on(self.files.change(path, change))? {
            Ok(()) => Ok(None),
            Err(Error::Refused(refusal)) => Ok(Some(refusal)),
            Err(error) => Err(io::Error::other(error)),
        }
    }

    /// Removes the folder, if it exists, and keeps no copy in the trash.
    pub(super) fn remove(&self) -> io::Result<()> {
        self.change(&self.path, Change::Delete { recursive: true })?;
        self.change(&self.path, Change::Purge).map(drop)
    }
}

/// A reader that hashes the bytes that pass through it.
struct Hashing<R> {
    inner: R,
    context: Context,
}

impl<R> Hashing<R> {
    fn new(inner: R) -> Self {
        Self { inner, context: Context::new(&SHA256) }
    }

    fn hash(&self) -> [u8; 32] {
        self.context.clone().finish().as_ref().try_into().expect("SHA-256 has 32 bytes")
    }

    fn verify(&self, expected: [u8; 32]) -> io::Result<()> {
        let changed = "the job's bundle was changed after its submission";
        (self.hash() == expected)
            .then_some(())
            .ok_or(io::Error::new(io::ErrorKind::InvalidData, changed))
    }
}

impl<R: Read> Read for Hashing<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(out)?;
        self.context.update(&out[..read]);
        Ok(read)
    }
}
