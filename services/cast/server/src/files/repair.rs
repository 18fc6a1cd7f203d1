//! Chooses what a round sends of a section: for each stripe, the missing blocks or parity.

use super::bits::Bits;
use super::message::SECTION;
use super::parity::STRIPE;

/// Parity must save more than one in this many blocks of its stripe, because decoding costs every
/// receiver milliseconds.
const MIN_SAVING_ONE_IN: usize = 128;

/// The replies to the queries for a section, and the parity that was sent for it.
#[derive(Clone)]
pub(crate) struct Repair {
    /// Number of blocks in the section.
    blocks: usize,
    /// The replies of this round.
    requests: Vec<Request>,
    /// The number of parity blocks that were sent for each stripe. A receiver may hold any of them,
    /// so none is sent twice.
    parity_sent: [usize; SECTION / STRIPE],
}

/// A receiver's reply.
#[derive(Clone)]
pub(crate) struct Request {
    pub(crate) missing: Bits,
    /// For each stripe, the number of further pieces with which the receiver can decode it.
    pub(crate) needs: Vec<u16>,
}

impl Request {
    fn missing_in(&self, stripe: usize) -> impl Iterator<Item = usize> {
        self.missing.within(stripe * STRIPE..(stripe + 1) * STRIPE)
    }

    /// The pieces that the receiver needs to decode a stripe. `None` if it cannot, or if its missing
    /// blocks are fewer, as when it has resumed a transfer and holds the others on disk only.
    fn need(&self, stripe: usize) -> Option<usize> {
        let need = usize::from(*self.needs.get(stripe)?);
        (1..=self.missing_in(stripe).count()).contains(&need).then_some(need)
    }

    /// The smallest number of pieces that completes the section at this receiver.
    pub(crate) fn least_pieces(&self) -> usize {
        let least = |stripe| self.need(stripe).unwrap_or_else(|| self.missing_in(stripe).count());
        (0..SECTION / STRIPE).map(least).sum()
    }
}

/// The pieces of a round, numbered from the start of the section.
pub(crate) struct Round {
    pub(crate) blocks: Bits,
    pub(crate) parity: Vec<u32>,
}

impl Repair {
    pub(crate) fn new(blocks: usize) -> Self {
        Self { blocks, requests: Vec::new(), parity_sent: [0; SECTION / STRIPE] }
    }

    /// Records a reply that lists at least one missing block.
    pub(crate) fn add(&mut self, request: Request) {
        assert!(request.missing.count() > 0 && request.missing.bound() == self.blocks);
        self.requests.push(request);
    }

    /// Whether no reply of this round lists a missing block.
    pub(crate) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Turns the replies into the shortest round. `spare_sixteenths` of further parity make up for
    /// the parity that is lost, which saves a round trip.
    pub(crate) fn round(&mut self, spare_sixteenths: usize) -> Round {
        let mut round = Round { blocks: Bits::none(self.blocks), parity: Vec::new() };
        for stripe in 0..self.blocks.div_ceil(STRIPE) {
            let mut all = Bits::none(self.blocks);
            let mut plain = Bits::none(self.blocks);
            for request in &self.requests {
                all.extend(request.missing_in(stripe));
                if request.need(stripe).is_none() {
                    plain.extend(request.missing_in(stripe));
                }
            }

            // The plain blocks also count towards the needs of the receivers that decode.
            let still_needed = |request: &Request| {
                let helpful = request.missing_in(stripe).filter(|block| plain.has(*block)).count();
                request.need(stripe).unwrap_or(0).saturating_sub(helpful)
            };
            let need = self.requests.iter().map(still_needed).max().unwrap_or(0);
            let count = need + need.div_ceil(16) * spare_sixteenths;

            let min_saving = (self.blocks - stripe * STRIPE).min(STRIPE) / MIN_SAVING_ONE_IN;
            let sent = &mut self.parity_sent[stripe];
            if plain.count() + count + min_saving < all.count() && *sent + count <= STRIPE {
                round.parity.extend(((stripe * STRIPE + *sent) as u32..).take(count));
                round.blocks.unite(&plain);
                *sent += count;
            } else {
                round.blocks.unite(&all);
            }
        }
        self.requests.clear();
        round
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    fn round(repair: &mut Repair, replies: &[(Range<usize>, u16)]) -> (usize, Vec<u32>) {
        for (blocks, need) in replies {
            let mut missing = Bits::none(STRIPE);
            missing.extend(blocks.clone());
            repair.add(Request { missing, needs: vec![*need] });
        }
        let Round { blocks, parity } = repair.round(0);
        (blocks.count(), parity)
    }

    #[test]
    fn different_losses_share_parity_that_was_not_sent_before() {
        let mut repair = Repair::new(STRIPE);
        assert_eq!(round(&mut repair, &[(0..20, 20), (50..80, 30)]), (0, Vec::from_iter(0..30)));
        assert_eq!(round(&mut repair, &[(50..80, 2)]), (0, vec![30, 31]));
    }

    #[test]
    fn blocks_are_sent_where_parity_saves_nothing_or_is_used_up() {
        let mut repair = Repair::new(STRIPE);
        assert_eq!(round(&mut repair, &[(0..20, 20), (0..20, 20)]), (20, vec![]));
        assert_eq!(round(&mut repair, &[(0..900, 900), (100..1_000, 900)]).1.len(), 900);
        assert_eq!(round(&mut repair, &[(0..900, 200)]), (900, vec![]));
    }

    #[test]
    fn a_receiver_that_cannot_decode_gets_its_blocks_and_the_others_parity() {
        let replies = [(0..5, 1_024), (3..23, 20), (50..65, 15)];
        assert_eq!(round(&mut Repair::new(STRIPE), &replies), (5, Vec::from_iter(0..18)));
    }
}
