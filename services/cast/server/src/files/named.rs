//! The receivers that the user named by address, and which of them have answered.
//!
//! The source of a reply does not always identify its receiver: a machine with several addresses
//! may answer from another one than it was called at. Each named address therefore gets a query
//! with a round number of its own, which receivers repeat in their reply.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use super::message::{FromReceiver, FromSender};

/// The named addresses that have not answered, by the round number of their query.
pub(crate) struct Unanswered(BTreeMap<u32, SocketAddr>);

impl Unanswered {
    pub(crate) fn new(named: &[SocketAddr]) -> Self {
        let mut named = named.to_vec();
        named.sort();
        named.dedup();
        // Real rounds count up from 0, and never get this far.
        Self((1 << 31..).zip(named).collect())
    }

    /// The addresses, in ascending order.
    pub(crate) fn addresses(&self) -> impl ExactSizeIterator<Item = SocketAddr> {
        self.0.values().copied()
    }

    /// The query for each address. Section 0 is part of the file list, so every receiver can answer.
    pub(crate) fn queries(&self) -> Vec<(SocketAddr, FromSender)> {
        let query = |round: &u32| FromSender::Query { section: 0, round: *round };
        self.0.iter().map(|(round, address)| (*address, query(round))).collect()
    }

    /// Handles a message from a receiver that has joined.
    pub(crate) fn on_message(&mut self, from: SocketAddr, content: &FromReceiver) {
        match content {
            FromReceiver::Needs { round, .. } => {
                self.0.remove(round);
            }
            FromReceiver::Join { .. } => self.0.retain(|_, address| *address != from),
            FromReceiver::Retired
            | FromReceiver::Progress
            | FromReceiver::Working { .. }
            | FromReceiver::Done { .. } => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(number: u8) -> SocketAddr {
        ([10, 0, 0, number], 7_471).into()
    }

    #[test]
    fn only_the_receiver_at_a_named_address_answers_for_it() {
        let mut unanswered = Unanswered::new(&[host(2), host(3), host(2)]);
        let join = FromReceiver::Join { name: "a".into(), room: 8, gets_multicast: true };
        let lack = |round| FromReceiver::Needs {
            section: 0,
            round,
            missing: Vec::new(),
            needs: Vec::new(),
        };
        unanswered.on_message(host(2), &join);
        // An unnamed receiver has the same port number.
        unanswered.on_message(host(4), &join);
        unanswered.on_message(host(4), &lack(0));
        let [(address, FromSender::Query { round, .. })] = unanswered.queries()[..] else {
            panic!("one query is left");
        };
        assert_eq!(address, host(3));

        // The named machine answers from its second address.
        unanswered.on_message(host(33), &lack(round));
        assert_eq!(unanswered.addresses().len(), 0);
    }
}
