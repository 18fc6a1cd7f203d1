//! Forward error correction: the Reed-Solomon code over the blocks of a stripe.
//!
//! A *stripe* is a run of up to [`STRIPE`] blocks within a section. Any mix of its blocks and its
//! parity blocks restores the stripe, once there are as many as the stripe has blocks. One parity
//! block therefore repairs a different loss at each receiver.
//!
//! The code works on *shards* of equal size. The last block of a file is short, so a block's shard
//! holds its length, its bytes and padding.

use std::ops::Range;

use reed_solomon_simd::{Error, ReedSolomonDecoder, ReedSolomonEncoder};

use super::list::Layout;
use super::message::SECTION;

/// Maximum number of blocks in a stripe, and the number of parity blocks of every stripe. The
/// receiver with the worst luck sets the amount of parity, and luck evens out in a long stripe.
pub(crate) const STRIPE: usize = 1_024;

/// The bytes that a shard has beyond a full block.
pub(crate) const LENGTH_BYTES: usize = 4;

/// The contents of one data datagram.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Piece {
    /// A block, by its number.
    Block(u32),
    /// A parity block. Its number is the first block of its stripe plus its index.
    Parity(u32),
}

impl Piece {
    /// The number of the piece's stripe.
    pub(crate) fn stripe(self) -> u32 {
        let (Self::Block(number) | Self::Parity(number)) = self;
        number / STRIPE as u32
    }

    /// The index among the blocks of the stripe, or among its parity blocks.
    pub(crate) fn index(self) -> usize {
        let (Self::Block(number) | Self::Parity(number)) = self;
        number as usize % STRIPE
    }
}

/// A block's number and bytes.
pub(crate) type OwnedBlock = (u32, Vec<u8>);

/// The blocks of a stripe. Empty between the file list and the files, and after the files.
pub(crate) fn blocks_of(layout: Layout, stripe: u32) -> Range<u32> {
    let start = stripe * STRIPE as u32;
    let section = layout.blocks_of(start / SECTION as u32);
    start..section.end.clamp(start, start.saturating_add(STRIPE as u32))
}

/// Appends the shard of a block to `out`.
pub(crate) fn push_shard(block: &[u8], block_bytes: usize, out: &mut Vec<u8>) {
    assert!(block.len() <= block_bytes, "a block fits its shard");
    out.extend_from_slice(&(block.len() as u32).to_le_bytes());
    out.extend_from_slice(block);
    out.resize(out.len() + block_bytes - block.len(), 0);
}

/// The block in a shard.
pub(crate) fn block_in(shard: &[u8]) -> &[u8] {
    let (length, rest) = shard.split_first_chunk::<LENGTH_BYTES>().expect("a shard has a length");
    // The length is impossible if a file changed while it was sent. Its checksum then fails.
    rest.get(..u32::from_le_bytes(*length) as usize).unwrap_or(rest)
}

/// Computes all parity blocks of a stripe from the shards of its blocks.
pub(crate) fn encode(shards: &[u8], shard_bytes: usize) -> Result<Vec<u8>, Error> {
    let mut encoder = ReedSolomonEncoder::new(shards.len() / shard_bytes, STRIPE, shard_bytes)?;
    shards.chunks(shard_bytes).try_for_each(|shard| encoder.add_original_shard(shard))?;

    let mut parity = Vec::with_capacity(STRIPE * shard_bytes);
    encoder.encode()?.recovery_iter().for_each(|shard| parity.extend_from_slice(shard));
    Ok(parity)
}

/// Restores the missing blocks of a stripe from as many distinct `pieces` as it has blocks.
pub(crate) fn decode(pieces: &[Piece], shards: &[u8]) -> Result<Vec<OwnedBlock>, Error> {
    let shard_bytes = shards.len() / pieces.len();
    let mut decoder = ReedSolomonDecoder::new(pieces.len(), STRIPE, shard_bytes)?;
    for (piece, shard) in pieces.iter().zip(shards.chunks(shard_bytes)) {
        match piece {
            Piece::Block(_) => decoder.add_original_shard(piece.index(), shard)?,
            Piece::Parity(_) => decoder.add_recovery_shard(piece.index(), shard)?,
        }
    }

    let first = pieces[0].stripe() * STRIPE as u32;
    let decoded = decoder.decode()?;
    let blocks = decoded
        .restored_original_iter()
        .map(|(index, shard)| (first + index as u32, block_in(shard).to_vec()));
    Ok(blocks.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Senders and receivers of different releases must compute the same parity.
    #[test]
    fn the_code_stays_the_same_across_versions_of_the_library() {
        let hashes = [3, STRIPE].map(|blocks| {
            let mut shards = Vec::new();
            for block in 0..blocks {
                let bytes: Vec<u8> = (0..90 - block % 3).map(|at| (at * 7 + block) as u8).collect();
                push_shard(&bytes, 90, &mut shards);
            }
            synod_codec::hash(&encode(&shards, 90 + LENGTH_BYTES).unwrap())
        });
        assert_eq!(hashes, [16_813_290_608_418_378_046, 7_430_142_846_037_776_940]);
    }
}
