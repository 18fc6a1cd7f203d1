//! Fault injection: drops and delays outgoing datagrams.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::net::SocketAddr;
use std::time::Duration;

use synod_engine::{Instant, Random};

use super::config::Faults;

/// Maximum number of delayed datagrams. Further ones are dropped.
const MAX_DELAYED: usize = 1 << 16;

/// A delayed datagram: send time, sequence number, destination and bytes.
type Delayed = (Instant, u64, SocketAddr, Vec<u8>);

pub(crate) struct FaultInjector {
    faults: Faults,
    random: Random,
    /// Delayed datagrams, ordered by send time and then by sequence number.
    delayed: BinaryHeap<Reverse<Delayed>>,
    count: u64,
    /// Number of datagrams dropped on purpose.
    pub(crate) lost: u64,
}

impl FaultInjector {
    pub(crate) fn new(faults: Faults, random: Random) -> Self {
        Self { faults, random, delayed: BinaryHeap::new(), count: 0, lost: 0 }
    }

    pub(crate) fn is_fault_free(&self) -> bool {
        self.faults == Faults::default()
    }

    /// Drops or delays a datagram.
    pub(crate) fn take(&mut self, now: Instant, to: SocketAddr, datagram: &[u8]) {
        let is_lost = self.random.chance(self.faults.drop_per_million);
        if is_lost || self.delayed.len() >= MAX_DELAYED {
            self.lost += 1;
            return;
        }
        let delay = self.random.duration(Duration::ZERO, self.faults.delay * 2);
        self.count += 1;
        self.delayed.push(Reverse((now + delay, self.count, to, datagram.to_vec())));
    }

    /// Takes the next datagram that is due.
    pub(crate) fn due(&mut self, now: Instant) -> Option<(SocketAddr, Vec<u8>)> {
        self.delayed.peek().filter(|Reverse((at, ..))| *at <= now)?;
        self.delayed.pop().map(|Reverse((_, _, to, datagram))| (to, datagram))
    }

    /// The send time of the next delayed datagram.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.delayed.peek().map(|Reverse((at, ..))| *at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn datagrams_are_lost_and_delayed_as_often_and_as_long_as_was_asked() {
        let faults = Faults { delay: Duration::from_millis(200), drop_per_million: 300_000 };
        let (mut injector, to) =
            (FaultInjector::new(faults, Random::new(1)), ([127, 0, 0, 1], 1).into());
        (0..10_000).for_each(|_| injector.take(Instant::START, to, b"x"));
        assert!((2_800..3_200).contains(&injector.lost), "{}", injector.lost);
        let halfway = Instant::START + Duration::from_millis(200);
        let early = std::iter::from_fn(|| injector.due(halfway)).count();
        assert!((3_200..3_800).contains(&early), "{early}");
        let end = Instant::START + Duration::from_millis(400);
        assert!(injector.deadline().is_some_and(|next| next > halfway && next <= end));
        assert_eq!(
            std::iter::from_fn(|| injector.due(end)).count() + early,
            10_000 - injector.lost as usize
        );
        assert!(!injector.is_fault_free());
    }
}
