//! The inputs from the log: committed entries, snapshots, and the reports on proposals and reads.
//!
//! Next: `state.rs` applies the effects. `Leader::complete` and `Gateway::answer` pass the responses
//! on, until an [`Output::Answer`] ends each request. A write's response has two ways to its gateway:
//! in the entry, and from the leader. The first to arrive counts. `Node::drive` in
//! `services/redis/server/src/durable/node.rs` passes the answer to the connection.

use super::Server;
use crate::clock::Clock;
use crate::coding::{Malformed, Reader};
use crate::driver::{Fate, Output, Ticket};
use crate::leader::Leader;
use crate::message::Response;
use crate::record::{Header, Record};
use crate::state::State;

/// Maximum time for which a node that was down waits for another node's clock before it leads.
const CLOCK_WAIT_MS: u64 = 500;

impl Server {
    /// Applies a committed entry.
    /// Fails with [`Malformed`]. The node must stop, because its keys may differ from those of the others.
    pub fn apply(&mut self, index: u64, entry: &[u8]) -> Result<(), Malformed> {
        let mut piece = Reader(entry);
        let header = Header::read(&mut piece)?;
        let Some(records) = self.state.receive(index, header, piece.0) else { return Ok(()) };

        // The leader's keys already have the effects of its own batches. Any other batch shows that
        // it was deposed, and it must first undo what the log has not taken (invariant 2).
        let is_own = self.leader.as_ref().is_some_and(|leader| leader.has_run(header.id));
        if !is_own {
            self.step_down();
            self.snapshots.add(&records);
            self.read_clock(self.state.last_reading());
        }

        let mut input = Reader(&records);
        while !input.0.is_empty() {
            match Record::read(&mut input)? {
                Record::Publish { kind, channel, message } => {
                    self.has_seen_message = true;
                    if self.gateway.has_work() {
                        self.unrouted.push(Output::Publish(kind, channel.into(), message.into()));
                    }
                }
                // This copy answers the client even if the leader has died since (invariant 4).
                Record::Response { gateway, request, response }
                    if gateway == self.gateway.id && self.gateway.awaits(request) =>
                {
                    let response = Response::read(&mut Reader(response))?;
                    self.gateway.answer(request, response, &mut self.unrouted);
                }
                Record::Fence { gateway, number } if gateway == self.gateway.id => {
                    self.gateway.fenced(number, &mut self.unrouted);
                }
                Record::Effects { .. } | Record::Script { .. } | Record::ForgetScripts
                    if is_own => {}
                Record::Crossing(_) if is_own => {}
                record => self.state.apply(record)?,
            }
        }

        self.lead(|leader, context| leader.complete(header.id, context));
        Ok(())
    }

    /// Replaces the state by that of a snapshot. Returns the old one, which may take long to free.
    pub fn install(&mut self, mut state: State) -> State {
        self.step_down();
        self.gateway.missed_entries(&mut self.unrouted);
        self.snapshots.restart();

        // The drivers' interpreters keep using the same cache.
        self.state.scripts.replace(&state.scripts);
        state.scripts = self.state.scripts.clone();
        self.read_clock(state.last_reading());
        std::mem::replace(&mut self.state, state)
    }

    /// Reports the end of an [`Output::Propose`].
    pub fn proposed(&mut self, ticket: Ticket, fate: Fate) {
        // As a rule, `apply` has completed the batch before this report, and nothing is left to do.
        if !self.leader.as_mut().is_some_and(|leader| leader.piece_ended(ticket.batch)) {
            return;
        }

        match fate {
            Fate::Applied if !ticket.is_last => {}
            // An applied batch that has not completed was ignored.
            Fate::Applied | Fate::Unknown => self.step_down(),
            // The entry is in no log, so the leader can undo the batch and go on.
            Fate::DiskFull | Fate::Refused => {
                self.lead(|leader, context| {
                    leader.refused(ticket.batch, fate == Fate::DiskFull, context);
                });
            }
        }
    }

    /// Reports the end of an [`Output::Confirm`].
    pub fn confirmed(&mut self, ticket: Ticket, has_succeeded: bool) {
        self.gateway.gaps.majority.end(ticket.batch, self.time.elapsed_ms);
        self.readers.confirmed(ticket.batch, has_succeeded, &mut self.unrouted);

        // Any other confirmation is either for a batch of reads, or shows that this node has caught up.
        let was_catching_up =
            self.catching_up.take_if(|awaited| *awaited == ticket.batch).is_some();
        if !was_catching_up {
            if has_succeeded {
                self.lead(|leader, context| leader.complete(ticket.batch, context));
            } else if self.leader.as_ref().is_some_and(|leader| leader.has_run(ticket.batch)) {
                // Later batches may still be committed, which only a fence can show.
                self.step_down();
            }
        } else if has_succeeded {
            let last = self.state.last.stamp;
            let mut clock = *self.clock.get_or_insert(Clock::guess(last, self.time));

            // A node that has kept running knows the time better, and reports it when it connects.
            let awaits_clock = clock.is_doubtful()
                && self.state.has_expiring_keys()
                && self.time.elapsed_ms < self.elected_ms + CLOCK_WAIT_MS;
            if self.is_due_to_lead() && !awaits_clock {
                let id = clock.lead(self.random.bits(), self.state.last_reading(), self.time);
                self.clock = Some(clock);
                self.leader = Some(Leader::new(id, &mut self.state));
                self.resume();
            }
        }
    }
}
