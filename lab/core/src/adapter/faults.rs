//! The moves that are the same for all systems: those on messages, nodes, disks and links.

use std::collections::{BTreeMap, BTreeSet};

use synod_engine::{NodeId, all};
use synod_error::{ErrorMessage, bail};

use super::controls::Controls;
use crate::cluster::Flight;
use crate::moves::Move;
use crate::words::{Links, spell_time};

/// Limit on the messages in flight beyond which none is duplicated.
const MAX_IN_FLIGHT: usize = 2_000;

/// The sentence of a move, or the reason why it is impossible.
type Performed = Result<Option<String>, ErrorMessage>;

impl dyn Controls + '_ {
    pub(super) fn intervene(&mut self, next: &Move) -> Performed {
        match next {
            Move::Deliver(id) | Move::Drop(id) | Move::Duplicate(id) | Move::Delay(id, _) => {
                let flight = self.flights().into_iter().find(|flight| flight.id == *id);
                self.on_message(next, flight.ok_or("no such message is in flight")?)
            }
            Move::Finish(id) => {
                if !self.tasks().iter().any(|task| task.id == *id) {
                    bail!("there is no task t{id}");
                }
                self.finish_task(*id);
                Ok(None)
            }
            Move::Restart(node) | Move::Hold(node) | Move::Release(node) => {
                self.require(*node)?;
                self.on_node(next, *node)
            }
            Move::Fire(node, _)
            | Move::Crash(node, _)
            | Move::Pause(node)
            | Move::Resume(node)
            | Move::Sync(node) => {
                self.require_up(*node)?;
                self.on_node(next, *node)
            }
            _ => self.on_links(next).map(Some),
        }
    }

    fn on_message(&mut self, next: &Move, flight: Flight) -> Performed {
        const IN_ORDER: &str = "this system's connections deliver each message once and in order";
        let Flight { id, from, to, .. } = flight;
        let subject =
            |this: &Self| format!("The {} message from {from} to {to}", this.contents(id).0);
        let is_first = |this: &Self| {
            let mut flights = this.flights().into_iter();
            flights.find(|other| (other.from, other.to) == (from, to)).is_some_and(|it| it.id == id)
        };
        Ok(match next {
            Move::Deliver(_) if self.needs_order() && !is_first(self) => {
                return Err(IN_ORDER.into());
            }
            Move::Duplicate(_) if self.needs_order() => return Err(IN_ORDER.into()),
            Move::Duplicate(_) if self.flights().len() >= MAX_IN_FLIGHT => {
                bail!("{MAX_IN_FLIGHT} messages are in flight already");
            }
            Move::Duplicate(_) => {
                self.duplicate_message(id);
                Some(format!("{} was duplicated.", subject(self)))
            }
            Move::Delay(_, time) => {
                self.delay_message(id, self.now() + *time);
                Some(format!("{} was delayed by {}.", subject(self), spell_time(*time)))
            }
            Move::Drop(_) => {
                let subject = subject(self);
                self.drop_message(id);
                if !self.needs_order() {
                    return Ok(Some(format!("{subject} was dropped.")));
                }
                self.reset_connection(from, to);
                Some(format!("{subject} was dropped, which reset their connection."))
            }
            _ => {
                if !flight.is_delayed {
                    self.advance_to(flight.due);
                }
                self.deliver_message(id);
                None
            }
        })
    }

    fn reset_connection(&mut self, one: NodeId, other: NodeId) {
        let parted = BTreeSet::from_iter(self.parted_links());
        let is_parted = |from, to| parted.contains(&(from, to));
        let is_reset = |link| link == (one, other) || link == (other, one);
        self.part_links(&|from, to| is_parted(from, to) || is_reset((from, to)));
        self.part_links(&is_parted);
    }

    /// Delays the messages that would overtake a delayed one on their link.
    pub(super) fn hold_behind_delays(&mut self) {
        let mut latest = BTreeMap::new();
        for flight in self.flights() {
            let (due, is_delayed) =
                *latest.entry((flight.from, flight.to)).or_insert((flight.due, flight.is_delayed));
            if is_delayed || due > flight.due {
                self.delay_message(flight.id, due.max(flight.due));
            }
            latest.insert(
                (flight.from, flight.to),
                (due.max(flight.due), flight.is_delayed || is_delayed),
            );
        }
    }

    fn on_node(&mut self, next: &Move, node: NodeId) -> Performed {
        Ok(match next {
            Move::Fire(_, name) => {
                let position = self.timers(node).iter().position(|timer| timer.name == *name);
                self.fire(node, position.ok_or_else(|| format!("{node} has no timer {name}"))?);
                None
            }
            Move::Crash(_, keeps) => {
                self.crash_keeping(node, *keeps);
                None
            }
            Move::Restart(_) if self.is_up(node) => bail!("{node} is up"),
            Move::Restart(_) => {
                self.restart(node);
                None
            }
            Move::Pause(_) => {
                self.suspend(node);
                Some(format!("{node} was paused; messages to it now queue up."))
            }
            Move::Resume(_) => {
                self.resume(node);
                Some(format!("{node} resumed."))
            }
            Move::Hold(_) => {
                self.hold_disk(node);
                Some(format!("The disk of {node} stalled; its writes now wait for a sync."))
            }
            Move::Sync(_) => {
                self.sync_disk(node);
                Some(format!("The disk of {node} synced once."))
            }
            _ => {
                self.release_disk(node);
                Some(format!("The disk of {node} worked again."))
            }
        })
    }

    fn on_links(&mut self, next: &Move) -> Result<String, ErrorMessage> {
        Ok(match next {
            Move::Partition(sides) => {
                sides.iter().flatten().try_for_each(|node| self.require(*node))?;
                let side = |node| sides.iter().position(|side| side.contains(&node));
                self.part_links(&|from, to| side(from).zip(side(to)).is_some_and(|(a, b)| a != b));
                let sides: Vec<String> =
                    sides.iter().map(|side| all(side.iter().copied())).collect();
                format!("A partition separated {}.", sides.join(" from "))
            }
            Move::Chain(row) => {
                row.iter().try_for_each(|node| self.require(*node))?;
                let at = |node| row.iter().position(|named| *named == node);
                self.part_links(&|from, to| {
                    at(from).zip(at(to)).is_some_and(|(a, b)| a.abs_diff(b) > 1)
                });
                format!(
                    "Only neighbours in the chain {} stayed connected.",
                    all(row.iter().copied())
                )
            }
            Move::Star(hub) => {
                self.require(*hub)?;
                self.part_links(&|from, to| from != *hub && to != *hub);
                format!("Only the links to and from {hub} stayed open.")
            }
            Move::Isolate(node) => {
                self.require(*node)?;
                let parted = BTreeSet::from_iter(self.parted_links());
                self.part_links(&|from, to| {
                    [from, to].contains(node) || parted.contains(&(from, to))
                });
                format!("{node} was cut off from all other nodes.")
            }
            Move::Cut(links) => {
                self.set_cut(*links, true)?;
                format!("The link {links} was cut; it now loses every message.")
            }
            Move::Reconnect(links) => {
                self.set_cut(*links, false)?;
                let mut parted = BTreeSet::from_iter(self.parted_links());
                parted.retain(|(from, to)| {
                    !links.contains(*from, *to) && !links.contains(*to, *from)
                });
                self.part_links(&|from, to| parted.contains(&(from, to)));
                format!("The link {links} was repaired.")
            }
            _ => {
                // A cluster of one node has no links to repair.
                self.set_cut(Links::default(), false).ok();
                self.heal();
                "All links were repaired.".into()
            }
        })
    }

    fn set_cut(&mut self, links: Links, is_cut: bool) -> Result<(), ErrorMessage> {
        let nodes = self.nodes();
        let pairs = nodes.iter().flat_map(|from| nodes.iter().map(move |to| (*from, *to)));
        let mut pairs =
            pairs.filter(|(from, to)| from != to && links.contains(*from, *to)).peekable();
        pairs.peek().ok_or("there is no such link")?;
        for (from, to) in pairs {
            let was_cut = self.needs_order() && self.cut_links().contains(&(from, to));
            self.cut_link(from, to, is_cut);
            // A connection cannot continue after a gap.
            if was_cut && !is_cut {
                self.reset_connection(from, to);
            }
        }
        Ok(())
    }
}
