//! The bytes of a snapshot: a header, chunks each with its own checksum, and an end mark.
//!
//! ```text
//!  "synodsnp" version:u32 │ length:u32 checksum:u64 bytes │ … │ 0:u32 │   little endian
//! ```
//!
//! The blob's checksum covers the whole file, so that a file is known to be the one that was written;
//! the chunks' own checksums stop damage before the state machine reads it.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use synod_codec::{Hash, hash};
use synod_consensus::StateMachine;
use synod_engine::Blob;
use synod_wal::pace::{Activity, Pacer, Step};

use super::{BlobPin, SYNC_EVERY_BYTES, Store};
use crate::Frozen;
use crate::resources::disk::FloorLoan;

pub(crate) const MAGIC: &[u8; 8] = b"synodsnp";
pub(crate) const VERSION: u32 = 1;
/// The size of a snapshot without chunks.
pub(crate) const EMPTY_BYTES: u64 = 16;
pub(crate) const MAX_CHUNK_BYTES: usize = 64 << 20;
const BUFFER_BYTES: usize = 256 << 10;

/// Bytes between two pauses, and between two syncs, of a snapshot that yields to the log.
const STEP_BYTES: u64 = 64 << 10;
const SMALL_SYNC_BYTES: usize = 256 << 10;

/// Writes `frozen` to a new blob, which is durable on return. Fails if `stopped` is set. A failure
/// leaves no file.
pub(crate) fn write(
    store: &Store,
    frozen: &Frozen,
    stopped: &AtomicBool,
) -> io::Result<(Blob, BlobPin)> {
    write_paced(store, frozen, stopped, Activity::default().pacer(), FloorLoan::NONE)
}

/// Like [`write()`], with the pauses that `pacer` makes.
pub(crate) fn write_paced(
    store: &Store,
    frozen: &Frozen,
    stopped: &AtomicBool,
    mut pacer: Pacer,
    loan: FloorLoan,
) -> io::Result<(Blob, BlobPin)> {
    let id = synod_io::random::u64();
    let taken = || io::Error::other(format!("blob {id:016x} is there already"));
    let claim = store.part(id).ok_or_else(taken)?;

    // A state machine may panic while it is asked for its chunks. That harms only the frozen copy.
    // Stopping would end every replica at the same snapshot, and again after each restart.
    let write =
        AssertUnwindSafe(|| write_part(&claim, &mut frozen.chunks(), stopped, &mut pacer, loan));
    match synod_io::panic::tolerate(write) {
        Ok(Ok(blob)) => Ok((blob, claim)),
        Ok(Err(error)) => {
            claim.discard()?;
            Err(error)
        }
        Err(_) => {
            claim.discard()?;
            Err(io::Error::other("the state machine panicked: a bug"))
        }
    }
}

fn write_part(
    claim: &BlobPin,
    chunks: &mut dyn Iterator<Item = Bytes>,
    stopped: &AtomicBool,
    pacer: &mut Pacer,
    loan: FloorLoan,
) -> io::Result<Blob> {
    let file = File::create_new(claim.part_path())?;
    let mut out = Summing {
        out: BufWriter::with_capacity(BUFFER_BYTES, file),
        hash: Hash::default(),
        size: 0,
    };
    let mut synced = 0;
    let mut sync_every_bytes = SYNC_EVERY_BYTES;
    let mut paced_bytes = 0;
    let mut checked_bytes = 0;
    out.write(MAGIC)?;
    out.write(&VERSION.to_le_bytes())?;

    for chunk in chunks {
        if stopped.load(Ordering::Relaxed) {
            return Err(io::Error::other("the node stops"));
        }

        // A length of 0 is the end mark.
        if chunk.is_empty() {
            continue;
        }
        if chunk.len() > MAX_CHUNK_BYTES {
            return Err(io::Error::other("a chunk of a snapshot is too long"));
        }

        // The final size is unknown, so the room is checked ahead of the writes, in steps.
        if out.size + chunk.len() as u64 > checked_bytes {
            let step_bytes = chunk.len().max(BUFFER_BYTES) as u64;
            claim.has_room(step_bytes + 2 * BUFFER_BYTES as u64, loan)?;
            checked_bytes = out.size + step_bytes;
        }
        out.write(&(chunk.len() as u32).to_le_bytes())?;
        out.write(&hash(&chunk).to_le_bytes())?;
        out.write(&chunk)?;

        // Syncing in steps keeps the log's syncs from waiting behind one large flush.
        if out.size - synced > sync_every_bytes as u64 {
            out.out.flush()?;
            out.out.get_ref().sync_data()?;
            synced = out.size;
        }

        // The pauses also free the processor, and any lock that the state takes for a chunk.
        if out.size - paced_bytes >= STEP_BYTES {
            paced_bytes = out.size;
            sync_every_bytes = match pacer.end_step(out.size) {
                Step::Small => SMALL_SYNC_BYTES,
                Step::Large => SYNC_EVERY_BYTES,
            };
        }
    }
    out.write(&0u32.to_le_bytes())?;

    // The file gets its final name only once it is durable, so that name implies a whole blob.
    let file = out.out.into_inner().map_err(io::IntoInnerError::into_error)?;
    file.sync_all()?;
    claim.finish()?;
    Ok(Blob { id: claim.id(), size_bytes: out.size, checksum: out.hash.finish() })
}

/// A reader or writer that computes the checksum and size of its bytes.
struct Summing<F> {
    out: F,
    hash: Hash,
    size: u64,
}

impl<F: Write> Summing<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.hash.update(bytes);
        self.size += bytes.len() as u64;
        self.out.write_all(bytes)
    }
}

impl<F: Read> Summing<F> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<()> {
        self.out.read_exact(bytes)?;
        self.hash.update(bytes);
        self.size += bytes.len() as u64;
        Ok(())
    }
}

/// The reason why the bytes of a snapshot cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Flaw {
    #[error("it has {found} bytes of {written}")]
    Size { found: u64, written: u64 },
    #[error("its bytes are not what was written")]
    Checksum,
    #[error("it is not a snapshot")]
    Magic,
    #[error("a chunk of {length} bytes at byte {offset}")]
    ChunkLength { length: usize, offset: u64 },
    #[error("the chunk at byte {0} is damaged")]
    Chunk(u64),
    #[error("it has format {0}; this version reads format {VERSION}")]
    Version(u32),
    #[error("{0}")]
    State(synod_consensus::RestoreError),
}

impl From<Flaw> for io::Error {
    fn from(flaw: Flaw) -> Self {
        match flaw {
            // Another release may be able to read the file.
            Flaw::Version(_) | Flaw::State(_) => Self::new(io::ErrorKind::Unsupported, flaw),
            _ => Self::new(io::ErrorKind::InvalidData, flaw),
        }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("snapshot {path}: {error}")]
pub(crate) struct ReadError {
    path: std::path::PathBuf,
    error: io::Error,
}

/// Restores the state in `blob` into a machine configured like `machine`. `claim` is the claim on
/// the blob.
/// Fails if the file is missing, damaged, or belongs to another service, or once `stopped` is set.
pub(crate) fn read<S: StateMachine>(
    machine: &S,
    claim: &BlobPin,
    blob: Blob,
    stopped: &AtomicBool,
) -> Result<S, ReadError> {
    let path = claim.path();
    let read = File::open(&path).and_then(|file| {
        let input = BufReader::with_capacity(BUFFER_BYTES, file);
        restore(machine, &mut UntilStopped { input, stopped }, blob)
    });
    read.map_err(|error| ReadError { path, error })
}

/// Fails once the node stops. The core has ended by then, so the failure is not taken for damage.
struct UntilStopped<'a> {
    input: BufReader<File>,
    stopped: &'a AtomicBool,
}

impl Read for UntilStopped<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        if self.stopped.load(Ordering::Relaxed) {
            return Err(io::Error::other("the node stops"));
        }
        self.input.read(bytes)
    }
}

/// Restores the state in `input`, the bytes of `blob`, into a machine configured like `machine`.
/// Fails if the bytes are unreadable, damaged, or belong to another service.
pub fn read_snapshot<S: StateMachine>(
    machine: &S,
    mut input: impl Read,
    blob: Blob,
) -> Result<S, String> {
    restore(machine, &mut input, blob).map_err(|error| error.to_string())
}

fn restore<S: StateMachine>(machine: &S, input: &mut dyn Read, blob: Blob) -> io::Result<S> {
    let mut chunks = Chunks::open(input)?;
    // Backups pass the same trait object, so that `restore` needs one instance for both.
    let restored = machine.restore(&mut chunks as &mut dyn Iterator<Item = Bytes>);

    // Damage is reported first. To the state machine it looks like an early end of the chunks.
    chunks.verify(blob)?;
    Ok(restored.map_err(Flaw::State)?)
}

/// The chunks of a snapshot, up to the end mark or the first damage.
struct Chunks<'a> {
    input: Summing<&'a mut dyn Read>,
    /// The result of reading, once it has ended.
    end: Option<io::Result<()>>,
}

impl Iterator for Chunks<'_> {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        if self.end.is_some() {
            return None;
        }
        match self.read_chunk() {
            Ok(Some(chunk)) => return Some(chunk),
            Ok(None) => self.end = Some(Ok(())),
            Err(why) => self.end = Some(Err(why)),
        }
        None
    }
}

impl<'a> Chunks<'a> {
    fn open(input: &'a mut dyn Read) -> io::Result<Self> {
        let input = Summing { out: input, hash: Hash::default(), size: 0 };
        let mut chunks = Self { input, end: None };
        chunks.header()?;
        Ok(chunks)
    }

    /// Checks that the input is undamaged, and is the file that `blob` describes.
    fn verify(mut self, blob: Blob) -> io::Result<()> {
        // The state machine may stop reading early, but the checksum covers the whole file.
        self.by_ref().for_each(drop);
        self.end.expect("all chunks were read")?;

        let Summing { hash, size, .. } = self.input;
        if size != blob.size_bytes || hash.finish() != blob.checksum {
            return Err(Flaw::Checksum.into());
        }
        Ok(())
    }

    fn header(&mut self) -> io::Result<()> {
        let mut magic = [0; 8];
        let mut version = [0; 4];
        self.input.read(&mut magic)?;
        self.input.read(&mut version)?;
        if &magic != MAGIC {
            return Err(Flaw::Magic.into());
        }
        match u32::from_le_bytes(version) {
            VERSION => Ok(()),
            other => Err(Flaw::Version(other).into()),
        }
    }

    fn read_chunk(&mut self) -> io::Result<Option<Bytes>> {
        let mut length = [0; 4];
        self.input.read(&mut length)?;
        let length = u32::from_le_bytes(length) as usize;
        if length == 0 {
            return Ok(None);
        }

        // No checksum has covered the length yet, so it is bounded before the allocation.
        if length > MAX_CHUNK_BYTES {
            return Err(Flaw::ChunkLength { length, offset: self.input.size }.into());
        }

        let at = self.input.size;
        let mut checksum = [0; 8];
        self.input.read(&mut checksum)?;
        let mut bytes = vec![0; length];
        self.input.read(&mut bytes)?;
        if hash(&bytes) != u64::from_le_bytes(checksum) {
            return Err(Flaw::Chunk(at).into());
        }
        Ok(Some(bytes.into()))
    }
}

#[cfg(test)]
mod tests {
    use synod_consensus::{Epoch, Index, RestoreError};

    use super::*;
    use crate::resources::disk::Room;
    use crate::{FreeSpace, Limits};

    /// A state machine whose state is its chunks. The line "panic" makes it panic.
    struct Lines(Vec<Bytes>);

    impl StateMachine for Lines {
        type Response = ();
        type Query = ();
        type Answer = ();
        type Frozen = Vec<Bytes>;

        fn apply(&mut self, _: Index, command: &[u8]) {
            self.0.push(Bytes::copy_from_slice(command));
        }
        fn read(&self, (): &()) {}
        fn freeze(&self) -> Vec<Bytes> {
            self.0.clone()
        }
        fn chunks(frozen: &Vec<Bytes>) -> impl Iterator<Item = Bytes> {
            frozen.iter().inspect(|line| assert_ne!(&line[..], b"panic")).cloned()
        }
        fn restore(&self, chunks: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
            Ok(Self(chunks.collect()))
        }
    }

    fn write_lines(store: &Store, lines: &[Bytes]) -> io::Result<(Blob, BlobPin)> {
        let frozen = Frozen::of(&Lines(lines.to_vec()), Index::ZERO, Epoch(0));
        write(store, &frozen, &AtomicBool::new(false))
    }

    #[test]
    fn a_state_machine_that_panics_is_a_failed_snapshot_that_leaves_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let (store, _) = Store::open(dir.path(), Room::default(), |_| false).unwrap();
        let lines = vec![Bytes::from_static(b"one"), Bytes::from_static(b"panic")];
        let failed = write_lines(&store, &lines).map(drop);
        assert!(failed.unwrap_err().to_string().contains("panicked"));
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn a_blob_that_needs_the_floor_fails_and_leaves_no_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().to_owned();
        let used = move || -> io::Result<u64> {
            std::fs::read_dir(&path)?.map(|entry| Ok(entry?.metadata()?.len())).sum()
        };
        let limits = Limits { disk_reserve_bytes: 20 << 20, ..Limits::default() };
        let free = FreeSpace::of(move |_| Ok((30 << 20) - used()?));
        let (store, _) = Store::open(dir.path(), Room::new(free, &limits), |_| false).unwrap();
        let lines = |count| vec![Bytes::from(vec![b'.'; 1 << 20]); count];
        let write = |lines: Vec<_>| write_lines(&store, &lines);
        let failed = write(lines(25)).map(drop).unwrap_err();
        assert_eq!(failed.kind(), io::ErrorKind::StorageFull, "{failed}");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
        write(lines(15)).unwrap();
    }

    #[test]
    fn a_snapshot_comes_back_and_any_damaged_byte_is_noticed() {
        let dir = tempfile::tempdir().unwrap();
        let (store, _) = Store::open(dir.path(), Room::default(), |_| false).unwrap();
        let lines = vec![Bytes::from_static(b"one"), Bytes::from_static(b"two")];
        let (blob, claim) = write_lines(&store, &lines).unwrap();
        assert_eq!(
            read(&Lines(Vec::new()), &claim, blob, &AtomicBool::new(false)).unwrap().0,
            lines
        );
        let path = claim.path();
        let good = std::fs::read(&path).unwrap();
        assert_eq!(good.len() as u64, blob.size_bytes);
        for offset in 0..good.len() {
            let mut bad = good.clone();
            bad[offset] ^= 0x40;
            std::fs::write(&path, &bad).unwrap();
            assert!(
                read(&Lines(Vec::new()), &claim, blob, &AtomicBool::new(false)).is_err(),
                "byte {offset} went unnoticed"
            );
        }
        std::fs::write(&path, &good[..good.len() - 1]).unwrap();
        assert!(read(&Lines(Vec::new()), &claim, blob, &AtomicBool::new(false)).is_err());
    }
}
