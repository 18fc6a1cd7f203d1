//! Reading a file: a few pieces ahead, each from any holder that has it intact.
//!
//! Next: `Links::read_within` in `links.rs` chooses the holder, and `Node::read` in
//! `server/src/connection.rs` answers.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::{Bytes, BytesMut};
use synod_codec::hash;
use synod_fs_core::client::read::{Input, PieceRead, Step};
use synod_fs_namespace::chunks::{Chunk, Handle, Stamp, record};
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
    /// The offset from which nothing is requested yet.
    pause_at: u64,
    ahead: VecDeque<JoinHandle<Result<Piece, Error>>>,
    receipts: Vec<Receipt>,
    failure: Option<Error>,
}

struct Piece {
    bytes: Bytes,
    /// `None` if the piece needs no check.
    receipt: Option<Receipt>,
}

/// The facts by which a piece is checked after the last read.
struct Receipt {
    /// The file offsets of the piece.
    range: Range<u64>,
    /// The [state](Chunk::state) that the master had listed before the piece was read.
    state: (Handle, Stamp, u32),
    hash: u64,
}

impl Reader {
    pub(crate) fn new(file: File, range: Range<u64>) -> Self {
        Self {
            file,
            range,
            page: BTreeMap::new(),
            pause_at: u64::MAX,
            ahead: VecDeque::new(),
            receipts: Vec::new(),
            failure: None,
        }
    }

    /// Requests no bytes from `offset` on. [`next`](Self::next) returns `None` there, until a later
    /// call moves the offset.
    #[doc(hidden)]
    pub fn pause_at(&mut self, offset: u64) {
        self.pause_at = offset;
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
        self.request_ahead().await?;
        loop {
            // The piece leaves the queue only after it has arrived, so a cancelled call loses nothing.
            let Some(first) = self.ahead.front_mut() else { return Ok(None) };
            let piece = first.await.map_err(|error| Error::Unavailable(error.to_string()));
            self.ahead.pop_front();
            let Piece { bytes, receipt } = piece??;
            self.receipts.extend(receipt);
            if self.receipts.is_empty() || !self.ahead.is_empty() || !self.range.is_empty() {
                return Ok(Some(bytes));
            }

            // The last piece waits for the check, because a client that has all bytes of an HTTP
            // body would not notice an error.
            let check = check(self.file.clone(), std::mem::take(&mut self.receipts));
            let checked = async move { check.await.map(|()| Piece { bytes, receipt: None }) };
            self.ahead.push_back(tokio::spawn(checked));
        }
    }

    async fn request_ahead(&mut self) -> Result<(), Error> {
        let end = self.range.end.min(self.pause_at);
        while self.ahead.len() < PIECES_AHEAD && self.range.start < end {
            let (index, start) = self.file.split(self.range.start)?;
            if self.page.range(index..).next().is_none() {
                self.page = self.file.page(index).await?;
            }
            let room = PIECE_BYTES.min(self.file.layout.chunk_bytes - start);
            let length = (end - self.range.start).min(room.into());
            let range = self.range.start..self.range.start + length;
            self.range.start = range.end;

            // A replica serves one piece from one state, so a single piece cannot be mixed.
            let is_single =
                self.range.is_empty() && self.ahead.is_empty() && self.receipts.is_empty();
            let is_checked = self.file.is_unmixed && !self.file.is_read_only && !is_single;

            // A chunk that the file lacks is a hole, which reads as zeros.
            let chunk = self.page.get(&index).cloned().unwrap_or_default();
            let state = chunk.state();
            let bytes = read(self.file.clone(), index, chunk, start..start + length as u32);
            self.ahead.push_back(tokio::spawn(async move {
                bytes.await.map(|bytes| {
                    let receipt = is_checked.then(|| Receipt { range, state, hash: hash(&bytes) });
                    Piece { bytes, receipt }
                })
            }));
        }
        Ok(())
    }
}

/// Checks that the file still has the bytes of all pieces, which are in the order of their offsets.
async fn check(file: File, receipts: Vec<Receipt>) -> Result<(), Error> {
    let (Some(first), Some(last)) = (receipts.first(), receipts.last()) else { return Ok(()) };
    let chunks = BTreeMap::from_iter(file.chunks(first.range.start..last.range.end).await?);
    for receipt in receipts {
        let (index, _) = file.split(receipt.range.start)?;
        let chunk = chunks.get(&file.start(index)).cloned().unwrap_or_default();

        // An append also changes the state of a chunk. Only the bytes distinguish it from an overwrite.
        if chunk.state() != receipt.state {
            let bytes = file.read_in(chunk, receipt.range).await?;
            if hash(&bytes) != receipt.hash {
                return Err(Error::Overwritten);
            }
        }
    }
    Ok(())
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
