//! An anti-entropy exchange: checksums locate the differences, then digest, difference and update
//! follow.

use alloc::vec::Vec;
use core::mem;
use core::ops::RangeInclusive;

use serde::Serialize;
use synod_engine::{Context, NodeId};

use super::rotated;
use crate::Direction;
use crate::anti_entropy::message::{HEADER_BYTES, ITEM_BYTES, packets, size_bytes};
use crate::anti_entropy::{Compare, Entry, Message, Replica, Rules, Section};
use crate::tree::{Place, Span, Sum};

impl<R: Rules> Replica<R> {
    pub(super) fn begin_exchange(&mut self, context: &mut Context<'_, Self>) {
        self.round += 1;
        let config = &self.config;
        let partner = config.partner.choose(config.node, &self.peers, self.round, context.random());
        let Some(partner) = partner.filter(|_| config.rules.tables_are_compared()) else { return };
        match config.compare {
            Compare::Stamps => {
                self.send_digest(context, partner, config.direction, [Span::ALL.hashes()]);
            }
            Compare::Checksum | Compare::Tree(_) => {
                context.send(
                    partner,
                    Message::Checksums(config.direction, self.table.tree().digest(Span::ALL)),
                );
            }
        }
    }

    pub(super) fn compare(
        &self,
        context: &mut Context<'_, Self>,
        peer: NodeId,
        theirs: Direction,
        sums: &[(Span, Sum)],
    ) {
        let direction = match theirs {
            Direction::Push => Direction::Pull,
            Direction::Pull => Direction::Push,
            Direction::PushPull => Direction::PushPull,
        };
        let sums: Vec<_> = rotated(sums, context.random()).collect();
        let found = self.table.tree().compare(&sums, self.items_per_packet());
        if !found.next.is_empty() {
            context.send(peer, Message::Checksums(direction, found.next));
        }
        let spans = found.absent.into_iter().chain(found.crowded).map(Span::hashes);
        self.send_digest(
            context,
            peer,
            direction,
            found.rows.into_iter().map(Place::hashes).chain(spans),
        );
    }

    fn send_digest(
        &self,
        context: &mut Context<'_, Self>,
        peer: NodeId,
        direction: Direction,
        ranges: impl IntoIterator<Item = RangeInclusive<u64>>,
    ) {
        let max_stamps = self.items_per_packet() - 1;
        let mut parts = Vec::new();
        for range in ranges {
            // A long range starts at a random hash, or a burst that is too short would never reach
            // its end.
            if self.table.active().range(range.clone()).nth(max_stamps).is_some() {
                let pivot = context.random().between(range.start() + 1, *range.end());
                parts.extend([pivot..=*range.end(), *range.start()..=pivot - 1]);
            } else {
                parts.push(range);
            }
        }
        for sections in
            self.burst(parts.into_iter().flat_map(|part| self.table.sections(part, max_stamps)))
        {
            context.send(peer, Message::Digest(direction, sections));
        }
    }

    pub(super) fn send_difference(
        &self,
        context: &mut Context<'_, Self>,
        peer: NodeId,
        theirs: Direction,
        sections: &[Section],
    ) {
        let offered = sections
            .iter()
            .filter(|_| theirs != Direction::Pull)
            .flat_map(|section| &section.stamps);
        // Ignore dormant certificates here: the obsolete value must arrive to reactivate them.
        let held = |hash| self.table.active().get(hash).map(|entry| entry.stamp);
        let mut wanted: Vec<_> = offered
            .filter(|(hash, stamp)| held(hash) < Some(*stamp))
            .map(|(hash, _)| *hash)
            .collect();
        let asked = sections
            .iter()
            .filter(|section| theirs != Direction::Push && !section.range.is_empty());
        for newer in self.burst(asked.flat_map(|section| self.newer_than(section)).cloned()) {
            let has_room =
                HEADER_BYTES + size_bytes(&(&newer, &wanted)) <= self.config.max_packet_bytes;
            let wanted = if has_room { mem::take(&mut wanted) } else { Vec::new() };
            context.send(peer, Message::Difference { newer, wanted });
        }
        if !wanted.is_empty() {
            context.send(peer, Message::Difference { newer: Vec::new(), wanted });
        }
    }

    pub(super) fn send_update(
        &self,
        context: &mut Context<'_, Self>,
        peer: NodeId,
        wanted: &[u64],
    ) {
        for entries in
            self.burst(wanted.iter().filter_map(|hash| self.table.active().get(hash)).cloned())
        {
            context.send(peer, Message::Update(entries));
        }
    }

    fn newer_than(&self, section: &Section) -> impl Iterator<Item = &Entry> {
        self.table.active().range(section.range.clone()).filter_map(|(hash, entry)| {
            let theirs = section.stamps.iter().find(|(other, _)| other == hash);
            theirs.is_none_or(|(_, stamp)| *stamp < entry.stamp).then_some(entry)
        })
    }

    fn burst<T: Serialize>(&self, items: impl Iterator<Item = T>) -> impl Iterator<Item = Vec<T>> {
        packets(items, self.config.max_packet_bytes).take(self.config.max_burst)
    }

    fn items_per_packet(&self) -> usize {
        (self.config.max_packet_bytes - HEADER_BYTES) / ITEM_BYTES
    }
}
