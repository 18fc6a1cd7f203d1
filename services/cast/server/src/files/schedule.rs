//! The order of datagrams in a one-way transfer, as a pure state machine.
//!
//! No receiver answers, so each stripe is followed by a fixed share of parity, and everything is
//! sent in a fixed number of rounds. A receiver can use no block without the announcement and the
//! file list. Both are therefore repeated within a round.

use std::collections::VecDeque;

use super::OneWay;
use super::list::Layout;
use super::message::{FromSender, Offer, SECTION};
use super::parity::{self, Piece, STRIPE};

/// Number of copies of the first announcement and of the end.
const COPIES: usize = 8;

/// Number of pieces between two announcements.
const ANNOUNCE_PIECES: usize = 128;

/// The file list is repeated after a section, or after this many times its length if that is more.
const LIST_SPACING: usize = 32;

/// The next thing to send.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Step {
    Control(FromSender),
    Pieces(Vec<Piece>),
}

/// The progress of a one-way sender.
#[derive(Clone)]
pub(crate) struct Schedule {
    offer: Offer,
    layout: Layout,
    options: OneWay,
    /// The steps that are planned but not taken.
    queue: VecDeque<Step>,
    /// The current round, from 0, and the first block in it that is not planned.
    round: u32,
    next_block: u32,
    /// The number of times that the list was planned, and the blocks of files since the last time.
    lists: u32,
    blocks_since_list: usize,
}

impl Schedule {
    pub(crate) fn new(offer: Offer, layout: Layout, options: OneWay) -> Self {
        let mut schedule = Self {
            offer,
            layout,
            options,
            queue: VecDeque::new(),
            round: 0,
            next_block: layout.first,
            lists: 0,
            blocks_since_list: 0,
        };
        schedule.plan_list();
        schedule
    }

    /// The share of all rounds that has begun, in thousandths.
    pub(crate) fn progress(&self) -> u64 {
        let in_round = u64::from(self.next_block - self.layout.first) * 1_000;
        let in_round = in_round / u64::from(self.offer.blocks.max(1));
        (u64::from(self.round) * 1_000 + in_round) / u64::from(self.options.rounds)
    }

    /// Returns the next step, with at most `most` pieces. `None` after the end.
    pub(crate) fn take(&mut self, most: usize) -> Option<Step> {
        assert!(most > 0, "a step has at least one piece");
        while self.queue.is_empty() && self.round < self.options.rounds {
            self.plan();
        }
        match self.queue.front_mut()? {
            Step::Pieces(pieces) if pieces.len() > most => {
                Some(Step::Pieces(pieces.drain(..most).collect()))
            }
            Step::Pieces(_) | Step::Control(_) => self.queue.pop_front(),
        }
    }

    fn plan(&mut self) {
        if self.next_block == self.layout.end {
            // After the last round, the list still serves a receiver that holds blocks without it.
            self.plan_list();
            self.round += 1;
            self.next_block = self.layout.first;
            if self.round == self.options.rounds {
                self.queue.extend(vec![Step::Control(FromSender::End); COPIES]);
            }
        } else if self.blocks_since_list >= SECTION.max(self.layout.list as usize * LIST_SPACING) {
            self.plan_list();
        } else {
            let blocks = self.plan_stripe(self.next_block / STRIPE as u32, self.round);
            self.next_block += blocks as u32;
            self.blocks_since_list += blocks;
        }
    }

    fn plan_list(&mut self) {
        self.queue.extend(vec![Step::Control(FromSender::Announce(self.offer)); COPIES - 1]);
        for stripe in 0..self.layout.list.div_ceil(STRIPE as u32) {
            self.plan_stripe(stripe, self.lists);
        }
        self.lists = self.lists.wrapping_add(1);
        self.blocks_since_list = 0;
    }

    /// Plans a stripe that was sent `repetition` times before. Returns its number of blocks.
    fn plan_stripe(&mut self, stripe: u32, repetition: u32) -> usize {
        let blocks = parity::blocks_of(self.layout, stripe);

        // The loss in a short stripe varies more, so it gets a larger share: the percentage applies
        // to the geometric mean of its length and a full stripe's.
        let mean = (blocks.len() * STRIPE).isqrt();
        let count = (mean * self.options.parity_percent as usize).div_ceil(100);
        // Each repetition has other parity blocks, which add to those that a receiver still holds.
        let skipped = repetition as usize % STRIPE * count;
        let parity = (skipped..skipped + count).map(|index| blocks.start + (index % STRIPE) as u32);

        let pieces: Vec<_> =
            blocks.clone().map(Piece::Block).chain(parity.map(Piece::Parity)).collect();
        for pieces in pieces.chunks(ANNOUNCE_PIECES) {
            self.queue.push_back(Step::Control(FromSender::Announce(self.offer)));
            self.queue.push_back(Step::Pieces(pieces.to_vec()));
        }
        blocks.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn steps(blocks: u32, parity_percent: u32, rounds: u32) -> Vec<Step> {
        let offer = Offer { list_bytes: 30, list_checksum: 0, blocks, block_bytes: 1_000 };
        let options = OneWay { parity_percent, rounds };
        let mut schedule = Schedule::new(offer, Layout::of(&offer).unwrap(), options);
        let steps = std::iter::from_fn(|| schedule.take(1)).collect();
        assert_eq!(schedule.progress(), 1_000);
        steps
    }

    #[test]
    fn each_round_has_every_block_and_new_parity() {
        let steps = steps(10 * STRIPE as u32, 25, 2);
        let times = |piece| steps.iter().filter(|step| **step == Step::Pieces(vec![piece])).count();
        let last_stripe = (SECTION + 9 * STRIPE) as u32;
        assert_eq!([0, 1_023].map(|at| times(Piece::Block(last_stripe + at))), [2, 2]);
        assert_eq!([0, 511, 512].map(|at| times(Piece::Parity(last_stripe + at))), [1, 1, 0]);
        assert_eq!(times(Piece::Block(0)), 5, "the list is repeated within a round");
    }

    #[test]
    fn a_transfer_of_empty_files_is_announced_and_ended() {
        let steps = steps(0, 0, 1);
        assert!(matches!(steps[0], Step::Control(FromSender::Announce(_))));
        assert_eq!(steps.last(), Some(&Step::Control(FromSender::End)));
    }
}
