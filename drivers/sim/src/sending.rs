//! The departure of a message in a seeded run: loss, delay and duplication.

use synod_engine::NodeId;

use crate::driver::{Driver, Envelope, Slot};
use crate::journal::Note;
use crate::links::Route;
use crate::queue::Due;
use crate::world::Flight;

/// Transfer time per byte of an attachment.
const NANOS_PER_BYTE: u64 = 10;

impl Driver<'_> {
    /// Sends a message, or drops it if its route no longer exists.
    pub(crate) fn send(&mut self, from: u32, to: u32, route: Route, message: Envelope) {
        if self.world.manual.is_some() {
            return self.send_manually(from, to, message);
        }
        let attachment = match message.attachment {
            None => None,
            Some(blob) => match self.nodes[from as usize].blobs.get(blob) {
                Some(pieces) => Some(Box::new((blob, pieces.clone()))),
                None => return self.lose(from, to, route, message.slot),
            },
        };

        let lost_ppm = match route {
            Route::Datagram => self.world.faults.loss_ppm,
            Route::Ordered { session, .. } => {
                if self.world.links.session(from, to) != Some(session)
                    || self.world.links.is_broken(from, to)
                {
                    self.world.counts.lost += 1;
                    return self.subject.discard(message.slot);
                }
                self.world.faults.session_loss_ppm
            }
        };
        if self.world.network.blocks(from, to) || self.world.rng.network.chance(lost_ppm) {
            return self.lose(from, to, route, message.slot);
        }

        let late_ppm = match self.world.faults.late_answers_only && !message.counts {
            true => 0,
            false => self.world.faults.late_ppm,
        };
        let mut at = self.arrival(from, to, late_ppm);
        if let Some(attachment) = &attachment {
            at = at.saturating_add(attachment.0.size_bytes.saturating_mul(NANOS_PER_BYTE));
        }

        let generation = self.world.network.generation(from, to);
        match route {
            Route::Ordered { lane, .. } => at = self.world.links.arrival(from, to, lane, at),
            Route::Datagram => {
                if self.world.rng.network.chance(self.world.faults.duplicate_ppm) {
                    self.world.counts.duplicated += 1;
                    self.world.sometimes.reached("duplicate delivered");
                    let twin = self.arrival(from, to, late_ppm);
                    let message =
                        Envelope { slot: self.subject.copy_effect(message.slot), ..message };
                    let attachment = attachment.clone();
                    let twin_flight = Flight { from, to, route, generation, message, attachment };
                    self.fly(twin, twin_flight);
                }
            }
        }
        self.fly(at, Flight { from, to, route, generation, message, attachment });
    }

    fn arrival(&mut self, from: u32, to: u32, late_ppm: u32) -> u64 {
        let mut at = self.world.network.arrival(
            self.world.now,
            from,
            to,
            &self.world.faults,
            &mut self.world.rng.network,
        );
        if self.world.rng.network.chance(late_ppm) {
            at += self.world.rng.network.below(self.world.faults.late_by + 1);
        }
        at
    }

    fn fly(&mut self, at: u64, flight: Flight) {
        let from = self.world.ids[flight.from as usize];
        let to = self.world.ids[flight.to as usize];
        let id = self.note_sent(from, to, flight.message.slot);
        let slot = self.world.flights.insert((id, flight));
        self.world.queue.push(at, Due::Deliver(slot));
    }

    fn lose(&mut self, from: u32, to: u32, route: Route, message: Slot) {
        let sender = self.world.ids[from as usize];
        let receiver = self.world.ids[to as usize];
        let id = self.note_sent(sender, receiver, message);
        let text = self.subject.message_text(message);
        self.world.trace.log(
            self.world.now,
            Some(sender),
            format_args!("lost on its way to {receiver}: {text}"),
        );
        self.discard_lost(id, sender, receiver, message);

        if route != Route::Datagram {
            self.world.sometimes.reached("link session lost");
            self.world.end_session(self.world.links.number(from, to));
        }
    }

    /// Adds a sent message to the journal, and returns its id.
    pub(crate) fn note_sent(&mut self, from: NodeId, to: NodeId, message: Slot) -> u64 {
        let id = self.world.journal.next_message_id();
        self.note(message, |message| Note::Sent { id, from, to, message });
        id
    }

    /// Discards a sent message, and adds its loss to the counts and the journal.
    pub(crate) fn discard_lost(&mut self, id: u64, from: NodeId, to: NodeId, message: Slot) {
        self.world.counts.lost += 1;
        self.note(message, |message| Note::Lost { id, from, to, message });
        self.subject.discard(message);
    }
}
