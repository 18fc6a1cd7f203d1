//! An open file.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use bytes::{Bytes, BytesMut};
use synod_chunks::{Chunk, MAX_PIECE_BYTES, Position, record};
use synod_namespace::{Answer, InodeId, Path, Query, Target};

use crate::write::{Granted, Piece};
use crate::{Client, Error, Layout, Reader, Records, Writer};

/// An open file. It follows the file through renames and into the trash, holds no lock, and needs no closing.
/// A user who has rights to a part of the file system only can use it while it is where it was opened.
///
/// Reads end where the file ended when it was opened. Open it again to see what was added since.
#[derive(Clone)]
pub struct File {
    pub(crate) client: Client,
    pub(crate) id: InodeId,
    /// Where it was opened, for nodes that check rights.
    pub(crate) path: Option<Arc<Path>>,
    pub(crate) layout: Layout,
    length: u64,
    /// The lease that was used last, which spares the next write a trip to the master.
    pub(crate) granted: Arc<Mutex<Option<Granted>>>,
}

impl File {
    pub(crate) fn new(
        client: Client,
        (path, id): (&Path, InodeId),
        layout: Layout,
        length: u64,
    ) -> Self {
        let path = client.links().connector.tls().map(|_| Arc::new(path.clone()));
        Self { client, id, path, layout, length, granted: Arc::default() }
    }

    /// Its length in bytes when it was opened.
    #[must_use]
    pub fn length(&self) -> u64 {
        self.length
    }

    /// How it is stored.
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

    /// Writes piece by piece, from an offset on.
    #[must_use]
    pub fn writer(&self, offset: u64) -> Writer {
        Writer::new(self.clone(), offset, Position::At)
    }

    /// Writes piece by piece from the end on, and fails with [`Error::Conflict`] rather than overwrite
    /// what another client has added.
    #[must_use]
    pub fn extender(&self) -> Writer {
        Writer::new(self.clone(), self.length, Position::Vacant)
    }

    /// The longest record: a quarter of a chunk and at most 8 MiB, less the record's header.
    #[must_use]
    pub fn max_record_bytes(&self) -> usize {
        ((self.layout.chunk_bytes / 4).min(MAX_PIECE_BYTES) as usize)
            .saturating_sub(record::OVERHEAD_BYTES)
    }

    /// Appends records in their order, each whole, once and durably, however many others append too. Gives
    /// the offset of each.
    pub async fn append(&self, records: &[impl AsRef<[u8]>]) -> Result<Vec<u64>, Error> {
        let max_bytes = self.max_record_bytes();
        if records.iter().any(|record| record.as_ref().len() > max_bytes) {
            return Err(Error::RecordTooLarge(max_bytes));
        }
        let (mut records, mut offsets) = (records.iter().peekable(), Vec::new());
        while records.peek().is_some() {
            let (mut batch, mut within) = (BytesMut::new(), Vec::new());
            while let Some(next) =
                records.next_if(|it| batch.len() + it.as_ref().len() <= max_bytes)
            {
                within.push(batch.len() as u64);
                record::encode(next.as_ref(), &mut batch);
            }
            let position = Position::EndWithin(self.layout.chunk_bytes);
            let piece = Piece::new(self.clone(), Target::LastFrom(0), position, batch.freeze());
            let start = piece.write().await.map_err(|error| error.after(offsets.len() as u64))?;
            offsets.extend(within.into_iter().map(|offset| start + offset));
        }
        Ok(offsets)
    }

    pub(crate) async fn page(&self, from: u32) -> Result<BTreeMap<u32, Chunk>, Error> {
        let answer = self.client.query(Query::Chunks(self.id, from), self.path.as_deref()).await?;
        let Answer::Chunks((length, chunks)) = answer else { return Err(Error::unexpected()) };
        // With stale reads, a node that lags would pass off what it lacks as holes.
        if length < self.length {
            return Err(Error::Unavailable("the node that answers now is further behind".into()));
        }
        Ok(chunks)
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
