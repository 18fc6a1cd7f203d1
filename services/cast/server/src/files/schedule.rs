//! The order of datagrams in a one-way transfer, as a pure state machine.
//!
//! No receiver answers, so each stripe has a fixed share of parity, and everything is sent in a
//! fixed number of rounds. The stripes of a *group* take turns, so an outage costs each of them a
//! little, and the parity of all of them repairs it. A receiver can use no block without the
//! announcement and the file list. Both are therefore repeated within a round.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use super::OneWay;
use super::list::Layout;
use super::message::{FromSender, Offer, SECTION};
use super::parity::{self, Piece, STRIPE};

/// Number of copies of the first announcement and of the end.
const COPIES: usize = 8;

/// Maximum number of stripes in a group. Receivers hold 24, and need the rest for the file list and
/// for the next group.
pub(crate) const GROUP_STRIPES: usize = 16;

/// Number of turns in which a group is sent. Each begins with an announcement.
const TURNS: usize = 128;

/// The file list is repeated after a section, or after this many times its length if that is more.
const LIST_SPACING: usize = 32;

/// The outage that a transfer outlasts by default, if that makes it at most `MAX_DELAY` longer.
const DEFAULT_OUTAGE: Duration = Duration::from_millis(400);
const MAX_DELAY: Duration = Duration::from_secs(3);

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
    /// The current round, and the first turn in it that is not planned, counted over all groups.
    round: u32,
    turn: usize,
    /// The number of times that the list was planned, and the pieces of files since the last time.
    lists: u32,
    pieces_since_list: usize,
}

impl Schedule {
    pub(crate) fn new(offer: Offer, layout: Layout, options: OneWay) -> Self {
        let mut schedule = Self {
            offer,
            layout,
            options,
            queue: VecDeque::new(),
            round: 0,
            turn: 0,
            lists: 0,
            pieces_since_list: 0,
        };
        schedule.plan_list();
        schedule
    }

    /// The share of all rounds that has begun, in thousandths.
    pub(crate) fn progress(&self) -> u64 {
        let in_round = (self.turn * 1_000 / (self.groups() * TURNS).max(1)) as u64;
        (u64::from(self.round) * 1_000 + in_round) / u64::from(self.options.rounds)
    }

    /// The minimum time between pieces with which parity outlasts an outage. `block_time` is the
    /// time that the rate limit gives a full block.
    pub(crate) fn piece_time(&self, block_time: Duration) -> Option<Duration> {
        // Without blocks, only the file list must arrive.
        let groups = (0..self.groups()).map(|group| self.group(group));
        let (mut pieces, mut spare) = (0, None);
        for stripes in groups.chain((self.groups() == 0).then_some(0..1)) {
            let lengths = stripes.map(|stripe| self.lengths(stripe));
            let total: usize = lengths.clone().map(|(blocks, parity)| blocks + parity).sum();
            let covered =
                lengths.map(|(blocks, parity)| total * parity / (blocks + parity)).min()?;
            // An outage can cost two more turns: one by rounding, and one whose announcement it took.
            let covered = covered.saturating_sub(2 * total.div_ceil(TURNS)).max(1);
            spare = Some(covered.min(spare.unwrap_or(usize::MAX)));
            pieces += total;
        }

        let time = self.options.outage.unwrap_or(DEFAULT_OUTAGE) / spare? as u32;
        let pieces = pieces as f64 * f64::from(self.options.rounds);
        let delay_seconds = time.saturating_sub(block_time).as_secs_f64() * pieces;
        let is_cheap = self.options.parity_percent > 0 && delay_seconds <= MAX_DELAY.as_secs_f64();
        (self.options.outage.is_some() || is_cheap).then_some(time)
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

    fn stripes(&self) -> usize {
        (self.offer.blocks as usize).div_ceil(STRIPE)
    }

    fn groups(&self) -> usize {
        self.stripes().div_ceil(GROUP_STRIPES)
    }

    /// The stripes of a group. Groups are of even size, because a short last one would be the weakest.
    fn group(&self, group: usize) -> Range<u32> {
        let first = self.layout.first / STRIPE as u32;
        let start = |group: usize| {
            first + (group as u64 * self.stripes() as u64 / self.groups() as u64) as u32
        };
        start(group)..start(group + 1)
    }

    /// The numbers of blocks and of parity blocks that are sent of a stripe.
    fn lengths(&self, stripe: u32) -> (usize, usize) {
        // The loss in a short stripe varies more, so it gets a larger share: the percentage applies
        // to the geometric mean of its length and a full stripe's.
        let blocks = parity::blocks_of(self.layout, stripe).len();
        let mean = (blocks * STRIPE).isqrt();
        (blocks, (mean * self.options.parity_percent as usize).div_ceil(100))
    }

    fn plan(&mut self) {
        if self.turn == self.groups() * TURNS {
            // After the last round, the list still serves a receiver that holds blocks without it.
            self.plan_list();
            self.round += 1;
            self.turn = 0;
            if self.round == self.options.rounds {
                self.queue.extend(vec![Step::Control(FromSender::End); COPIES]);
            }
        } else if self.pieces_since_list >= SECTION.max(self.layout.list as usize * LIST_SPACING) {
            self.plan_list();
        } else {
            let stripes = self.group(self.turn / TURNS);
            self.pieces_since_list += self.plan_turn(stripes, self.turn % TURNS, self.round);
            self.turn += 1;
        }
    }

    fn plan_list(&mut self) {
        self.queue.extend(vec![Step::Control(FromSender::Announce(self.offer)); COPIES - 1]);
        for stripe in 0..self.layout.list.div_ceil(STRIPE as u32) {
            for turn in 0..TURNS {
                self.plan_turn(stripe..stripe + 1, turn, self.lists);
            }
        }
        self.lists = self.lists.wrapping_add(1);
        self.pieces_since_list = 0;
    }

    /// Plans a turn of stripes that were sent `repetition` times before. Returns its number of pieces.
    fn plan_turn(&mut self, stripes: Range<u32>, turn: usize, repetition: u32) -> usize {
        let mut pieces = Vec::new();
        for stripe in stripes {
            let (blocks, parity) = self.lengths(stripe);
            let first = stripe * STRIPE as u32;
            // Each repetition has other parity blocks, which add to those that a receiver still holds.
            let skipped = repetition as usize % STRIPE * parity;
            let start = |turn: usize| (blocks + parity) * turn / TURNS;
            pieces.extend((start(turn)..start(turn + 1)).map(|at| match at.checked_sub(blocks) {
                None => Piece::Block(first + at as u32),
                Some(index) => Piece::Parity(first + ((skipped + index) % STRIPE) as u32),
            }));
        }

        let count = pieces.len();
        if count > 0 {
            self.queue.push_back(Step::Control(FromSender::Announce(self.offer)));
            self.queue.push_back(Step::Pieces(pieces));
        }
        count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn steps(blocks: u32, parity_percent: u32, rounds: u32) -> Vec<Step> {
        let offer = Offer { list_bytes: 30, list_checksum: 0, blocks, block_bytes: 1_000 };
        let options = OneWay { parity_percent, rounds, outage: None };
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
    fn an_outage_at_any_time_leaves_enough_pieces_of_every_stripe() {
        let ms = Duration::from_millis;
        // The blocks, the microseconds that the rate allows for each, the option and the outage.
        for (blocks, block_us, option, outage) in [
            (0, 600, None, ms(300)),
            (1, 600, None, ms(300)),
            (700, 600, None, ms(300)),
            (3_000, 12, None, ms(300)),
            (17_000, 600, None, ms(300)),
            (40_000, 120, None, ms(300)),
            (40_000, 12, Some(ms(2_000)), ms(2_000)),
        ] {
            let offer = Offer { list_bytes: 30, list_checksum: 0, blocks, block_bytes: 1_000 };
            let layout = Layout::of(&offer).unwrap();
            let options = OneWay { outage: option, ..OneWay::default() };
            let block_time = Duration::from_micros(block_us);
            let spread = Schedule::new(offer, layout, options).piece_time(block_time);
            let piece_time = spread.unwrap_or_default().max(block_time);
            let lost = outage.div_duration_f64(piece_time).ceil() as usize;

            let stripes = steps(blocks, 20, 1).into_iter().filter_map(|step| match step {
                Step::Pieces(pieces) => Some(pieces[0].stripe()),
                Step::Control(_) => None,
            });
            let stripes: Vec<_> = stripes.collect();
            for start in (0..stripes.len()).step_by(stripes.len() / 50 + 1) {
                let mut arrived = vec![0; layout.end as usize / STRIPE + 1];
                let rest = stripes[..start].iter().chain(stripes.iter().skip(start + lost));
                rest.for_each(|stripe| arrived[*stripe as usize] += 1);
                for (stripe, count) in (0..).zip(arrived) {
                    let needed = parity::blocks_of(layout, stripe).len();
                    assert!(count >= needed, "{blocks} blocks, outage from {start}, {stripe}");
                }
            }
        }
    }

    #[test]
    fn a_transfer_of_empty_files_is_announced_and_ended() {
        let steps = steps(0, 0, 1);
        assert!(matches!(steps[0], Step::Control(FromSender::Announce(_))));
        assert_eq!(steps.last(), Some(&Step::Control(FromSender::End)));
    }
}
