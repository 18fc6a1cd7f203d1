//! Reads a range of a chunk from whichever holders have it intact.

use alloc::format;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;
use synod_engine::{Instant, NodeId};
use synod_fs_namespace::chunks::Fault;

use super::Peers;
use crate::Sizes;

/// The result of the last [`Step`].
pub enum Input {
    Start,
    /// The reply of this server.
    Read(NodeId, Result<Bytes, Fault>),
}

/// The driver's next action.
pub enum Step {
    /// Read this range of the chunk from this server.
    Read(NodeId, Range<u32>),
    /// The read has ended. The fault [needs a copy](Fault::needs_copy) only if every holder has
    /// answered with such a fault.
    Done(Result<Bytes, Fault>),
}

/// One read. Asks each holder once for the whole range, and then those with damage once for each
/// block.
pub struct HolderRead<'a> {
    holders: &'a [NodeId],
    block_bytes: u32,
    /// The range that has not been read yet.
    range: Range<u32>,
    /// The blocks so far, once the range is read block by block.
    blocks: Option<Vec<u8>>,
    /// The holders that have not been asked for the current part, the best last.
    untried: Vec<NodeId>,
    /// The holders that have failed other than by damage, each with its fault. They are not asked again.
    failures: Vec<(NodeId, Fault)>,
}

impl<'a> HolderRead<'a> {
    /// A read of `range` from a chunk with these holders.
    pub fn new(holders: &'a [NodeId], range: Range<u32>, sizes: Sizes) -> Self {
        let Sizes { block_bytes, .. } = sizes;
        Self {
            holders,
            block_bytes,
            range,
            blocks: None,
            untried: Vec::new(),
            failures: Vec::new(),
        }
    }

    pub fn step(&mut self, input: Input, now: Instant, peers: &mut Peers) -> Step {
        match input {
            Input::Start => self.begin_part(now, peers),
            Input::Read(_, Ok(bytes)) => {
                self.range.start = self.part().end;
                let Some(blocks) = &mut self.blocks else { return Step::Done(Ok(bytes)) };
                blocks.extend_from_slice(&bytes);
                self.begin_part(now, peers)
            }
            Input::Read(server, Err(fault)) => {
                if !fault.needs_copy() {
                    peers.suspect(server, now);
                    self.failures.push((server, fault));
                }
                self.next_holder(now, peers)
            }
        }
    }

    fn part(&self) -> Range<u32> {
        let Range { start, end } = self.range;
        match self.blocks {
            Some(_) => start..(start + 1).next_multiple_of(self.block_bytes).min(end),
            None => start..end,
        }
    }

    fn begin_part(&mut self, now: Instant, peers: &mut Peers) -> Step {
        if let Some(blocks) = self.blocks.take_if(|_| self.range.is_empty()) {
            return Step::Done(Ok(blocks.into()));
        }
        let suspects = peers.suspects(now);
        self.untried = self.holders.to_vec();
        self.untried.retain(|server| self.failures.iter().all(|(failed, _)| failed != server));
        self.untried.sort_by_key(|server| (suspects.contains(server), peers.distance(*server)));
        self.untried.reverse();
        self.next_holder(now, peers)
    }

    fn next_holder(&mut self, now: Instant, peers: &mut Peers) -> Step {
        if let Some(server) = self.untried.pop() {
            return Step::Read(server, self.part());
        }
        let is_hopeless = !self.failures.is_empty() && self.holders.len() < self.failures.len() + 2;
        if is_hopeless || self.blocks.is_some() {
            return Step::Done(Err(self
                .failures
                .pop()
                .map_or(Fault::Damaged, |(server, fault)| {
                    Fault::Io(format!("chunk server {}: {fault}", server.0))
                })));
        }
        // Each copy may be damaged in another block. Two such copies suffice if the third is down.
        self.blocks = Some(Vec::new());
        self.begin_part(now, peers)
    }
}
