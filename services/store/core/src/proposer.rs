//! The leader duties of the log of rings.

use alloc::vec::Vec;
use core::convert::Infallible;
use core::time::Duration;

use bytes::Bytes;
use synod_consensus::{Epoch, StateMachine};
use synod_engine::Instant;
use synod_replica::{Duties, InteractiveDuties, Orders};

use crate::{Command, Ring};

/// Time for which a proposed ring counts as in flight.
const PROPOSAL_TIMEOUT: Duration = Duration::from_millis(500);

/// Proposes the rings that the leader's engine [chooses](crate::Event::Propose), one at a time. The
/// engine repeats its choice until a new ring is committed.
#[derive(Debug)]
pub struct RingProposer {
    /// The time at which the ring in flight was proposed.
    proposed_at: Option<Instant>,
}

impl Duties<Ring> for RingProposer {
    type Timer = ();

    /// No fence is needed, because the log accepts one successor per ring.
    fn begin(_: Epoch) -> Option<Bytes> {
        None
    }

    fn has_begun(_: &Ring, _: Epoch) -> bool {
        true
    }

    fn start(_: &Ring, _: &mut Orders<()>) -> Self {
        Self { proposed_at: None }
    }

    fn applied(&mut self, _: &<Ring as StateMachine>::Response, _: &mut Orders<()>) {
        self.proposed_at = None;
    }

    fn fired(&mut self, _: &Ring, (): (), _: &mut Orders<()>) {}
}

impl InteractiveDuties<Ring> for RingProposer {
    type Input = Ring;
    type Output = Infallible;

    fn receive(&mut self, current: &Ring, next: Ring, orders: &mut Orders<()>) {
        self.proposed_at.take_if(|at| orders.now().since(*at) >= PROPOSAL_TIMEOUT);
        if next.epoch > current.epoch && self.proposed_at.is_none() {
            self.proposed_at = Some(orders.now());
            orders.propose(synod_codec::to_vec(&Command::Follow(next)));
        }
    }

    fn flush(&mut self, _: &Ring, _: &mut Orders<()>, _: &mut Vec<Infallible>) {}
}

#[cfg(test)]
mod tests {
    use synod_consensus::Index;
    use synod_replica::Replica;

    use super::*;

    #[test]
    fn a_newer_ring_is_proposed_once_until_it_counts_as_lost() {
        let ring = |epoch| Ring { epoch, ..Ring::default() };
        let mut leader = Replica::<Ring, RingProposer>::new(ring(3), Index::ZERO);
        leader.lead(Some(Epoch(1)));
        let mut offer = |epoch, now_ms| {
            let now = Instant::START + Duration::from_millis(now_ms);
            let mut commands: Vec<Command> = Vec::new();
            leader.set_time(now);
            leader.receive(leader.run().unwrap(), ring(epoch)).unwrap();
            leader.attend(now, |command| commands.push(synod_codec::decode(&command).unwrap()));
            commands
        };
        let follow = [Command::Follow(ring(4))];
        assert_eq!(offer(3, 0), []);
        assert_eq!(offer(4, 0), follow);
        assert_eq!(offer(4, 499), []);
        assert_eq!(offer(4, 500), follow);
    }
}
