//! Links and messages in flight under manual control.
//!
//! With [`Transport::Sessions`], a link is open while both ends are up and not partitioned. Closing
//! it drops its messages and notifies both ends. Datagrams stay in flight across crashes and
//! partitions. The caller may drop, duplicate and reorder messages on either transport.

use std::time::Duration;

use synod_engine::{Blob, Engine, Input, Invariants, LinkState, Message as _, NodeId};

use super::{Manual, Pair};
use crate::app::App;
use crate::blobs::{Blobs, Pieces};
use crate::journal::Entry;
use crate::node::Held;
use crate::plan::Transport;
use crate::sim::Sim;
use crate::workload::Workload;
use crate::world::World;

/// A message in flight under manual control.
#[derive(Clone)]
pub struct InFlight<E: Engine> {
    /// The message's number in the [journal](Entry).
    pub id: u64,
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// The contents.
    pub message: E::Message,
    /// The virtual time at which the message was sent.
    pub sent: Duration,
    /// The virtual time at which it arrives, unless it is delivered by hand.
    pub due: Duration,
    /// Whether `due` was set by [`Sim::delay_message`].
    pub is_delayed: bool,
    attachment: Option<(Blob, Pieces)>,
}

impl<E: Engine, A: App<E>> World<E, A> {
    pub(crate) fn manual(&self) -> &Manual<E> {
        self.manual.as_ref().expect("the simulation is under manual control")
    }

    pub(crate) fn manual_mut(&mut self) -> &mut Manual<E> {
        self.manual.as_mut().expect("the simulation is under manual control")
    }

    fn is_parted(&self, from: u32, to: u32) -> bool {
        let pair = (self.ids[from as usize], self.ids[to as usize]);
        self.network.blocks(from, to) || self.manual().parted.contains(&pair)
    }

    pub(crate) fn send_manually(&mut self, from: u32, to: u32, message: E::Message, blobs: &Blobs) {
        let pair = (self.ids[from as usize], self.ids[to as usize]);
        let is_open = match self.transport {
            Transport::Sessions => self.manual().open.contains(&pair),
            Transport::Datagrams => {
                !self.is_parted(from, to) && !self.rng.network.chance(self.faults.loss_ppm)
            }
        };
        let attachment = message.attachment().map(|blob| Some((blob, blobs.get(blob)?.clone())));
        let is_lost = !is_open || self.manual().cut.contains(&pair) || attachment == Some(None);
        let at = self.network.arrival(self.now, from, to, &self.faults, &mut self.rng.network);
        let mut flight = InFlight {
            id: self.journal.sent(pair.0, pair.1, &message),
            from: pair.0,
            to: pair.1,
            message,
            sent: Duration::from_nanos(self.now),
            due: Duration::from_nanos(at),
            is_delayed: false,
            attachment: attachment.flatten(),
        };
        if is_lost {
            return self.lose_flight(flight);
        }
        if self.transport == Transport::Sessions {
            let is_ahead =
                |other: &&InFlight<E>| (other.from, other.to) == pair && !other.is_delayed;
            let ahead = self.manual().in_flight.iter().rfind(is_ahead);
            flight.due = ahead.map_or(flight.due, |ahead| ahead.due.max(flight.due));
        }
        self.manual_mut().in_flight.push(flight);
    }

    fn lose_flight(&mut self, flight: InFlight<E>) {
        let InFlight { id, from, to, message, .. } = flight;
        self.counts.lost += 1;
        self.journal.add(|| Entry::Lost { id, from, to, message });
    }

    fn position_of(&self, id: u64) -> Option<usize> {
        self.manual.as_ref()?.in_flight.iter().position(|flight| flight.id == id)
    }

    fn take_flight(&mut self, id: u64) -> Option<InFlight<E>> {
        let position = self.position_of(id)?;
        self.trace.event(self.now, u32::MAX, id);
        Some(self.manual_mut().in_flight.remove(position))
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
    #[must_use]
    pub fn in_flight(&self) -> &[InFlight<E>] {
        self.world.manual.as_ref().map_or(&[], |manual| &manual.in_flight)
    }

    /// Delivers a message now. It is lost if its receiver is down.
    pub fn deliver_message(&mut self, id: u64) {
        let Some(flight) = self.world.take_flight(id) else { return };
        let index = self.world.index(flight.to).filter(|_| self.engine(flight.to).is_some());
        let Some(index) = index else { return self.world.lose_flight(flight) };
        let InFlight { from, to, message, attachment, .. } = flight;
        if let Some((blob, pieces)) = attachment {
            self.nodes[index as usize].body.blobs.insert(blob, pieces);
        }
        self.world.counts.delivered += 1;
        self.world.journal.add(|| Entry::Delivered { id, from, to, message: message.clone() });
        self.give(index, Input::Message { from, message });
    }

    /// Loses a message. Its link stays open.
    pub fn drop_message(&mut self, id: u64) {
        if let Some(flight) = self.world.take_flight(id) {
            self.world.lose_flight(flight);
        }
    }

    /// Puts a copy of a message, with a new id, right behind it.
    pub fn duplicate_message(&mut self, id: u64) {
        let Some(position) = self.world.position_of(id) else { return };
        let mut copy = self.in_flight()[position].clone();
        copy.id = self.world.journal.sent(copy.from, copy.to, &copy.message);
        self.world.counts.duplicated += 1;
        self.world.manual_mut().in_flight.insert(position + 1, copy);
    }

    /// Sets the arrival time of a message.
    pub fn delay_message(&mut self, id: u64, until: Duration) {
        if let Some(position) = self.world.position_of(id) {
            let flight = &mut self.world.manual_mut().in_flight[position];
            (flight.due, flight.is_delayed) = (until, true);
        }
    }

    /// Closes the links that `is_parted` selects by sender and receiver, and no others.
    ///
    /// # Panics
    /// Unless under manual control.
    pub fn part_links(&mut self, is_parted: &dyn Fn(NodeId, NodeId) -> bool) {
        let parted = self.pairs().filter(|(from, to)| is_parted(*from, *to)).collect();
        self.world.manual_mut().parted = parted;
        self.relink();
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
    #[must_use]
    pub fn parted_links(&self) -> Vec<(NodeId, NodeId)> {
        self.pairs().filter(|pair| self.is_parted(*pair)).collect()
    }

    /// The links that are cut, by sender and receiver.
    ///
    /// # Panics
    /// Unless under manual control.
    #[must_use]
    pub fn cut_links(&self) -> Vec<(NodeId, NodeId)> {
        self.world.manual().cut.iter().copied().collect()
    }

    /// Makes all further messages datagrams.
    pub fn use_datagrams(&mut self) {
        self.world.transport = Transport::Datagrams;
    }

    /// Ends all partitions and cuts.
    pub(crate) fn heal_manual_faults(&mut self) {
        if let Some(manual) = &mut self.world.manual {
            manual.cut.clear();
            manual.parted.clear();
            self.relink();
        }
    }

    fn pairs(&self) -> impl Iterator<Item = Pair> {
        let ids = &self.world.ids;
        let pairs = ids.iter().flat_map(move |from| ids.iter().map(move |to| (*from, *to)));
        pairs.filter(|(from, to)| from != to)
    }

    fn is_parted(&self, (from, to): Pair) -> bool {
        let ends = self.world.index(from).zip(self.world.index(to));
        ends.is_some_and(|(from, to)| self.world.is_parted(from, to))
    }

    /// Opens and closes sessions after a node or a partition has changed.
    pub(crate) fn relink(&mut self) {
        if self.world.manual.is_none() || self.world.transport == Transport::Datagrams {
            return;
        }
        let is_up = |node| self.engine(node).is_some();
        let is_possible =
            |(from, to): Pair| is_up(from) && is_up(to) && !self.is_parted((from, to));
        let open = &self.world.manual().open;
        let changed = self.pairs().filter(|pair| open.contains(pair) != is_possible(*pair));
        let changed: Vec<Pair> = changed.collect();
        let manual = self.world.manual_mut();
        for pair in &changed {
            if !manual.open.remove(pair) {
                manual.open.insert(*pair);
            }
        }
        let is_lost = |flight: &mut InFlight<E>| changed.contains(&(flight.from, flight.to));
        let lost: Vec<_> = manual.in_flight.extract_if(.., is_lost).collect();
        lost.into_iter().for_each(|flight| self.world.lose_flight(flight));
        changed.into_iter().for_each(|(node, peer)| self.announce_link(node, peer));
    }

    fn announce_link(&mut self, node: NodeId, peer: NodeId) {
        let Some((index, peer_index)) = self.world.index(node).zip(self.world.index(peer)) else {
            return;
        };
        let is_open = self.world.manual().open.contains(&(node, peer));
        if !is_open {
            let held = &mut self.nodes[index as usize].body.held;
            held.cancel(|held| matches!(held, Held::Send { to, .. } if *to == peer_index));
        }
        let state = if is_open { LinkState::Opened } else { LinkState::Closed };
        self.give(index, Input::Link { peer, state });
    }
}
