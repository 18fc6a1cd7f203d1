//! A group whose state machine a panic has stopped. Its log still votes, but takes no commands.
//! The engines that follow the group belong to the same service, and stop with it.

use std::time::Duration;

use synod_engine::Instant;

use super::Core;
use crate::api::groups::GroupSlot;

pub(super) const MAX_HANDOVER_PAUSE: Duration = Duration::from_secs(60);

pub(super) struct Stopped {
    /// The time of the stop, or of the last sign that another replica works.
    quiet_since: Instant,
}

impl Stopped {
    /// The pause between handovers. It grows, because a group in which all replicas have stopped
    /// would otherwise write an election to the log every few seconds.
    pub(super) fn handover_pause(&self, now: Instant) -> Duration {
        (now.since(self.quiet_since) / 2).min(MAX_HANDOVER_PAUSE)
    }
}

impl Core {
    pub(super) fn stop_service(&mut self, now: Instant, slot: GroupSlot) {
        // Only a log has a verdict, so an engine reports its stop through the log that it follows.
        let is_engine = |core: &Self, slot: GroupSlot| core.groups[slot.0].status.is_none();
        let slot =
            self.followers.followed_by(slot).filter(|_| is_engine(self, slot)).unwrap_or(slot);

        // An engine that went on would keep roles, such as primary, that the node no longer serves.
        for other in (0..self.groups.len()).map(GroupSlot) {
            if is_engine(self, other) && self.followers.followed_by(other) == Some(slot) {
                self.groups[other.0].log.stop();
            }
        }

        let group = self.input(slot);
        group.stopped.get_or_insert(Stopped { quiet_since: now });
        group.user.stop();
        if let Some(status) = group.status.clone() {
            self.judge(now, slot, &status);
        }
    }

    /// Whether the group declines the entries that a peer offers. A stopped one takes no snapshot, so
    /// they would stay in the shared log. Without them it also cannot be elected.
    pub(super) fn declines_entries(&mut self, now: Instant, slot: GroupSlot) -> bool {
        let Some(stopped) = &mut self.groups[slot.0].stopped else { return false };
        stopped.quiet_since = now;
        true
    }
}
