//! Reading a file: a few pieces ahead, each from any holder that has it intact.
//!
//! Next: `Links::read_within` in `links.rs` chooses the holder, and `Node::read` in
//! `server/src/connection.rs` answers.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::{Bytes, BytesMut};
use synod_fs_core::client::read::{Input, PieceRead, Step};
use synod_fs_namespace::chunks::{Chunk, record};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::{Error, File};

const PIECE_BYTES: u32 = 1 << 20;
/// Enough to keep disk, network and the caller busy at once.
const PIECES_AHEAD: usize = 4;

/// Reads a range of a file in order.
pub struct Reader {
    file: File,
    /// The range that has not been requested yet.
    range: Range<u64>,
    page: BTreeMap<u32, Chunk>,
    ahead: VecDeque<JoinHandle<Result<Bytes, Error>>>,
    failure: Option<Error>,
}

impl Reader {
    pub(crate) fn new(file: File, range: Range<u64>) -> Self {
        Self { file, range, page: BTreeMap::new(), ahead: VecDeque::new(), failure: None }
    }

    /// Sets the first page of chunks, which begins at index 0.
    pub(crate) fn knowing(mut self, page: BTreeMap<u32, Chunk>) -> Self {
        self.page = page;
        self
    }

    /// The next piece of at most 1 MiB; `None` at the end. After an error it repeats that error.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        self.failure.clone().map_or(Ok(()), Err)?;
        self.advance().await.inspect_err(|error| self.failure = Some(error.clone()))
    }

    async fn advance(&mut self) -> Result<Option<Bytes>, Error> {
        while self.ahead.len() < PIECES_AHEAD && !self.range.is_empty() {
            let (index, start) = self.file.split(self.range.start)?;
            if self.page.range(index..).next().is_none() {
                self.page = self.file.page(index).await?;
            }
            let room = PIECE_BYTES.min(self.file.layout.chunk_bytes - start);
            let length = (self.range.end - self.range.start).min(room.into());
            // A chunk that the file lacks is a hole, which reads as zeros.
            let chunk = self.page.get(&index).cloned().unwrap_or_default();
            let piece = read(self.file.clone(), index, chunk, start..start + length as u32);
            self.ahead.push_back(tokio::spawn(piece));
            self.range.start += length;
        }

        // The piece leaves the queue only after it has arrived, so a cancelled call loses nothing.
        let Some(first) = self.ahead.front_mut() else { return Ok(None) };
        let piece = first.await.map_err(|error| Error::Unavailable(error.to_string()));
        self.ahead.pop_front();
        piece?.map(Some)
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.ahead.iter().for_each(JoinHandle::abort);
    }
}

pub(crate) async fn read(
    file: File,
    index: u32,
    chunk: Chunk,
    range: Range<u32>,
) -> Result<Bytes, Error> {
    let (links, path) = (file.client.links(), file.path.as_deref());
    let mut machine = PieceRead::new(chunk, file.start(index), range, file.client.deadline());
    let mut input = Input::Ready;
    loop {
        input = match machine.step(input, links.now()) {
            Step::Read(chunk, range) => Input::Read(links.read_within(path, &chunk, range).await),
            Step::Locate => {
                Input::Located(file.page(index).await.map(|mut page| page.remove(&index)))
            }
            Step::Pause(pause) => {
                sleep(pause).await;
                Input::Ready
            }
            Step::Done(result) => return result,
        };
    }
}

/// Reads the records of a file in order.
pub struct Records {
    reader: Reader,
    buffer: BytesMut,
}

impl Records {
    pub(crate) fn new(reader: Reader) -> Self {
        Self { reader, buffer: BytesMut::new() }
    }

    /// The next record; `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        loop {
            if let Some(record) = record::decode(&mut self.buffer).map_err(|_| Error::NoRecords)? {
                return Ok(Some(record));
            }
            match self.reader.next().await? {
                Some(piece) => self.buffer.extend_from_slice(&piece),
                None if self.buffer.is_empty() => return Ok(None),
                None => return Err(Error::NoRecords),
            }
        }
    }
}
