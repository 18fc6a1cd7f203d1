//! The holder of a lease, which orders the writes to one chunk.
//!
//! One round runs at a time, and all writes that arrive meanwhile share the next one. More writers
//! therefore make rounds larger, not more frequent.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use crate::chunks::{
    CHUNK_BYTES, Chunk, Commit, Lease, Mutation, Position, Stamp, Write, WriteError,
};

/// Bounds the size of a mutation, and of a commit in the master's log.
const MAX_ROUND_WRITES: usize = 128;

/// Orders the writes under one lease. `W` identifies the waiter for a write's outcome.
pub struct Primary<W> {
    lease: Lease,
    nonce: u32,
    queue: VecDeque<(Write, W)>,
    phase: Phase<W>,
    outcomes: Vec<(W, Result<u32, WriteError>)>,
}

enum Phase<W> {
    Idle,
    /// A round is under way, after which the chunk is `next`.
    Busy {
        next: Chunk,
        writers: Vec<(W, u32)>,
    },
    /// Only the master knows the outcome of the last round, so no round can build on it.
    Failed(WriteError),
}

/// The work that a primary's driver must do before it calls [`Primary::finish`].
#[derive(Clone, Debug)]
pub struct Round {
    /// First, every server of the chain prepares this.
    pub mutation: Mutation,
    /// If all have, this goes to the master.
    pub commit: Commit,
}

impl<W> Primary<W> {
    /// Takes up a lease. `nonce` is drawn at random.
    pub fn new(lease: Lease, nonce: u32) -> Self {
        Self { lease, nonce, queue: VecDeque::new(), phase: Phase::Idle, outcomes: Vec::new() }
    }

    /// Queues a write. The driver bounds the queue by the number of its connections.
    pub fn submit(&mut self, write: Write, writer: W) {
        match &self.phase {
            Phase::Failed(error) => self.outcomes.push((writer, Err(error.clone()))),
            Phase::Idle | Phase::Busy { .. } => self.queue.push_back((write, writer)),
        }
    }

    pub fn is_busy(&self) -> bool {
        matches!(self.phase, Phase::Busy { .. })
    }

    /// Begins the next round, unless one is under way or there is nothing to do.
    pub fn begin(&mut self) -> Option<Round> {
        let Phase::Idle = self.phase else { return None };
        let Lease { handle, version, verify, ref base, ref chain } = self.lease;
        let (mut edits, mut writes, mut writers) = (Vec::new(), Vec::new(), Vec::new());
        let mut length = base.length;
        while edits.len() < MAX_ROUND_WRITES
            && let Some((write, writer)) = self.queue.pop_front()
        {
            match offset(&write, length) {
                Some(offset) => {
                    length = length.max(offset + write.payload.length());
                    edits.push((offset, write.payload));
                    writes.push((write.id, offset));
                    writers.push((writer, offset));
                }
                None if edits.is_empty() => self.outcomes.push((writer, Err(WriteError::NoRoom))),
                // The conflicting write is not committed yet, and may never be.
                None => {
                    self.queue.push_front((write, writer));
                    break;
                }
            }
        }
        if edits.is_empty() && !verify {
            return None;
        }
        let stamp = Stamp { version, serial: base.stamp.serial.wrapping_add(1), nonce: self.nonce };
        let next = Chunk { handle, stamp, length, holders: chain.clone() };
        self.phase = Phase::Busy { next, writers };
        let mutation = Mutation { handle, base: base.clone(), stamp, edits, verify };
        Some(Round { mutation, commit: Commit { handle, stamp, length, writes } })
    }

    /// Ends the round: `Ok` if the master has committed it.
    ///
    /// # Panics
    /// If no round is under way.
    pub fn finish(&mut self, result: Result<(), WriteError>) {
        let Phase::Busy { next, writers } = core::mem::replace(&mut self.phase, Phase::Idle) else {
            panic!("`finish` was called without a round in progress");
        };
        let outcome = |(writer, offset)| (writer, result.clone().map(|()| offset));
        self.outcomes.extend(writers.into_iter().map(outcome));
        match result {
            Ok(()) => (self.lease.base, self.lease.verify) = (next, false),
            Err(error) => {
                let queued = self.queue.drain(..);
                self.outcomes.extend(queued.map(|(_, writer)| (writer, Err(error.clone()))));
                self.phase = Phase::Failed(error);
            }
        }
    }

    /// The writes that have ended since the last call, each with its offset in the chunk.
    pub fn outcomes(&mut self) -> impl Iterator<Item = (W, Result<u32, WriteError>)> {
        self.outcomes.drain(..)
    }
}

/// The offset of `write` in a chunk of this length, if it fits.
fn offset(write: &Write, length: u32) -> Option<u32> {
    let (offset, limit) = match write.position {
        Position::Vacant(offset) if offset < length => return None,
        Position::At(offset) | Position::Vacant(offset) => (offset, CHUNK_BYTES),
        Position::EndWithin(limit) => (length, limit.min(CHUNK_BYTES)),
    };
    (offset.checked_add(write.payload.length())? <= limit).then_some(offset)
}
