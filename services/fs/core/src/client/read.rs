//! Reads a piece of a file, and follows its chunk if that moves or changes meanwhile.

use alloc::string::ToString;
use alloc::vec;
use core::ops::Range;
use core::time::Duration;

use bytes::Bytes;
use synod_engine::Instant;
use synod_fs_namespace::Error as Refusal;
use synod_fs_namespace::chunks::{Chunk, Fault};

use super::backoff::Backoff;
use crate::Error;

/// The result of the last [`Step`].
pub enum Input {
    /// The read begins, or a pause has ended.
    Ready,
    /// The result of the [`HolderRead`](super::holders::HolderRead).
    Read(Result<Bytes, Fault>),
    /// The chunk that the master now lists at the piece's index.
    Located(Result<Option<Chunk>, Error>),
}

/// The driver's next action.
pub enum Step {
    /// Read this range from the holders of this chunk.
    Read(Chunk, Range<u32>),
    /// Ask the master for the chunk at the piece's index.
    Locate,
    Pause(Duration),
    Done(Result<Bytes, Error>),
}

/// One read within one chunk, through all its attempts.
pub struct PieceRead {
    chunk: Chunk,
    /// The file offset at which the chunk begins.
    chunk_offset: u64,
    range: Range<u32>,
    backoff: Backoff,
    /// The reason why the last attempt failed.
    fault: Option<Fault>,
}

impl PieceRead {
    /// A read of `range` of a chunk that begins at `chunk_offset` of its file. A hole is the
    /// default chunk.
    pub fn new(chunk: Chunk, chunk_offset: u64, range: Range<u32>, deadline: Instant) -> Self {
        Self { chunk, chunk_offset, range, backoff: Backoff::until(deadline), fault: None }
    }

    /// Handles one input.
    ///
    /// # Panics
    /// If the input does not answer the last step.
    pub fn step(&mut self, input: Input, now: Instant) -> Step {
        match input {
            Input::Ready if self.range.start >= self.chunk.length => {
                Step::Done(Ok(vec![0; self.range.len()].into()))
            }
            // The replicas of a truncated chunk still have the bytes beyond its length.
            Input::Ready => {
                let stored = self.range.start..self.range.end.min(self.chunk.length);
                Step::Read(self.chunk.clone(), stored)
            }
            Input::Read(Ok(bytes)) if bytes.len() < self.range.len() => {
                let mut padded = bytes.to_vec();
                padded.resize(self.range.len(), 0);
                Step::Done(Ok(padded.into()))
            }
            Input::Read(Ok(bytes)) => Step::Done(Ok(bytes)),
            // The chunk may have moved, or been written, since the master was asked.
            Input::Read(Err(fault)) => {
                self.fault = Some(fault);
                Step::Locate
            }
            Input::Located(Ok(Some(current))) => self.retry(current, now),
            Input::Located(Ok(None)) => Step::Done(Err(Refusal::NotFound.into())),
            Input::Located(Err(error)) => Step::Done(Err(error)),
        }
    }

    fn retry(&mut self, current: Chunk, now: Instant) -> Step {
        let fault = self.fault.take().expect("a chunk is located only after a failed read");
        if current == self.chunk && fault.needs_copy() {
            let offset = self.chunk_offset + u64::from(self.range.start);
            return Step::Done(Err(Error::Damaged(offset)));
        }
        self.chunk = current;
        match self.backoff.next_pause(now) {
            Some(pause) => Step::Pause(pause),
            None => Step::Done(Err(Error::Unavailable(fault.to_string()))),
        }
    }
}
