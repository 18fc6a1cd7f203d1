//! A replica's part in a round: prepares a mutation, and first copies the base from its holders if
//! the local replica is missing, stale or damaged.

use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;
use synod_fs_namespace::chunks::{CHUNK_BYTES, Fault, Mutation};

use crate::Sizes;

/// The result of the last [`Step`].
pub enum Input {
    Start,
    Written(Result<(), Fault>),
    Reserved(Result<(), Fault>),
    /// The result of the [`HolderRead`](crate::client::holders::HolderRead).
    Fetched(Result<Bytes, Fault>),
}

/// The driver's next action.
pub enum Step {
    /// Call [`replicas::prepare`](super::replicas::prepare) with these fetched contents.
    Write(Option<Bytes>),
    /// Check that the disk has room for this many bytes, and wait until memory has.
    Reserve(u32),
    /// Read this range of the base from its holders.
    Fetch(Range<u32>),
    /// Send this reply to the primary.
    Done(Result<(), Fault>),
}

/// The preparation of one mutation on one server.
pub struct Preparation {
    base_bytes: u32,
    transfer_bytes: u32,
    /// The part of the base that has been fetched.
    contents: Vec<u8>,
    has_fetched: bool,
}

impl Preparation {
    pub fn new(mutation: &Mutation, sizes: Sizes) -> Self {
        let (base_bytes, transfer_bytes) = (mutation.base.length, sizes.transfer_bytes);
        Self { base_bytes, transfer_bytes, contents: Vec::new(), has_fetched: false }
    }

    pub fn step(&mut self, input: Input) -> Step {
        match input {
            Input::Start if self.base_bytes > CHUNK_BYTES => Step::Done(Err(Fault::Invalid)),
            Input::Start => Step::Write(None),
            // Checking for space first saves the transfer if the disk is full.
            Input::Written(Err(fault)) if fault.needs_copy() && !self.has_fetched => {
                Step::Reserve(self.base_bytes)
            }
            Input::Written(result) | Input::Reserved(result @ Err(_)) => Step::Done(result),
            Input::Reserved(Ok(())) => {
                self.contents.reserve_exact(self.base_bytes as usize);
                self.fetch_more()
            }
            Input::Fetched(Ok(bytes)) => {
                self.contents.extend_from_slice(&bytes);
                self.fetch_more()
            }
            Input::Fetched(Err(_)) => Step::Done(Err(Fault::NoSource)),
        }
    }

    fn fetch_more(&mut self) -> Step {
        let start = self.contents.len() as u32;
        if start < self.base_bytes {
            return Step::Fetch(start..self.base_bytes.min(start + self.transfer_bytes));
        }
        self.has_fetched = true;
        Step::Write(Some(core::mem::take(&mut self.contents).into()))
    }
}
