//! Finds the master: tries one node after another until one answers or the deadline passes.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt::Display;
use core::time::Duration;

use synod_engine::Instant;

use super::backoff::Backoff;
use crate::Error;

/// The addresses at which the master may be, most likely first. All calls of a client share them.
pub struct Masters<A> {
    addresses: Vec<A>,
    has_connected: bool,
}

impl<A: Clone + PartialEq> Masters<A> {
    /// Starts with the addresses that the user gave.
    pub fn new(addresses: Vec<A>) -> Self {
        Self { addresses, has_connected: false }
    }

    /// The address to ask next.
    pub fn first(&self) -> Result<A, Error> {
        let first = self.addresses.first().cloned();
        first.ok_or_else(|| Error::Unavailable("no address was given".into()))
    }

    /// Adds the address of another node, unless it is known.
    pub fn add(&mut self, address: &A) {
        if !self.addresses.contains(address) {
            self.addresses.push(address.clone());
        }
    }

    /// Records that the node at `address` has accepted a connection and named this `leader`.
    pub fn connected(&mut self, address: &A, leader: Option<A>) {
        // A follower would pass requests on, but going to the leader saves a hop.
        if !self.has_connected && leader.is_some() {
            self.move_on(address, leader);
        }
        self.has_connected = true;
    }

    fn move_on(&mut self, address: &A, leader: Option<A>) {
        if self.addresses.first() == Some(address) {
            self.addresses.rotate_left(1);
        }
        if let Some(leader) = leader {
            self.addresses.retain(|known| *known != leader);
            self.addresses.insert(0, leader);
        }
    }
}

/// The reason why one attempt brought no answer from the master.
pub enum Failure<A> {
    /// The node is not the leader. The node at this address may be.
    NotLeader(Option<A>),
    /// The user lacks a permission. Nothing was changed.
    Denied(String),
    /// The node is unreachable or refused the request. Nothing was changed.
    Refused(String),
    /// The request was sent, and may or may not take effect.
    Unknown,
}

/// One request to the master, through all its attempts.
pub struct MasterCall {
    backoff: Backoff,
    is_command: bool,
    is_in_doubt: bool,
    failures: usize,
    /// The reason of the last refusal.
    refusal: Option<String>,
}

impl MasterCall {
    /// Starts a command or a query. The driver sends it to [`Masters::first`].
    pub fn new(is_command: bool, deadline: Instant) -> Self {
        let backoff = Backoff::until(deadline);
        Self { backoff, is_command, is_in_doubt: false, failures: 0, refusal: None }
    }

    /// Handles a failed attempt at `address`. Returns the pause before the next attempt.
    ///
    /// # Errors
    /// The result of the call, if there is no next attempt.
    pub fn failed<A: Clone + PartialEq + Display>(
        &mut self,
        address: &A,
        failure: Failure<A>,
        now: Instant,
        masters: &mut Masters<A>,
    ) -> Result<Duration, Error> {
        let (why, leader) = match failure {
            // A follower only sends the call back to the leader, which may just have refused it.
            Failure::NotLeader(leader) => {
                let refusal = self.refusal.clone().filter(|_| leader.is_some());
                (refusal.unwrap_or_else(|| "no node leads".into()), leader)
            }
            Failure::Denied(why) if !self.is_in_doubt => return Err(Error::Denied(why)),
            Failure::Denied(why) | Failure::Refused(why) => {
                (self.refusal.insert(format!("{address}: {why}")).clone(), None)
            }
            Failure::Unknown => {
                self.is_in_doubt = self.is_command;
                (format!("{address} gave no answer"), None)
            }
        };
        masters.move_on(address, leader);
        self.failures += 1;
        // If no address has ever answered, the addresses are wrong, and waiting will not help.
        let is_hopeless = !masters.has_connected && self.failures >= masters.addresses.len();
        let pause = self.backoff.next_pause(now).filter(|_| !is_hopeless);
        pause.ok_or_else(|| Error::out_of_time(self.is_in_doubt, why))
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;
    use alloc::vec;

    use super::*;

    #[test]
    fn a_follower_does_not_hide_the_reason_of_the_leader() {
        let (mut masters, deadline) =
            (Masters::new(vec![1, 2]), Instant::START + Duration::from_secs(1));
        masters.connected(&1, None);
        let mut call = MasterCall::new(false, deadline);
        call.failed(&1, Failure::Refused("busy".into()), Instant::START, &mut masters).unwrap();
        let error =
            call.failed(&2, Failure::NotLeader(Some(1)), deadline, &mut masters).unwrap_err();
        assert!(error.to_string().contains("1: busy"), "{error}");
    }
}
