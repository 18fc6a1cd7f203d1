//! Passes the input of a turn to the groups: timers, control input, peers' messages and requests.

use synod_consensus::{Output, Request};
use synod_engine::Instant;

use super::Core;
use crate::api::groups::GroupSlot;
use crate::core::inbox::{Arrived, Control};
use crate::core::link::Session;
use crate::core::log::LogInput;
use crate::requests::admission::{LOW_UNDURABLE_BYTES, RequestKind, RequestLimits};
use crate::requests::user::{Portion, Taken};
use crate::{Disk, Gate};

impl Core {
    pub(super) fn fire(&mut self, now: Instant) {
        while let Some(slot) = self.wheel.take_due(now) {
            let deadline = self.groups[slot.0].deadline();
            if deadline.is_some_and(|deadline| deadline <= now) {
                self.input(slot);
                self.groups[slot.0].fire(now, &mut self.shared);
            } else {
                // The timer was postponed or cancelled after the wheel was armed.
                self.wheel.arm(slot, deadline);
            }
        }
    }

    pub(super) fn take_control(&mut self, now: Instant) {
        for _ in 0..self.limits.max_inputs_per_turn {
            match self.taken.control.pop_front() {
                None => return,
                Some(Control::Message(arrived)) => self.take_message(now, arrived),
                Some(Control::TaskDone { slot, id, output, claim }) => {
                    // A snapshot that has ended makes room for that of the next waiting group.
                    if matches!(output, Output::Snapshot { .. } | Output::SnapshotFailed)
                        && let Some((next_slot, next_id)) = self.shared.snapshots.done(slot, id)
                    {
                        self.input(next_slot).user.snapshot(next_id);
                    }

                    // The ledger must hold the blob before the engine names it in a record.
                    let group = self.input(slot);
                    if let Some(claim) = claim {
                        group.own.blobs.learned(claim);
                    }
                    group.log.take(now, LogInput::TaskDone { id, output });
                }
                Some(Control::Found { slot, members }) => {
                    self.input(slot).log.found(now, members.into());
                }
                Some(Control::Freeze { slot, freeze_reply }) => {
                    self.input(slot).freeze(now, freeze_reply);
                }
                Some(Control::FreezeApplied { slot, freeze_reply }) => {
                    self.input(slot).freeze_applied(freeze_reply);
                }
                Some(Control::Compact { slot }) => {
                    self.ask(now, slot, Request::Compact);
                    self.shared.journal.wants_room();
                }
                Some(Control::RewriteSnapshot { group }) => self.rewrite_snapshot(group),
                Some(Control::Compare(input)) => self.take_compare(now, input),
                Some(Control::Gate(gate)) => self.set_gate(now, gate),
                Some(Control::HandOver { to }) => {
                    for slot in self.led_groups() {
                        self.ask(now, slot, Request::Transfer(to));
                    }
                }
                Some(Control::Duties { slot, mut requests, after }) => {
                    self.input(slot);
                    let group = &mut self.groups[slot.0];

                    // Duties obey the limits for writes, unless they may use the disk reserve. They
                    // are not notified: any proposal may be lost, and they learn outcomes from the
                    // applied commands.
                    let limits = RequestLimits::of(&self.shared, &group.own, self.disk);
                    if let Some(uses_reserve) = requests.uses_reserve {
                        requests.commands.retain(|command| {
                            limits.refuse(RequestKind::Write { command, uses_reserve }, 0).is_none()
                        });
                    }
                    group.attended(now, requests, after, &mut self.asked);
                }
                Some(Control::StopService { slot }) => self.stop_service(now, slot),
                Some(Control::Attend { slot }) => self.input(slot).user.attend(),
                Some(Control::Opened { peer, session, incarnation }) => {
                    self.link_opened(now, peer, Session { number: session, incarnation });
                }
                Some(Control::Closed { peer, session }) => self.link_closed(now, peer, session),
                Some(Control::Reset { peer, session, slot }) => {
                    self.link_reset(now, peer, session, slot);
                }
                Some(Control::Stalled { peer }) => self.checks.note_stall(now, peer),
                Some(Control::PeerStopped { peer, group }) => {
                    self.checks.stops.insert((peer, group), now);
                }
                Some(Control::ContactsReceived) => self.contacts_received(),
            }
        }
    }

    fn set_gate(&mut self, now: Instant, gate: Gate) {
        for slot in (0..self.groups.len()).map(GroupSlot) {
            let group = self.input(slot);
            group.user.set_gate(gate);
            if let Some(status) = group.status.clone() {
                self.judge(now, slot, &status);
            }
            // The calls that have waited are admitted again.
            self.calling.push_back(slot);
        }
    }

    pub(super) fn take_messages(&mut self, now: Instant) {
        for _ in 0..self.limits.max_inputs_per_turn {
            let Some(arrived) = self.taken.messages.pop_front() else { return };
            self.take_message(now, arrived);
        }
    }

    /// Passes a message to its group. Drops it if its session has ended or there is no room.
    fn take_message(&mut self, now: Instant, arrived: Arrived) {
        let Arrived { slot, from, session, message, claim } = arrived;

        // Messages are ordered only within a session, and the engine was notified that the old one
        // ended. A message with a blob has its own connection, and no session.
        let current = self.shared.links.get(&from).and_then(|link| link.session);
        if session.is_some() && session != current.map(|current| current.number) {
            return;
        }

        // Another incarnation of a member may have lost that member's promises. Its votes and
        // acknowledgements must not complete a quorum.
        if message.counts && self.groups[slot.0].own.strange.contains(&from) {
            self.metrics.dropped.inc();
            return;
        }

        // A leader commits without a slow follower, whose unsynced records would then grow without
        // bound. Dropped entries are not acknowledged, so the leader sends them again.
        let undurable_bytes = self.shared.journal.undurable_bytes();
        let lacks_room = match self.disk {
            // The entries may be deletions, so a low disk takes them for as long as it can.
            Disk::Low => {
                undurable_bytes > LOW_UNDURABLE_BYTES
                    || self.shared.net.budget.pressure().is_exhausted()
            }
            Disk::Ample => undurable_bytes > 2 * self.limits.max_undurable_bytes,
        };
        let lacks_room = lacks_room || message.fills_disk && self.declines_entries(now, slot);

        // A message with a blob is kept: the blob is already on disk, and may free space.
        if lacks_room && message.fills_disk && claim.is_none() {
            self.metrics.dropped.inc();
            return;
        }

        // Only forwarded proposals make a leader write what a peer has sent.
        if message.fills_disk
            && self.groups[slot.0].own.leader == Some(self.shared.net.me)
            && let Some(link) = self.shared.links.get_mut(&from)
        {
            link.deferral.note_proposal();
        }

        let group = self.input(slot);
        group.own.blobs.offered(claim);
        group.log.take(now, LogInput::Message { from, message });
    }

    /// Takes requests from each group that has some, sharing the turn's limit equally.
    pub(super) fn take_calls(&mut self, now: Instant) {
        // A portion is never empty, so that requests advance even with very many groups.
        let calling = self.calling.len();
        let portion = Portion {
            requests: (self.limits.max_inputs_per_turn / calling.max(1)).max(1),
            bytes: (self.limits.max_command_bytes_per_turn / calling.max(1)).max(1),
        };

        let mut taken = Taken::default();
        for _ in 0..calling.min(self.limits.max_inputs_per_turn) {
            let Some(slot) = self.calling.pop_front() else { break };
            let Taken { proposals, reads, is_any, has_more } = self.groups[slot.0].take_calls(
                now,
                portion,
                self.disk,
                &self.shared,
                &mut self.asked,
            );
            if is_any {
                self.input(slot);
            }
            taken.proposals += proposals;
            taken.reads += reads;

            // The group goes to the back, so that it cannot starve the others.
            if has_more {
                self.calling.push_back(slot);
            }
        }

        if taken.proposals > 0 {
            self.metrics.proposals.inc_by(taken.proposals);
        }
        if taken.reads > 0 {
            self.metrics.reads.inc_by(taken.reads);
        }
    }
}
