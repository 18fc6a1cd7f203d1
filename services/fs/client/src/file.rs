//! An open file.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use bytes::{Bytes, BytesMut};
use synod_fs_core::client::write::LeaseCache;
use synod_fs_namespace::chunks::{BLOCK_BYTES, Chunk, MAX_PIECE_BYTES, Position, record};
use synod_fs_namespace::{Answer, InodeId, Path, Query, Target};

use crate::pins::Pin;
use crate::write::PendingWrite;
use crate::{Client, Error, Layout, Reader, Records, Refusal, Writer};

/// An open file. It follows the file through renames and into the trash, holds no lock, and needs no closing.
/// A user who has rights to a part of the file system only can use it while it is where it was opened.
///
/// Reads end where the file ended when it was opened. Open it again to see what was added since.
#[derive(Clone)]
pub struct File {
    pub(crate) client: Client,
    pub(crate) id: InodeId,
    /// The path at which the file was opened, for nodes that check permissions.
    pub(crate) path: Option<Arc<Path>>,
    pub(crate) layout: Layout,
    length: u64,
    opened_at: Arc<Path>,
    /// Whether the contents are known to be records. An empty file counts as records.
    has_records: Arc<AtomicBool>,
    /// Whether the next write may be the file's first. See [`packing`](Self::packing).
    pub(crate) may_pack: Arc<AtomicBool>,
    pub(crate) lease: Arc<Mutex<LeaseCache>>,
    /// Keeps the contents: see [`pinned`](Self::pinned).
    pub(crate) pin: Option<Pin>,
    /// Whether the file is known to be part of a snapshot.
    pub(crate) is_read_only: bool,
    pub(crate) is_unmixed: bool,
}

impl File {
    pub(crate) fn new(
        client: Client,
        path: &Path,
        id: InodeId,
        layout: Layout,
        length: u64,
    ) -> Self {
        let opened_at = Arc::new(path.clone());
        let path = client.links().is_secure.then(|| opened_at.clone());
        let has_records = Arc::new(AtomicBool::new(length == 0));
        Self {
            client,
            id,
            path,
            layout,
            length,
            opened_at,
            has_records,
            may_pack: Arc::default(),
            lease: Arc::default(),
            pin: None,
            is_read_only: false,
            is_unmixed: false,
        }
    }

    /// Makes each read fail with [`Error::Overwritten`], instead of returning its last piece, if a
    /// piece no longer matches the file. Appends do no harm.
    ///
    /// The check costs a query, unless the range is a single piece or the file is read-only.
    #[must_use]
    pub fn unmixed(self) -> Self {
        Self { is_unmixed: true, ..self }
    }

    /// The file's length in bytes when it was opened.
    #[must_use]
    pub fn length(&self) -> u64 {
        self.length
    }

    /// The file's replication and chunk size.
    #[must_use]
    pub fn layout(&self) -> Layout {
        self.layout
    }

    /// The chunks that hold a part of `range`, each with its offset in the file. Holes have none.
    pub async fn chunks(&self, range: Range<u64>) -> Result<Vec<(u64, Chunk)>, Error> {
        let (mut chunks, mut next) = (Vec::new(), range.start);
        while next < range.end.min(self.length) {
            let page = self.page(self.split(next)?.0).await?;
            let Some((&last, _)) = page.last_key_value() else { break };
            next = self.start(last) + u64::from(self.layout.chunk_bytes);
            let page = page.into_iter().map(|(index, chunk)| (self.start(index), chunk));
            chunks.extend(page.filter(|(offset, _)| *offset < range.end));
        }
        Ok(chunks)
    }

    /// Reads a range into memory.
    pub async fn read(&self, range: Range<u64>) -> Result<Vec<u8>, Error> {
        let (mut reader, mut bytes) = (self.reader(range), Vec::new());
        while let Some(piece) = reader.next().await? {
            bytes.extend_from_slice(&piece);
        }
        Ok(bytes)
    }

    /// Reads a range piece by piece.
    #[must_use]
    pub fn reader(&self, range: Range<u64>) -> Reader {
        Reader::new(self.clone(), range.start..range.end.min(self.length))
    }

    /// Like `reader`, without a request for the `chunks` that came with the file when it was opened.
    #[must_use]
    pub fn reader_of(&self, chunks: BTreeMap<u32, Chunk>, range: Range<u64>) -> Reader {
        self.reader(range).knowing(chunks)
    }

    /// Reads a range within `chunk`, which an earlier answer has listed for it. A hole is the default
    /// chunk. The range has at most 8 MiB, and may lie beyond the end of the file.
    pub async fn read_in(&self, chunk: Chunk, range: Range<u64>) -> Result<Bytes, Error> {
        let (index, start) = self.split(range.start)?;
        let length = range.end.saturating_sub(range.start);
        if length > (self.layout.chunk_bytes - start).min(MAX_PIECE_BYTES).into() {
            return Err(Error::OffsetTooLarge);
        }
        crate::read::read(self.clone(), index, chunk, start..start + length as u32).await
    }

    /// Reads what [`append`](Self::append) has written.
    #[must_use]
    pub fn records(&self) -> Records {
        Records::new(self.reader(0..self.length))
    }

    /// Writes at an offset, durably. A gap before it reads as zeros. Up to 8 MiB within one chunk are atomic.
    pub async fn write(&self, offset: u64, bytes: impl Into<Bytes>) -> Result<(), Error> {
        let mut writer = self.writer(offset);
        writer.write(bytes.into()).await?;
        writer.finish().await
    }

    /// Writes no bytes to the first chunk, which moves a chunk from the master's log to its chunk
    /// servers. It counts as a write, and so changes the time of modification.
    pub async fn rewrite_first_chunk(&self) -> Result<(), Error> {
        let (target, position) = (Target::Index(0), Position::At(0));
        PendingWrite::new(self.clone(), target, position, Bytes::new()).finish().await.map(drop)
    }

    /// Writes piece by piece, from an offset on.
    #[must_use]
    pub fn writer(&self, offset: u64) -> Writer {
        Writer::new(self.clone(), offset, Position::At)
    }

    /// Writes piece by piece from the end on, and fails with [`Error::Conflict`] rather than overwrite
    /// what another client has added.
    #[must_use]
    pub fn extender(&self) -> Writer {
        self.extender_from(self.length)
    }

    /// Like `extender`, for a file that has this length by now.
    #[must_use]
    pub fn extender_from(&self, length: u64) -> Writer {
        Writer::new(self.clone(), length, Position::Vacant)
    }

    /// The longest record: a quarter of a chunk and at most 8 MiB, less the record's header.
    #[must_use]
    pub fn max_record_bytes(&self) -> usize {
        ((self.layout.chunk_bytes / 4).min(MAX_PIECE_BYTES) as usize)
            .saturating_sub(record::OVERHEAD_BYTES)
    }

    /// Appends records in their order, each whole, once and durably, however many others append too. Gives
    /// the offset of each. A file that holds plain bytes is refused with [`Error::NoRecords`].
    pub async fn append(&self, records: &[impl AsRef<[u8]>]) -> Result<Vec<u64>, Error> {
        let max_bytes = self.max_record_bytes();
        if records.iter().any(|record| record.as_ref().len() > max_bytes) {
            return Err(Error::RecordTooLarge(max_bytes));
        }
        self.check_records().await?;
        let (mut records, mut offsets) = (records.iter().peekable(), Vec::new());
        while records.peek().is_some() {
            let (mut batch, mut within) = (BytesMut::new(), Vec::new());
            while let Some(next) =
                records.next_if(|record| batch.len() + record.as_ref().len() <= max_bytes)
            {
                within.push(batch.len() as u64);
                record::encode(next.as_ref(), &mut batch);
            }
            let appended = self.append_batch(batch.freeze()).await;
            let start = appended.map_err(|error| error.after(offsets.len() as u64))?;
            offsets.extend(within.into_iter().map(|offset| start + offset));
        }
        Ok(offsets)
    }

    /// Appends encoded records atomically. Returns the offset of the first.
    async fn append_batch(&self, batch: Bytes) -> Result<u64, Error> {
        if self.pack(&batch).await? {
            return Ok(0);
        }
        let position = Position::EndWithin(self.layout.chunk_bytes);
        PendingWrite::new(self.clone(), Target::LastFrom(0), position, batch).finish().await
    }

    /// Checks once that the last chunk begins with a record, as every chunk of a file of records does.
    async fn check_records(&self) -> Result<(), Error> {
        if self.has_records.load(Ordering::Relaxed) {
            return Ok(());
        }
        let start = self.start(self.split(self.length - 1)?.0);
        let end = start + u64::from(BLOCK_BYTES);
        match self.read(start..end).await {
            Ok(bytes) => {
                let mut bytes = BytesMut::from(&bytes[..]);
                let first = record::decode(&mut bytes).map_err(|_| Error::NoRecords)?;
                let continues = !bytes.is_empty() && end < self.length;
                if first.is_none() && !continues {
                    return Err(Error::NoRecords);
                }
            }
            // A user may have the right to append without the right to read.
            Err(Error::Denied(_) | Error::Damaged(_)) => {}
            Err(error) => return Err(error),
        }
        self.has_records.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Checks that the file was not deleted or replaced, alone or with a directory above the path at
    /// which it was opened. Writes to a file in the trash succeed, so writers call this at their end.
    ///
    /// # Errors
    /// [`Error::Deleted`] if it was. A file that was only moved passes.
    pub async fn check_not_deleted(&self) -> Result<(), Error> {
        let look = async {
            if self.client.find(&self.opened_at).await?.is_some_and(|found| found.id == self.id) {
                return Ok(false);
            }
            // This fails once the file has left the trash.
            match self.page(u32::MAX).await {
                Ok(_) | Err(Error::Truncated) => {}
                Err(error) => return Err(error),
            }
            // Deletions and files are numbered by one counter.
            Ok(self.client.trash(&Path::root()).await?.iter().any(|deleted| {
                let is_above =
                    deleted.status.is_directory() && self.opened_at.starts_with(&deleted.path);
                deleted.status.id == self.id || is_above && deleted.number > self.id.0
            }))
        };
        match look.await {
            Ok(false) => Ok(()),
            // A user with rights to a part of the tree cannot follow a file out of that part.
            Ok(true) | Err(Error::Refused(Refusal::NotFound) | Error::Denied(_)) => {
                Err(Error::Deleted)
            }
            Err(error) => Err(Error::Unknown(format!("the file was written, but then {error}"))),
        }
    }

    /// Whether `status` describes this file.
    #[must_use]
    pub fn is(&self, status: &crate::Status) -> bool {
        status.id == self.id
    }

    /// Up to 500 chunks from this index on. Holes are absent.
    pub async fn page(&self, from: u32) -> Result<BTreeMap<u32, Chunk>, Error> {
        let answer = self.client.query(Query::Chunks(self.id, from), self.path.as_deref()).await?;
        let Answer::Chunks((length, chunks)) = answer else { return Err(Error::unexpected()) };
        // With stale reads, a node that lags would pass off what it lacks as holes.
        match length < self.length {
            true if self.client.reads_stale() => {
                Err(Error::Unavailable("the node that answers now is further behind".into()))
            }
            true => Err(Error::Truncated),
            false => Ok(chunks),
        }
    }

    /// The index of the chunk that has this offset of the file, and the offset in that chunk.
    pub(crate) fn split(&self, offset: u64) -> Result<(u32, u32), Error> {
        let chunk_bytes = u64::from(self.layout.chunk_bytes);
        let index = u32::try_from(offset / chunk_bytes).map_err(|_| Error::OffsetTooLarge)?;
        Ok((index, (offset % chunk_bytes) as u32))
    }

    pub(crate) fn start(&self, index: u32) -> u64 {
        u64::from(index) * u64::from(self.layout.chunk_bytes)
    }
}
