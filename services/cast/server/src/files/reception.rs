//! The receiver's decisions for one transfer, as a pure state machine without sockets, files or a
//! clock: what it counts, which blocks it restores from parity, and what it asks for.
//!
//! The pieces of unfinished stripes stay in memory. Reading them back from the folder would not
//! work, because the user may move a file away as soon as it is complete.

use super::bits::Bits;
use super::list::Layout;
use super::message::{BlockCounts, FromReceiver, SECTION};
use super::parity::{self, LENGTH_BYTES, OwnedBlock, Piece, STRIPE};

/// Maximum number of stripes in memory, 35 MB in all. One section is repaired while the next
/// arrives. The blocks of a stripe that was dropped are requested one by one.
const MAX_STRIPES: usize = 3 * SECTION / STRIPE;

/// The protocol state of an incoming transfer.
#[derive(Clone)]
pub(crate) struct Reception {
    layout: Layout,
    block_bytes: usize,
    /// The current block counters. `reported` holds the ones last reported to the sender.
    counts: BlockCounts,
    reported: BlockCounts,
    /// The unfinished stripes. The one that was used last is at the end.
    stripes: Vec<Stripe>,
    /// The stripes that need no more pieces.
    finished: Bits,
    /// Whether the storage accepts the blocks of files. Until then, they are held here.
    is_open: bool,
}

/// The pieces of a stripe that have arrived.
#[derive(Clone)]
struct Stripe {
    number: u32,
    pieces: Vec<Piece>,
    /// The shard of each piece, in the same order.
    shards: Vec<u8>,
    /// The indexes of the blocks, and from `STRIPE` on those of the parity blocks.
    seen: Bits,
}

impl Stripe {
    /// The blocks that have arrived.
    fn blocks(&self) -> impl Iterator<Item = OwnedBlock> {
        let shards = self.shards.chunks(self.shards.len() / self.pieces.len());
        self.pieces.iter().zip(shards).filter_map(|(piece, shard)| match piece {
            Piece::Block(block) => Some((*block, parity::block_in(shard).to_vec())),
            Piece::Parity(_) => None,
        })
    }
}

impl Reception {
    pub(crate) fn new(layout: Layout, block_bytes: u16) -> Self {
        Self {
            layout,
            block_bytes: block_bytes.into(),
            counts: BlockCounts::default(),
            reported: BlockCounts::default(),
            stripes: Vec::new(),
            finished: Bits::none((layout.end as usize).div_ceil(STRIPE)),
            is_open: false,
        }
    }

    /// Records a datagram that was sent after `stamp` pieces.
    pub(crate) fn saw(&mut self, stamp: u64) {
        self.counts.sent = self.counts.sent.max(stamp);
    }

    /// Whether at least `after` pieces were sent since the last report.
    pub(crate) fn owes_progress(&self, after: u64) -> bool {
        self.counts.sent - self.reported.sent >= after
    }

    /// The counts for a message to the sender, which then count as reported.
    pub(crate) fn report(&mut self) -> BlockCounts {
        self.reported = self.counts;
        self.counts
    }

    /// Handles a piece that has arrived. Returns the other blocks that it restores.
    pub(crate) fn on_piece(&mut self, piece: Piece, bytes: &[u8]) -> Vec<OwnedBlock> {
        self.counts.arrived += 1;

        let number = piece.stripe();
        let blocks = parity::blocks_of(self.layout, number);
        let (bit, is_valid) = match piece {
            Piece::Block(block) => {
                (piece.index(), blocks.contains(&block) && bytes.len() <= self.block_bytes)
            }
            Piece::Parity(_) => {
                (STRIPE + piece.index(), bytes.len() == self.block_bytes + LENGTH_BYTES)
            }
        };
        // The code works on pairs of bytes, and no sender chooses an odd size.
        let is_valid = is_valid && self.block_bytes.is_multiple_of(2);
        if !is_valid || blocks.is_empty() || self.finished.has(number as usize) {
            return Vec::new();
        }

        let block_bytes = self.block_bytes;
        let stripe = self.touch(number, blocks.len());
        if stripe.pieces.len() < blocks.len() && stripe.seen.put(bit) {
            stripe.pieces.push(piece);
            match piece {
                Piece::Block(_) => parity::push_shard(bytes, block_bytes, &mut stripe.shards),
                Piece::Parity(_) => stripe.shards.extend_from_slice(bytes),
            }
        }

        let is_complete = stripe.pieces.len() == blocks.len();
        let is_accepted = self.is_open || blocks.start < self.layout.first;
        match self.stripes.pop_if(|_| is_complete && is_accepted) {
            Some(stripe) => self.finish(&stripe),
            None => Vec::new(),
        }
    }

    /// Moves a stripe to the end of `stripes`, or begins it there.
    fn touch(&mut self, number: u32, blocks: usize) -> &mut Stripe {
        if let Some(at) = self.stripes.iter().rposition(|stripe| stripe.number == number) {
            self.stripes[at..].rotate_left(1);
        } else {
            if self.stripes.len() == MAX_STRIPES {
                self.stripes.remove(0);
            }
            self.stripes.push(Stripe {
                number,
                pieces: Vec::with_capacity(blocks),
                shards: Vec::with_capacity(blocks * (self.block_bytes + LENGTH_BYTES)),
                seen: Bits::none(2 * STRIPE),
            });
        }
        self.stripes.last_mut().expect("the stripe was just put there")
    }

    /// Returns the blocks that a complete stripe has as parity only.
    fn finish(&mut self, stripe: &Stripe) -> Vec<OwnedBlock> {
        self.finished.put(stripe.number as usize);
        if stripe.pieces.iter().all(|piece| matches!(piece, Piece::Block(_))) {
            return Vec::new();
        }
        parity::decode(&stripe.pieces, &stripe.shards).expect("the pieces were checked on arrival")
    }

    /// Records that the storage accepts the blocks of files from now on. Returns those that arrived
    /// earlier: the sender of a one-way transfer cannot wait for the storage.
    pub(crate) fn open(&mut self) -> Vec<OwnedBlock> {
        self.is_open = true;
        let mut blocks = Vec::new();
        for stripe in std::mem::take(&mut self.stripes) {
            blocks.extend(stripe.blocks());
            if stripe.pieces.len() == parity::blocks_of(self.layout, stripe.number).len() {
                blocks.extend(self.finish(&stripe));
            } else {
                self.stripes.push(stripe);
            }
        }
        blocks
    }

    /// The reply to a query for a section, of which the storage lacks the blocks in `missing`.
    pub(crate) fn answer(&mut self, section: u32, round: u32, missing: &Bits) -> FromReceiver {
        let first = section * (SECTION / STRIPE) as u32;
        let mut needs = Vec::new();
        for (index, number) in (first..).take(SECTION / STRIPE).enumerate() {
            let blocks = parity::blocks_of(self.layout, number).len();
            // The storage may have blocks that did not arrive here, as when a transfer resumes.
            if blocks > 0 && missing.within(index * STRIPE..(index + 1) * STRIPE).next().is_none() {
                self.finished.put(number as usize);
                self.stripes.retain(|stripe| stripe.number != number);
            }
            let stripe = self.stripes.iter().find(|stripe| stripe.number == number);
            let need = blocks - stripe.map_or(0, |stripe| stripe.pieces.len());
            needs.push(if self.finished.has(number as usize) { 0 } else { need as u16 });
        }
        FromReceiver::Needs { section, round, missing: missing.to_report(), needs }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: u32 = SECTION as u32;
    const LAYOUT: Layout = Layout { list: 1, first: FIRST, end: FIRST + 3 };
    const BLOCKS: [&[u8]; 3] = [b"first!", b"2", b"third"];

    fn parity_block(index: usize) -> Vec<u8> {
        let mut shards = Vec::new();
        BLOCKS.iter().for_each(|block| parity::push_shard(block, 6, &mut shards));
        parity::encode(&shards, 10).unwrap().chunks(10).nth(index).unwrap().to_vec()
    }

    #[test]
    fn one_parity_block_restores_any_one_block_with_its_length() {
        for lost in 0..3 {
            let mut reception = Reception::new(LAYOUT, 6);
            reception.open();
            for (block, bytes) in (FIRST..).zip(BLOCKS).filter(|(at, _)| *at != FIRST + lost) {
                // A duplicate does not count twice.
                assert_eq!(reception.on_piece(Piece::Block(block), bytes), []);
                assert_eq!(reception.on_piece(Piece::Block(block), bytes), []);
            }
            let restored = reception.on_piece(Piece::Parity(FIRST + 9), &parity_block(9));
            assert_eq!(restored, [(FIRST + lost, BLOCKS[lost as usize].to_vec())]);
        }
    }

    #[test]
    fn pieces_are_held_until_the_storage_is_open_and_invalid_ones_are_dropped() {
        let mut reception = Reception::new(LAYOUT, 6);
        for (piece, bytes) in [
            (Piece::Block(FIRST + 3), &b"beyond"[..]),
            (Piece::Block(u32::MAX), b"probe"),
            (Piece::Block(FIRST), b"too long"),
            (Piece::Parity(FIRST), b"short"),
            (Piece::Parity(FIRST - 1), &parity_block(0)),
            (Piece::Block(FIRST + 1), BLOCKS[1]),
            (Piece::Parity(FIRST), &parity_block(0)),
            (Piece::Parity(FIRST + 1), &parity_block(1)),
            (Piece::Parity(FIRST + 2), &parity_block(2)),
        ] {
            assert_eq!(reception.on_piece(piece, bytes), []);
        }
        let mut blocks = reception.open();
        blocks.sort();
        assert_eq!(blocks, Vec::from_iter((FIRST..).zip(BLOCKS.map(<[u8]>::to_vec))));
    }

    #[test]
    fn memory_is_bounded_however_many_stripes_stay_unfinished() {
        let mut reception = Reception::new(Layout { end: 100 * FIRST, ..LAYOUT }, 6);
        for block in (FIRST..100 * FIRST).step_by(STRIPE) {
            reception.on_piece(Piece::Block(block), b"x");
        }
        assert_eq!(reception.stripes.len(), MAX_STRIPES);
    }
}
