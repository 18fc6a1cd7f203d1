//! Two processes of one name would refute each other for ever, so the younger one stops.
//!
//! They compare how long they have run, because their wall clocks may differ.

use std::net::SocketAddr;

use super::Node;
use crate::Error;
use crate::wire::{Body, Datagram};

/// The wall clocks decide between ages that are this close, since a message takes time too.
const MARGIN_US: u64 = 1_000_000;

impl Node {
    /// Sends this process's age to a process of the same name at `address`, if there is one.
    pub(super) fn claim_name(&mut self, address: SocketAddr) {
        self.send_age(address, false);
    }

    /// Handles a datagram whose sender has this member's name.
    pub(super) fn meet_namesake(&mut self, source: SocketAddr, body: &Body) {
        let own_us = self.run.started_us;
        match *body {
            // A seed may be this very process under another address.
            Body::Age { started_us, .. } if started_us == own_us => {}
            Body::Age { started_us, age_us, .. } if self.is_younger(started_us, age_us) => {
                self.ended = Some(Error::NameTaken(source));
            }
            Body::Age { is_reply: true, .. } | Body::Retired => {}
            Body::Age { is_reply: false, .. } => self.send_age(source, true),
            Body::Membership(_) | Body::Facts(_) => self.claim_name(source),
        }
    }

    /// The two processes apply the margin in opposite directions, so they never both stop.
    fn is_younger(&self, their_start_us: u64, their_age_us: u64) -> bool {
        if their_start_us < self.run.started_us {
            self.age_us() < their_age_us.saturating_add(MARGIN_US)
        } else {
            self.age_us() + MARGIN_US < their_age_us
        }
    }

    fn age_us(&self) -> u64 {
        self.started.elapsed().as_micros() as u64
    }

    fn send_age(&mut self, address: SocketAddr, is_reply: bool) {
        let body = Body::Age { started_us: self.run.started_us, age_us: self.age_us(), is_reply };
        self.outbox.push((address, Datagram { from: self.id, to: Some(self.id), body }));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::Config;

    fn process(port: u16, age_s: u64, started_us: u64) -> Node {
        let mut node = Node::start(Config::new("a"), ([127, 0, 0, 1], port).into()).unwrap();
        node.started -= Duration::from_secs(age_s);
        node.run.started_us = started_us;
        node
    }

    /// Whether each process has ended, after the first has claimed the name.
    fn contest(mut one: Node, mut other: Node) -> [bool; 2] {
        let deliver = |from: &mut Node, to: &mut Node| {
            from.take_outbox().into_iter().for_each(|(_, it)| to.receive(from.run.address, it));
        };
        one.claim_name(other.run.address);
        deliver(&mut one, &mut other);
        deliver(&mut other, &mut one);
        assert!(one.take_outbox().is_empty());
        [one.ended.is_some(), other.ended.is_some()]
    }

    #[test]
    fn the_younger_process_stops_also_if_its_clock_is_behind() {
        assert_eq!(contest(process(1, 60, 9), process(2, 0, 5)), [false, true]);
        assert_eq!(contest(process(2, 0, 5), process(1, 60, 9)), [true, false]);
    }

    #[test]
    fn one_of_two_processes_that_start_together_stops() {
        assert_eq!(contest(process(1, 0, 5), process(2, 0, 9)), [false, true]);
        assert_eq!(contest(process(2, 0, 9), process(1, 0, 5)), [true, false]);
    }
}
