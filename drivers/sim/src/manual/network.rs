//! Links and messages in flight under manual control.
//!
//! With [`Transport::Sessions`], a link is open while both ends are up and not partitioned. Closing
//! it drops its messages and notifies both ends. Datagrams stay in flight across crashes and
//! partitions. The caller may drop, duplicate and reorder messages on either transport.

use std::time::Duration;

use synod_engine::{Blob, Engine, Invariants, LinkState, NodeId};

use super::{Manual, Pair};
use crate::app::App;
use crate::blobs::Pieces;
use crate::driver::{AnyInput, Driver, Envelope, Slot};
use crate::journal::Note;
use crate::node::Held;
use crate::plan::Transport;
use crate::sim::Sim;
use crate::workload::Workload;
use crate::world::World;

/// A message in flight under manual control.
#[derive(Clone)]
#[non_exhaustive]
pub struct InFlight<E: Engine> {
    /// The message's number in the [journal](crate::Entry).
    pub id: u64,
    pub from: NodeId,
    pub to: NodeId,
    pub message: E::Message,
    /// The virtual time at which the message was sent.
    pub sent: Duration,
    /// The virtual time at which it arrives, unless it is delivered by hand.
    pub due: Duration,
    /// Whether `due` was set by [`Sim::delay_message`].
    pub is_delayed: bool,
}

/// An [`InFlight`] without its types.
#[derive(Clone)]
pub(crate) struct ManualFlight {
    pub(crate) id: u64,
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    pub(crate) message: Slot,
    pub(crate) sent: Duration,
    pub(crate) due: Duration,
    pub(crate) is_delayed: bool,
    attachment: Option<(Blob, Pieces)>,
}

impl World {
    pub(crate) fn manual(&self) -> &Manual {
        self.manual.as_ref().expect("the simulation is under manual control")
    }

    pub(crate) fn manual_mut(&mut self) -> &mut Manual {
        self.manual.as_mut().expect("the simulation is under manual control")
    }

    fn is_parted(&self, from: u32, to: u32) -> bool {
        let pair = (self.ids[from as usize], self.ids[to as usize]);
        self.network.blocks(from, to) || self.manual().parted.contains(&pair)
    }

    fn pairs(&self) -> impl Iterator<Item = Pair> {
        let ids = &self.ids;
        let pairs = ids.iter().flat_map(move |from| ids.iter().map(move |to| (*from, *to)));
        pairs.filter(|(from, to)| from != to)
    }

    fn are_parted(&self, from: NodeId, to: NodeId) -> bool {
        let ends = self.index(from).zip(self.index(to));
        ends.is_some_and(|(from, to)| self.is_parted(from, to))
    }

    fn parted_links(&self) -> Vec<(NodeId, NodeId)> {
        self.pairs().filter(|(from, to)| self.are_parted(*from, *to)).collect()
    }

    fn position_of(&self, id: u64) -> Option<usize> {
        self.manual.as_ref()?.in_flight.iter().position(|flight| flight.id == id)
    }
}

/// The methods that take a message's id do nothing if it is not in flight.
impl<E, A, I, W> Sim<E, A, I, W>
where
    E: Engine,
    A: App<E>,
    I: Invariants<E>,
    W: Workload<E, A>,
{
    /// The messages in flight, in the order of sending. Empty unless under manual control.
    pub fn in_flight(&self) -> &[InFlight<E>] {
        &self.typed.in_flight
    }

    /// Delivers a message now. It is lost if its receiver is down.
    pub fn deliver_message(&mut self, id: u64) {
        self.driver().deliver_message(id);
    }

    /// Loses a message. Its link stays open.
    pub fn drop_message(&mut self, id: u64) {
        self.driver().drop_message(id);
    }

    /// Puts a copy of a message, with a new id, right behind it.
    pub fn duplicate_message(&mut self, id: u64) {
        self.driver().duplicate_message(id);
    }

    /// Sets the arrival time of a message.
    pub fn delay_message(&mut self, id: u64, until: Duration) {
        self.driver().delay_message(id, until);
    }

    /// Closes the links that `is_parted` selects by sender and receiver, and no others.
    ///
    /// # Panics
    /// Unless under manual control.
    pub fn part_links(&mut self, is_parted: &dyn Fn(NodeId, NodeId) -> bool) {
        self.driver().part_links(is_parted);
    }

    /// Makes a link lose all further messages without notifying either end, or ends that.
    ///
    /// # Panics
    /// Unless under manual control.
    pub fn cut_link(&mut self, from: NodeId, to: NodeId, is_cut: bool) {
        let cut = &mut self.world.manual_mut().cut;
        if is_cut {
            cut.insert((from, to));
        } else {
            cut.remove(&(from, to));
        }
    }

    /// The links that a partition closes, by sender and receiver.
    ///
    /// # Panics
    /// Unless under manual control.
    pub fn parted_links(&self) -> Vec<(NodeId, NodeId)> {
        self.world.parted_links()
    }

    /// The links that are cut, by sender and receiver.
    ///
    /// # Panics
    /// Unless under manual control.
    pub fn cut_links(&self) -> Vec<(NodeId, NodeId)> {
        self.world.manual().cut.iter().copied().collect()
    }

    /// Makes all further messages datagrams.
    pub fn use_datagrams(&mut self) {
        self.world.transport = Transport::Datagrams;
    }
}

impl Driver<'_> {
    pub(crate) fn send_manually(&mut self, from: u32, to: u32, message: Envelope) {
        let pair = (self.world.ids[from as usize], self.world.ids[to as usize]);
        let is_open = match self.world.transport {
            Transport::Sessions => self.world.manual().open.contains(&pair),
            Transport::Datagrams => {
                !self.world.is_parted(from, to)
                    && !self.world.rng.network.chance(self.world.faults.loss_ppm)
            }
        };
        let blobs = &self.nodes[from as usize].blobs;
        let attachment = message.attachment.map(|blob| Some((blob, blobs.get(blob)?.clone())));
        let is_lost =
            !is_open || self.world.manual().cut.contains(&pair) || attachment == Some(None);
        let at = self.world.network.arrival(
            self.world.now,
            from,
            to,
            &self.world.faults,
            &mut self.world.rng.network,
        );
        let mut flight = ManualFlight {
            id: self.note_sent(pair.0, pair.1, message.slot),
            from: pair.0,
            to: pair.1,
            message: message.slot,
            sent: Duration::from_nanos(self.world.now),
            due: Duration::from_nanos(at),
            is_delayed: false,
            attachment: attachment.flatten(),
        };
        if is_lost {
            return self.lose_flight(&flight);
        }
        if self.world.transport == Transport::Sessions {
            let is_ahead =
                |other: &&ManualFlight| (other.from, other.to) == pair && !other.is_delayed;
            let ahead = self.world.manual().in_flight.iter().rfind(is_ahead);
            flight.due = ahead.map_or(flight.due, |ahead| ahead.due.max(flight.due));
        }
        self.insert_flight(self.world.manual().in_flight.len(), flight);
    }

    fn insert_flight(&mut self, position: usize, flight: ManualFlight) {
        self.subject.list_flight(position, &flight);
        self.world.manual_mut().in_flight.insert(position, flight);
    }

    fn remove_flight(&mut self, position: usize) -> ManualFlight {
        self.subject.unlist_flight(position);
        self.world.manual_mut().in_flight.remove(position)
    }

    fn lose_flight(&mut self, flight: &ManualFlight) {
        self.discard_lost(flight.id, flight.from, flight.to, flight.message);
    }

    /// Removes the message that the caller chose, and adds the choice to the trace hash.
    fn take_flight(&mut self, id: u64) -> Option<ManualFlight> {
        let position = self.world.position_of(id)?;
        self.world.trace.event(self.world.now, u32::MAX, id);
        Some(self.remove_flight(position))
    }

    /// The index of a node that is up.
    fn running(&self, node: NodeId) -> Option<u32> {
        self.world.index(node).filter(|index| self.nodes[*index as usize].is_up)
    }

    pub(super) fn deliver_message(&mut self, id: u64) {
        let Some(flight) = self.take_flight(id) else { return };
        let Some(index) = self.running(flight.to) else { return self.lose_flight(&flight) };
        let ManualFlight { from, to, message, attachment, .. } = flight;
        if let Some((blob, pieces)) = attachment {
            self.nodes[index as usize].blobs.insert(blob, pieces);
        }
        self.world.counts.delivered += 1;
        self.note(message, |message| Note::Delivered { id, from, to, message });
        self.give(index, AnyInput::Message { from, message });
    }

    fn drop_message(&mut self, id: u64) {
        if let Some(flight) = self.take_flight(id) {
            self.lose_flight(&flight);
        }
    }

    fn duplicate_message(&mut self, id: u64) {
        let Some(position) = self.world.position_of(id) else { return };
        let mut copy = self.world.manual().in_flight[position].clone();
        copy.message = self.subject.copy_effect(copy.message);
        copy.id = self.note_sent(copy.from, copy.to, copy.message);
        self.world.counts.duplicated += 1;
        self.insert_flight(position + 1, copy);
    }

    fn delay_message(&mut self, id: u64, until: Duration) {
        if let Some(position) = self.world.position_of(id) {
            let flight = self.remove_flight(position);
            self.insert_flight(position, ManualFlight { due: until, is_delayed: true, ..flight });
        }
    }

    fn part_links(&mut self, is_parted: &dyn Fn(NodeId, NodeId) -> bool) {
        let parted = self.world.pairs().filter(|(from, to)| is_parted(*from, *to)).collect();
        self.world.manual_mut().parted = parted;
        self.relink();
    }

    /// Ends all partitions and cuts.
    pub(crate) fn heal_manual_faults(&mut self) {
        if let Some(manual) = &mut self.world.manual {
            manual.cut.clear();
            manual.parted.clear();
            self.relink();
        }
    }

    /// Opens and closes sessions after a node or a partition has changed.
    pub(crate) fn relink(&mut self) {
        if self.world.manual.is_none() || self.world.transport == Transport::Datagrams {
            return;
        }
        let is_up = |node| self.running(node).is_some();
        let is_possible =
            |(from, to): Pair| is_up(from) && is_up(to) && !self.world.are_parted(from, to);
        let open = &self.world.manual().open;
        let changed = self.world.pairs().filter(|pair| open.contains(pair) != is_possible(*pair));
        let changed: Vec<Pair> = changed.collect();
        let manual = self.world.manual_mut();
        for pair in &changed {
            if !manual.open.remove(pair) {
                manual.open.insert(*pair);
            }
        }

        let mut position = 0;
        while let Some(flight) = self.world.manual().in_flight.get(position) {
            if changed.contains(&(flight.from, flight.to)) {
                let flight = self.remove_flight(position);
                self.lose_flight(&flight);
            } else {
                position += 1;
            }
        }
        changed.into_iter().for_each(|(node, peer)| self.announce_link(node, peer));
    }

    fn announce_link(&mut self, node: NodeId, peer: NodeId) {
        let Some((index, peer_index)) = self.world.index(node).zip(self.world.index(peer)) else {
            return;
        };
        let is_open = self.world.manual().open.contains(&(node, peer));
        if !is_open {
            self.cancel_held(
                index,
                |held| matches!(held, Held::Send { to, .. } if *to == peer_index),
            );
        }
        let state = if is_open { LinkState::Opened } else { LinkState::Closed };
        self.give(index, AnyInput::Link { peer, state });
    }
}
