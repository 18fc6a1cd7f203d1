//! Turns pieces into datagrams: reads their blocks, and computes their parity.

use std::collections::VecDeque;
use std::io;

use synod_engine::Without;

use super::Error;
use super::list::Layout;
use super::message;
use super::parity::{self, LENGTH_BYTES, Piece};
use super::rules::Rules;
use super::source::Source;

/// The blocks of a transfer.
pub(crate) trait Blocks {
    /// Reads from 1 to `count` consecutive blocks. Only the last may be short.
    fn read(&mut self, layout: Layout, first: u32, count: usize) -> Result<&[u8], Error>;
}

impl Blocks for Source {
    fn read(&mut self, layout: Layout, first: u32, count: usize) -> Result<&[u8], Error> {
        Self::read(self, layout, first, count)
    }
}

/// The writer of one transfer's data datagrams.
#[derive(Clone)]
pub(crate) struct Writer {
    transfer: u64,
    layout: Layout,
    block_bytes: usize,
    /// Number of pieces written.
    stamp: u64,
    /// The stripes that were encoded last and their parity blocks, oldest first.
    encoded: VecDeque<(u32, Vec<u8>)>,
    /// The capacity of `encoded`. One is enough if the parity of a stripe is sent in one run.
    pub(crate) max_encoded: usize,
    batch: Vec<u8>,
    pub(crate) rules: Without,
}

impl Writer {
    pub(crate) fn new(transfer: u64, layout: Layout, block_bytes: u16) -> Self {
        Self {
            transfer,
            layout,
            block_bytes: block_bytes.into(),
            stamp: 0,
            encoded: VecDeque::new(),
            max_encoded: 1,
            batch: Vec::new(),
            rules: Without::default(),
        }
    }

    /// Number of pieces written.
    pub(crate) fn stamp(&self) -> u64 {
        self.stamp
    }

    /// The size of a datagram with a full block or a parity block.
    pub(crate) fn datagram_bytes(&self) -> usize {
        self.block_bytes + message::BLOCK_OVERHEAD_BYTES
    }

    /// Removes pieces from the front of `pieces`, and returns their datagrams. The batch ends with
    /// the first short datagram, as segmentation offload requires.
    pub(crate) fn batch(
        &mut self,
        source: &mut impl Blocks,
        pieces: &mut &[Piece],
    ) -> Result<&[u8], Error> {
        self.batch.clear();
        while !pieces.is_empty() && self.batch.len().is_multiple_of(self.datagram_bytes()) {
            let written = match pieces[0] {
                Piece::Block(first) => {
                    let in_a_row = (first..).zip(*pieces);
                    let in_a_row = in_a_row.take_while(|(at, piece)| **piece == Piece::Block(*at));
                    self.write_blocks(source, first, in_a_row.count())?
                }
                Piece::Parity(number) => self.write_parity(source, number).map(|()| 1)?,
            };
            *pieces = &pieces[written..];
        }
        Ok(&self.batch)
    }

    /// Writes from 1 to `count` consecutive blocks, and returns their number.
    fn write_blocks(
        &mut self,
        source: &mut impl Blocks,
        first: u32,
        count: usize,
    ) -> Result<usize, Error> {
        let run = source.read(self.layout, first, count)?;
        for (block, bytes) in (first..).zip(run.chunks(self.block_bytes)) {
            message::write_block(self.transfer, self.stamp, block, &mut self.batch, |out| {
                out.extend_from_slice(bytes);
                Ok::<_, Error>(())
            })?;
            self.stamp += 1;
        }
        Ok(run.len().div_ceil(self.block_bytes))
    }

    fn write_parity(&mut self, source: &mut impl Blocks, number: u32) -> Result<(), Error> {
        let piece = Piece::Parity(number);
        let shard_bytes = self.block_bytes + LENGTH_BYTES;

        let is_current = |stripe| stripe == piece.stripe() || !self.rules.encode_each_stripe();
        let at = match self.encoded.iter().position(|(stripe, _)| is_current(*stripe)) {
            Some(at) => at,
            None => {
                if self.encoded.len() >= self.max_encoded {
                    self.encoded.pop_front();
                }
                let shards = self.read_shards(source, piece.stripe())?;
                let encoded = parity::encode(&shards, shard_bytes).map_err(io::Error::other)?;
                self.encoded.push_back((piece.stripe(), encoded));
                self.encoded.len() - 1
            }
        };

        let shard = &self.encoded[at].1[piece.index() * shard_bytes..][..shard_bytes];
        message::write_parity(self.transfer, self.stamp, number, shard, &mut self.batch);
        self.stamp += 1;
        Ok(())
    }

    fn read_shards(&self, source: &mut impl Blocks, stripe: u32) -> Result<Vec<u8>, Error> {
        let mut unread = parity::blocks_of(self.layout, stripe);
        let mut shards = Vec::with_capacity(unread.len() * (self.block_bytes + LENGTH_BYTES));
        while !unread.is_empty() {
            let run = source.read(self.layout, unread.start, unread.len())?;
            for block in run.chunks(self.block_bytes) {
                parity::push_shard(block, self.block_bytes, &mut shards);
                unread.start += 1;
            }
        }
        Ok(shards)
    }
}
