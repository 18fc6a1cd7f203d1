//! The files `stdout` and `stderr` in a sandbox: reading them, and dropping their oldest part.
//!
//! The oldest part is dropped by punching a hole. The task keeps its open file, no concurrent write is lost, and the
//! offsets of readers stay valid.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use rustix::fs::{Mode, OFlags, SeekFrom};
use rustix::io::Errno;
use synod_tasks_client::link::{Piece, Read};

use crate::sandbox;

pub(crate) const NAMES: [&str; 2] = ["stdout", "stderr"];
const PIECE_BYTES: u64 = 256 << 10;
/// Holes end at a multiple of this, so that they consist of whole blocks.
const HOLE_BYTES: u64 = 128 << 10;

/// The task may have put anything in the log's place.
fn open(log: &Path, access: OFlags) -> io::Result<File> {
    let flags = access | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    Ok(File::from(rustix::fs::open(log, flags, Mode::empty())?))
}

/// Reads one piece. A piece that would begin in the dropped part begins after it.
pub(crate) fn read(home: &Path, Read { container, is_stderr, offset }: Read) -> io::Result<Piece> {
    let log = sandbox::path(home, container).join(NAMES[usize::from(is_stderr)]);
    let file = open(&log, OFlags::RDONLY)?;
    let length = file.metadata()?.len();
    let mut from = u64::try_from(offset)
        .map_or_else(|_| length.saturating_add_signed(offset), |offset| offset.min(length));
    loop {
        let mut bytes = vec![0; PIECE_BYTES.min(length - from) as usize];
        let count = file.read_at(&mut bytes, from)?;
        bytes.truncate(count);
        // Checked after the read, because a hole may be punched at any time.
        let data = match rustix::fs::seek(&file, SeekFrom::Data(from)) {
            Ok(data) => data.min(length),
            Err(Errno::NXIO) => length,
            Err(_) => from,
        };
        if data <= from {
            return Ok(Piece { next: from + count as u64, bytes });
        }
        from = data;
    }
}

/// The disk space of both logs, in bytes.
pub(crate) fn size(sandbox: &Path) -> u64 {
    let sizes = NAMES.iter().filter_map(|name| sandbox.join(name).symlink_metadata().ok());
    sizes.map(|metadata| 512 * metadata.blocks()).sum()
}

/// Drops all but about the last `kept_bytes` of each log.
pub(crate) fn trim(sandbox: &Path, kept_bytes: u64) {
    for name in NAMES {
        let trimmed = open(&sandbox.join(name), OFlags::WRONLY).and_then(|file| {
            let metadata = file.metadata()?;
            let dropped = metadata.len().saturating_sub(kept_bytes) / HOLE_BYTES * HOLE_BYTES;
            if dropped == 0 || metadata.nlink() > 1 {
                return Ok(());
            }
            punch(&file, dropped).or_else(|error| match error.kind() {
                io::ErrorKind::Unsupported => file.set_len(0),
                _ => Err(error),
            })
        });
        if let Err(error) = trimmed {
            tracing::debug!(%error, sandbox = %sandbox.display(), name, "a log cannot be trimmed");
        }
    }
}

#[cfg(target_os = "linux")]
fn punch(file: &File, bytes: u64) -> io::Result<()> {
    use rustix::fs::{FallocateFlags, fallocate};
    Ok(fallocate(file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, 0, bytes)?)
}

#[cfg(not(target_os = "linux"))]
fn punch(_: &File, _: u64) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
