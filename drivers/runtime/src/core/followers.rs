//! Groups that copy the membership of another group, the cluster's.
//!
//! Cluster membership is changed in one group. The leader of each group that
//! [follows](crate::AnySeed::follows) it checks the local copy of that membership, confirms it with
//! a read, and makes the next change. An interrupted change thus resumes by itself, under the next
//! leader if necessary. A leader whose copy has lost contact hands over (`verdict`).
//!
//! Next: [`Membership::follow`](synod_consensus::Membership::follow), which computes the next
//! change.

use std::sync::Arc;
use std::time::Duration;

use synod_consensus::{Change, Request, Role, Status};
use synod_engine::{Instant, NodeId};
use tracing::info;

use crate::api::groups::GroupSlot;
use crate::core::Core;
use crate::core::incarnations::Incarnations;

/// Interval between checks while changes are pending.
const SOON: Duration = Duration::from_millis(50);

/// Interval between checks when idle. Also the timeout of a read and the maximum age of its result.
const LATER: Duration = Duration::from_secs(1);

/// The groups that follow others, and the time of their next check.
pub(crate) struct Followers {
    /// Pairs of a following group and the group that it follows.
    all: Vec<(GroupSlot, GroupSlot)>,
    look_at: Option<Instant>,
}

/// Tracks the reads which confirm that this node's copy of a group is current.
#[derive(Clone, Copy, Default)]
pub(crate) struct Freshness {
    /// Start time of the pending read, if any.
    pub(crate) asked: Option<Instant>,
    /// Start time of the last completed read. The local membership is at least that recent.
    pub(crate) as_of: Option<Instant>,
}

impl Freshness {
    /// Records that the pending read completed.
    pub(crate) fn take(&mut self) {
        self.as_of = self.asked.take();
    }

    fn are_fresh(self, now: Instant) -> bool {
        self.as_of.is_some_and(|as_of| now.since(as_of) < LATER)
    }

    fn are_awaited(self, now: Instant) -> bool {
        self.asked.is_some_and(|asked| now.since(asked) < LATER)
    }
}

impl Followers {
    pub(crate) fn new(all: Vec<(GroupSlot, GroupSlot)>) -> Self {
        let look_at = (!all.is_empty()).then_some(Instant::START);
        Self { all, look_at }
    }

    /// The time of the next check.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.look_at
    }

    /// The group that the one at `slot` follows.
    pub(crate) fn followed_by(&self, slot: GroupSlot) -> Option<GroupSlot> {
        self.all.iter().find(|(group, _)| *group == slot).map(|(_, followed)| *followed)
    }

    /// Members or leaders have changed.
    pub(crate) fn wake(&mut self, now: Instant) {
        self.look_at = self.look_at.map(|_| now);
    }
}

impl Core {
    /// Makes the next membership change in each following group that this node leads.
    pub(crate) fn look_after_followers(&mut self, now: Instant) {
        if self.followers.look_at.is_none_or(|at| at > now) {
            return;
        }
        let mut is_busy = false;
        for follower in 0..self.followers.all.len() {
            let (group, cluster) = self.followers.all[follower];
            is_busy |= self.follow(now, group, cluster);
        }
        self.followers.look_at = Some(now + if is_busy { SOON } else { LATER });

        // The turn's own flush has already run, so the new requests need another.
        if is_busy {
            self.flush(now);
        }
    }

    /// Copies the followed membership directly to groups that are not logs.
    pub(crate) fn lend_members(&mut self) {
        let Self { groups, followers, shared, .. } = self;
        for (group, cluster) in &followers.all {
            let members = groups[cluster.0].own.members.clone();
            let own = &mut groups[group.0].own;
            if own.published_state.is_none() && !Arc::ptr_eq(&own.members, &members) {
                own.incarnations = Incarnations::of(&members);
                own.members = members;
                shared.net.admissions.learn(*group, own.incarnations.clone());
                shared.regrouped.push(*group);
            }
        }
    }

    /// Moves the membership of `group` towards that of `cluster`. Returns whether changes were
    /// pending.
    fn follow(&mut self, now: Instant, group: GroupSlot, cluster: GroupSlot) -> bool {
        let changes = self.next_changes(group, cluster);
        if changes.is_empty() {
            return false;
        }

        let me = self.shared.net.me;
        // A stale copy of the cluster's membership could undo a newer change, so a read confirms it.
        // A node that knows of its removal gets no more answers, and knows enough to leave.
        if self.groups[cluster.0].own.members.contains(me) && !self.confirm_copy(now, cluster) {
            return true;
        }

        let steps: Vec<_> = changes.iter().map(Change::to_string).collect();
        info!(group = %self.groups[group.0].own.group, "follows the members of the cluster: {}", steps.join(", "));
        self.ask(now, group, Request::Change(changes));
        true
    }

    /// Whether a recent read has shown this node's copy of a group to be current. If not, starts one.
    pub(super) fn confirm_copy(&mut self, now: Instant, slot: GroupSlot) -> bool {
        let freshness = &mut self.groups[slot.0].own.freshness;
        let is_fresh = freshness.are_fresh(now);
        if !is_fresh && !freshness.are_awaited(now) {
            freshness.asked = Some(now);
            self.ask(now, slot, Request::Read);
        }
        is_fresh
    }

    /// The next membership changes for `group`. Empty unless this node leads it.
    fn next_changes(&self, group: GroupSlot, cluster: GroupSlot) -> Vec<Change> {
        let (Some(own), Some(cluster)) =
            (self.groups[group.0].log.status(), self.groups[cluster.0].log.status())
        else {
            return Vec::new();
        };

        // A log takes one membership change at a time.
        let Status { role, members, members_settled, peers, .. } = own;
        if role != Role::Leader || !members_settled || members.is_joint() {
            return Vec::new();
        }

        // An unfinished change of the cluster may still be lost, so it is not copied yet.
        if !cluster.members_settled || cluster.members.is_joint() || cluster.members.is_empty() {
            return Vec::new();
        }

        let is_responsive = |node| peers.iter().any(|peer| peer.node == node && peer.heard);
        let contact = |node: NodeId| self.shared.net.contacts.of(node);
        members.follow(&cluster.members, contact, is_responsive)
    }
}
