//! Notices that an input file has changed since the job was planned.

use std::io::{self, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::{InputFile, Source, open, read_up_to};
use crate::remote::Remote;

/// Number of bytes that are hashed at each end of a file.
const EDGE_BYTES: u64 = 4 << 10;

/// Identifies one version of a file, together with its length.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Stamp {
    modified_ns: i64,
    /// The time of the last change of status, which a program cannot set back. Remote files have
    /// their inode number here.
    generation: i64,
    /// Hash of the first and last bytes.
    edges: u64,
}

impl Stamp {
    /// The stamp of the first `bytes` bytes of a file.
    pub(super) fn of(path: &Path, file: &mut impl Source, bytes: u64) -> io::Result<Self> {
        let (modified_ns, generation) = if let Some(remote) = Remote::named(path) {
            let status = remote.status()?;
            ((status.modified_ms as i64).wrapping_mul(1_000_000), status.id.0 as i64)
        } else {
            let status = std::fs::metadata(path)?;
            let ns = |seconds: i64, ns| seconds.wrapping_mul(1_000_000_000).wrapping_add(ns);
            (ns(status.mtime(), status.mtime_nsec()), ns(status.ctime(), status.ctime_nsec()))
        };
        let edge_bytes = bytes.min(EDGE_BYTES);
        let mut edges = Vec::new();
        for offset in [0, bytes - edge_bytes] {
            file.seek(SeekFrom::Start(offset))?;
            edges.extend(read_up_to(&mut *file, edge_bytes)?);
        }
        Ok(Self { modified_ns, generation, edges: synod_codec::hash(&edges) })
    }
}

impl InputFile {
    /// Fails if the file has changed since it was planned.
    pub(crate) fn verify(&self) -> io::Result<()> {
        verify(self)
    }

    /// Accepts any version of the file, for reading a copy in its place.
    pub(crate) fn forget_version(&mut self) {
        self.stamp = None;
    }
}

/// Fails if the planned bytes of a file have changed. A file may grow, as a log does.
pub(super) fn verify(planned: &InputFile) -> io::Result<()> {
    let Some(stamp) = planned.stamp else { return Ok(()) };
    let mut file = open(&planned.path)?;
    let bytes = file.seek(SeekFrom::End(0))?;
    let now = Stamp::of(&planned.path, &mut file, planned.bytes)?;
    let is_untouched = bytes == planned.bytes && now.modified_ns == stamp.modified_ns;
    if now.edges == stamp.edges && (is_untouched || bytes > planned.bytes) {
        return Ok(());
    }
    Err(io::Error::new(io::ErrorKind::Unsupported, "the file has changed since the job started"))
}
