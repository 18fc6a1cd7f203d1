//! The core's reactions to a disk that stalls, fills or damages a file.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use synod_consensus::{Request, Role, Task};
use synod_engine::{GroupId, Instant, NodeId};
use tracing::warn;

use super::Core;
use crate::Disk;
use crate::api::groups::GroupSlot;

/// Interval between the attempts of a node with a low disk to hand over what it leads.
const HANDOVER_INTERVAL: Duration = Duration::from_secs(2);

impl Core {
    /// Hands over what this node leads if its disk has stalled for too long.
    pub(super) fn watch_stall(&mut self, now: Instant) {
        if self.stall.update(now, self.shared.persisted, self.durable) {
            let mut slots = self.led_groups();
            slots.retain(|slot| !self.lacks_working_disks(now, *slot));
            self.hand_over_groups(now, slots, None, "the disk stalls");
        }
    }

    /// Transfers leadership of all groups that this node leads, because its disk is unusable.
    pub(super) fn hand_over_leadership(&mut self, now: Instant, to: Option<NodeId>, why: &str) {
        self.hand_over_groups(now, self.led_groups(), to, why);
    }

    fn hand_over_groups(
        &mut self,
        now: Instant,
        slots: Vec<GroupSlot>,
        to: Option<NodeId>,
        why: &str,
    ) {
        for slot in slots {
            warn!(group = %self.groups[slot.0].own.group, "{why}: transferring leadership");
            self.metrics.stall_handovers.inc();
            self.ask(now, slot, Request::Transfer(to));
        }
    }

    /// The groups that this node leads, and may hand over.
    pub(super) fn led_groups(&self) -> Vec<GroupSlot> {
        let is_led = |slot: &GroupSlot| {
            let group = &self.groups[slot.0];
            let leads = group.log.status().is_some_and(|status| status.role == Role::Leader);
            leads && !group.own.keeps_leadership
        };
        (0..self.groups.len()).map(GroupSlot).filter(is_led).collect()
    }

    /// Writes a group's state again, in place of a damaged snapshot.
    pub(crate) fn rewrite_snapshot(&mut self, group: GroupId) {
        // A snapshot that is under way will replace the damaged one too, unless it is empty.
        if let Some(slot) = self.shared.net.groups.slot(group)
            && !self
                .shared
                .snapshots
                .has(slot, self.groups[slot.0].own.is_on_disk.then_some(Task::REWRITE))
            && let Some((slot, id)) = self.shared.snapshots.ask(slot, Task::REWRITE)
        {
            self.input(slot).user.snapshot(id);
        }
    }

    /// Handles changes of disk space. Each report of low space makes the log try to free some.
    pub(super) fn watch_disk(&mut self) {
        let free = self.taken.disk.take();
        let full = self.taken.log_full.take();
        if free.is_none() && full.is_none() {
            return;
        }

        // The disk monitor and the sync thread report independently. The log can be full while the
        // file system has room, so either report makes the disk low.
        self.free = free.unwrap_or(self.free);
        self.log_full = full.unwrap_or(self.log_full);
        self.disk = if self.log_full { Disk::Low } else { self.free };
        self.shared.disk_low(self.disk == Disk::Low);

        // The state of the disk is part of every group's status, which the flush publishes.
        for slot in (0..self.groups.len()).map(GroupSlot) {
            self.input(slot);
        }
        if free == Some(Disk::Low) {
            self.shared.journal.wants_room();
        }
    }

    /// Decides whether ordinary writes are refused, and passes on the monitor's request for a sync.
    pub(super) fn watch_pressure(&mut self, now: Instant) {
        let pressure = self.shared.net.budget.pressure();
        let own = (self.disk == Disk::Low).then_some(self.shared.net.me);
        let is_reachable = |node| {
            node == self.shared.net.me
                || self.shared.links.get(&node).is_some_and(|link| link.session.is_some())
        };
        // The services of a node follow the members of its first group.
        pressure.update_low_node(own, &self.groups[0].own.members, is_reachable);
        if pressure.wants_sync.swap(false, Relaxed) {
            self.shared.journal.wants_sync();
        }

        // A node with a low disk keeps up with the log, and so may win any later election. It hands
        // over only if another leader could accept ordinary writes.
        if own.is_some() && !pressure.is_majority_low.load(Relaxed) && now >= self.next_handover {
            // The log chooses the successor, unless it might choose another low node.
            let quorum = self.groups[0].own.members.quorum();
            let has_room = |node: &NodeId| {
                own != Some(*node) && is_reachable(*node) && !pressure.is_peer_low(*node)
            };
            let is_another_low = quorum.iter().any(|node| pressure.is_peer_low(node));
            let to = quorum.iter().find(has_room).filter(|_| is_another_low);
            self.next_handover = now + HANDOVER_INTERVAL;
            self.hand_over_leadership(now, to, "the disk is low");
        }
    }

    /// Asks the groups that hold most of a log that is too long for snapshots, due or not.
    pub(super) fn shorten_log(&mut self, now: Instant) {
        for group in std::mem::take(&mut self.taken.crowding) {
            let Some(slot) = self.shared.net.groups.slot(group) else { continue };
            self.ask(now, slot, Request::Compact);
        }
    }
}
