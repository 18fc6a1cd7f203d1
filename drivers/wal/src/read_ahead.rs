//! Reads the segment that is being copied forward, ahead of the syncs that copy its records.
//!
//! Direct writes leave nothing in the page cache, so these reads go to the disk. They have their
//! own thread. On the thread that makes segments, a slow read would delay the next segment, and
//! with it a commit. A test that needs a fixed order reads inline.

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, TrySendError, sync_channel};
use std::thread::{self, JoinHandle};

use crate::copy::Older;
use crate::disk::{Disk, DiskFile};
use crate::format::SECTOR_BYTES;
use crate::scrub::{BadBatch, read_batch};
use crate::segment::name;
use crate::supply::Preparation;

/// Runs the reads of old segments.
pub(crate) struct ReadAhead {
    disk: Arc<dyn Disk>,
    log: u64,
    /// The thread's queue. `None` if reads run inline.
    queue: Option<SyncSender<(Request, SyncSender<io::Result<Chunk>>)>>,
    thread: Option<JoinHandle<()>>,
}

/// Whether the caller waits for a thread that is still reading.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Wait {
    Never,
    UntilRead,
}

pub(crate) struct Request {
    pub(crate) segment: Older,
    /// The segment's file, if an earlier request has opened it.
    pub(crate) file: Option<Box<dyn DiskFile>>,
    pub(crate) offset: u64,
    /// The length of the range. The last batch is read whole.
    pub(crate) size_bytes: u64,
    /// Whether to search for further batches after a bad one.
    pub(crate) skips_damage: bool,
}

/// The content of a requested range.
pub(crate) struct Chunk {
    pub(crate) file: Box<dyn DiskFile>,
    /// The records of each batch whose checksums are correct.
    pub(crate) bodies: VecDeque<Vec<u8>>,
    /// The offset and the fault of the first batch that is missing from `bodies`.
    pub(crate) bad: Option<(u64, BadBatch)>,
    /// The offset at which the next chunk starts.
    pub(crate) end: u64,
}

/// A read in flight. Dropping it discards the result and closes the file.
pub(crate) struct PendingChunk(Receiver<io::Result<Chunk>>);

impl ReadAhead {
    pub(crate) fn new(disk: Arc<dyn Disk>, log: u64, preparation: Preparation) -> io::Result<Self> {
        if preparation == Preparation::Inline {
            return Ok(Self { disk, log, queue: None, thread: None });
        }

        let (queue, requests) = sync_channel(1);
        let own_disk = Arc::clone(&disk);
        let thread = thread::Builder::new().name("wal-read-ahead".to_owned()).spawn(move || {
            for (request, reply) in requests {
                serve(&*own_disk, log, request, &reply);
            }
        })?;
        Ok(Self { disk, log, queue: Some(queue), thread: Some(thread) })
    }

    /// Starts a read. Returns `None` if a discarded read still fills the queue.
    pub(crate) fn start(&self, request: Request, wait: Wait) -> Option<PendingChunk> {
        // If the thread is gone, `reply` is dropped here, and `PendingChunk::take` reports that.
        let (reply, result) = sync_channel(1);
        match (&self.queue, wait) {
            (None, _) => serve(&*self.disk, self.log, request, &reply),
            (Some(queue), Wait::UntilRead) => drop(queue.send((request, reply))),
            (Some(queue), Wait::Never) => {
                if let Err(TrySendError::Full(_)) = queue.try_send((request, reply)) {
                    return None;
                }
            }
        }
        Some(PendingChunk(result))
    }

    pub(crate) fn path(&self, segment: Older) -> PathBuf {
        self.disk.path().join(name(segment.sequence))
    }
}

impl Drop for ReadAhead {
    fn drop(&mut self) {
        // Closing the queue ends the thread. Until then it keeps the directory open, and the caller
        // could not unmount the disk of a closed log.
        self.queue = None;
        if let Some(thread) = self.thread.take() {
            // A panic there was reported when it happened.
            drop(thread.join());
        }
    }
}

impl PendingChunk {
    /// Returns the result, or `None` while the read is in flight. An error means that nothing was
    /// read: the file could not be opened, or the thread is gone.
    pub(crate) fn take(&self, wait: Wait) -> Option<io::Result<Chunk>> {
        let result = match wait {
            Wait::Never => self.0.try_recv(),
            Wait::UntilRead => self.0.recv().map_err(TryRecvError::from),
        };
        match result {
            Ok(chunk) => Some(chunk),
            Err(TryRecvError::Empty) => None,
            Err(TryRecvError::Disconnected) => {
                Some(Err(io::Error::other("the thread that reads segments is gone")))
            }
        }
    }
}

fn serve(disk: &dyn Disk, log: u64, request: Request, reply: &SyncSender<io::Result<Chunk>>) {
    // The receiver is gone if the segment was retired meanwhile. Its file may then have been
    // reused, so neither the records nor an error would mean anything.
    drop(reply.send(read(disk, log, request)));
}

fn read(disk: &dyn Disk, log: u64, request: Request) -> io::Result<Chunk> {
    let Request { segment, file, offset, size_bytes, skips_damage } = request;
    let file = file.map_or_else(|| disk.open(&name(segment.sequence)), Ok)?;
    let mut chunk = Chunk { file, bodies: VecDeque::new(), bad: None, end: offset };

    let stop = segment.end.min(offset + size_bytes);
    while chunk.end < stop && (skips_damage || chunk.bad.is_none()) {
        // The copies get a new checksum, which would hide damage that is not detected here.
        let mut body = Vec::new();
        match read_batch(&*chunk.file, log, segment, chunk.end, &mut body) {
            Ok(extent) => {
                chunk.bodies.push_back(body);
                chunk.end += extent;
            }
            Err(bad) => {
                chunk.bad.get_or_insert((chunk.end, bad));

                // The length of the batch may be lost, but every batch starts at a sector.
                chunk.end += SECTOR_BYTES;
            }
        }
    }
    Ok(chunk)
}
