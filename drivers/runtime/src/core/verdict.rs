//! Reaches the [verdict](crate::Health) on each group, from its progress.
//!
//! A group is judged whenever its status is published, and at a fixed interval. Each condition must
//! last for some time before it counts, so that an election or a slow sync changes no verdict.
//!
//! To add a reason, add a variant of [`Unfit`] and a row to [`Vitals::judge`].

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use serde::Serialize;
use synod_consensus::{Index, MemberRole, Peer, Request, Role, Status};
use synod_engine::{GroupId, Instant, NodeId, SmallMap};
use tracing::{info, warn};

use super::Core;
use super::stopped::MAX_HANDOVER_PAUSE;
use crate::api::groups::GroupSlot;
use crate::compare::Trust;
use crate::transport::kind;
use crate::{Disk, Gate, NodeStatus, Unfit};

/// Interval between checks of all groups.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Interval between the attempts to hand over a group that has a fault.
const HANDOVER_INTERVAL: Duration = Duration::from_secs(2);
/// Time without a leader in the cluster's group after which a node hands over the groups that follow it.
const CUT_OFF_TIME: Duration = Duration::from_secs(5);
/// Duration of a sync from which the disk counts as hung. Busy disks take a few seconds.
pub(crate) const HUNG_AFTER: Duration = Duration::from_secs(10);
/// Duration of a sync from which it is reported to the peers, and the time for which a report holds.
/// Idle nodes sync every 3 s, so they notice the start and the end of a shared pause that far apart.
const STALL_TIME: Duration = Duration::from_secs(5);
/// Time for an election, or for a group to follow a change of the cluster's members.
const CHANGE_TIME: Duration = Duration::from_secs(3);
/// Time in which a follower with a low disk must show that it has every committed entry.
const CONFIRM_TIME: Duration = Duration::from_secs(5);
/// Time in which a state machine must apply at least one waiting entry.
const APPLY_TIME: Duration = Duration::from_secs(10);
/// Time without a commit, while entries wait, after which the disks of a majority count as stalled.
const COMMIT_TIME: Duration = Duration::from_secs(1);

/// The core's state for judging all groups.
#[derive(Default)]
pub(crate) struct Checks {
    is_disk_hung: bool,
    last: Option<Instant>,
    /// The time at which each peer last reported that its disk stalls.
    stalls: SmallMap<NodeId, Instant>,
    /// The time at which each peer last reported that a panic has stopped its replica of a group.
    pub(super) stops: SmallMap<(NodeId, GroupId), Instant>,
}

impl Checks {
    /// The time of the next check.
    pub(crate) fn deadline(&self) -> Instant {
        self.last.map_or(Instant::START, |last| last + CHECK_INTERVAL)
    }

    pub(super) fn note_stall(&mut self, now: Instant, peer: NodeId) {
        self.stalls.insert(peer, now);
    }

    fn observe_syncs(&mut self, current: Duration, last: Duration) {
        self.is_disk_hung = counts_as_hung(self.is_disk_hung, current, last);
    }
}

/// Judges a disk by the time that its `current` sync has taken, and by the duration of the `last`.
pub(crate) fn counts_as_hung(was_hung: bool, current: Duration, last: Duration) -> bool {
    // A disk on which each sync takes very long must not count as healthy between two of them.
    current >= HUNG_AFTER || was_hung && last >= HUNG_AFTER / 2
}

/// The facts beside a group's status from which its verdict follows.
#[derive(Clone, Copy, Default)]
struct Facts {
    /// Whether the disk hangs while a majority works without it.
    is_disk_hung: bool,
    /// Whether a peer has refused this node as a former member.
    is_refused: bool,
    is_duplicate: bool,
    /// Whether the node is a learner here, and a voter in the group that this one follows.
    lacks_vote: bool,
    /// The start of the last read that showed the copy to be current.
    confirmed_at: Option<Instant>,
    trust: Trust,
    is_gated: bool,
}

/// The time since which a condition has held.
#[derive(Default)]
struct Since(Option<Instant>);

impl Since {
    /// Records whether the condition `holds`. Returns whether it has done so for `time`.
    fn lasts(&mut self, holds: bool, now: Instant, time: Duration) -> bool {
        self.0 = holds.then(|| self.0.unwrap_or(now));
        self.0.is_some_and(|since| now.since(since) >= time)
    }
}

/// The recent history of one group.
#[derive(Default)]
pub(crate) struct Vitals {
    has_had_leader: bool,
    /// Whether the node has had its role since it started.
    has_joined: bool,
    applied: Index,
    commit: Index,
    /// Whether the log commits none of its waiting entries.
    is_stuck: bool,
    not_committing: Since,
    leaderless: Since,
    voteless: Since,
    short_of_room: Since,
    not_applying: Since,
    handed_over_at: Option<Instant>,
}

/// Whether the node may be dropping its leader's entries for lack of room.
fn is_short_of_room(NodeStatus { log, disk, .. }: &NodeStatus) -> bool {
    let follows = log.leader.is_some_and(|leader| leader != log.node);
    *disk == Disk::Low && follows && !log.members.is_arbiter(log.node)
}

/// Whether a majority has stored waiting entries, or cannot get them without the leader's disk.
/// `reads_old_log` is whether the leader is reading entries for some follower.
fn is_leader_in_the_way(log: &Status, reads_old_log: bool) -> bool {
    let may_work = |peer: &Peer| {
        let needs_leaders_disk = peer.installs || reads_old_log && peer.matched < log.commit;
        peer.heard && (peer.matched > log.commit || needs_leaders_disk)
    };
    let counts = |node| log.peers.iter().any(|peer| peer.node == node && may_work(peer));
    log.members.quorum().is_quorum(counts)
}

impl Vitals {
    fn judge(&mut self, now: Instant, status: &NodeStatus, facts: Facts) -> Option<Unfit> {
        let log = &status.log;
        let is_arbiter = log.members.is_arbiter(log.node);

        // A low disk takes entries until its reserve is used up, which only a read shows. If all
        // reserves are used up, nothing is committed, and every copy stays current.
        let is_confirmed = facts.confirmed_at.is_some_and(|at| now.since(at) < CONFIRM_TIME);
        let is_out_of_room =
            self.short_of_room.lasts(is_short_of_room(status), now, CONFIRM_TIME) && !is_confirmed;

        let has_leader = log.leader.is_some();
        self.has_had_leader |= has_leader;
        let is_cut_off =
            self.leaderless.lasts(!has_leader, now, CHANGE_TIME) || !self.has_had_leader;

        // A node that joins is no member either, but follows a leader through earlier memberships.
        let is_outside = !log.members.is_empty() && !log.members.contains(log.node);
        let is_removed = is_outside && !has_leader || facts.is_refused && is_cut_off;

        // Operators stop the next node once this one is fit. Later changes of members do not take
        // its vote away, so they need not be finished.
        let has_role = is_arbiter || status.settled_role().is_some() && !facts.lacks_vote;
        self.has_joined |= has_leader && has_role;
        let is_joining = self.voteless.lasts(facts.lacks_vote, now, CHANGE_TIME)
            || !self.has_joined
            || status.role().is_none();

        let has_applied = std::mem::replace(&mut self.applied, log.applied) != log.applied;
        let is_waiting = log.commit > log.applied && !has_applied && !is_arbiter;
        let is_behind = self.not_applying.lasts(is_waiting, now, APPLY_TIME);

        let has_committed = std::mem::replace(&mut self.commit, log.commit) != log.commit;
        let is_pending = log.last > log.commit && !has_committed;
        self.is_stuck = self.not_committing.lasts(is_pending, now, COMMIT_TIME);

        // Faults come first, because another reason would hide them from the ports.
        let reasons = [
            (facts.is_duplicate, Unfit::Duplicate),
            (facts.is_disk_hung, Unfit::DiskHung),
            (is_out_of_room, Unfit::OutOfRoom),
            (facts.trust == Trust::Rejected, Unfit::Differs),
            (facts.is_gated, Unfit::Gated),
            (is_removed, Unfit::Removed),
            (facts.trust == Trust::Unchecked, Unfit::Unchecked),
            (is_cut_off, Unfit::NoLeader),
            (is_joining, Unfit::Joining),
            (is_behind, Unfit::Behind),
        ];
        reasons.into_iter().find_map(|(holds, unfit)| holds.then_some(unfit))
    }

    /// The pause between handovers of the groups that follow this one, if they are due.
    ///
    /// Their leader copies the members from its own replica of this group. A node that has missed its
    /// removal never learns of it, and would keep them from changing for as long as it leads.
    fn pause_of_followers(&self, now: Instant) -> Option<Duration> {
        let time = now.since(self.leaderless.0?);
        // If no node has a leader, each successor hands over in turn.
        (time >= CUT_OFF_TIME).then(|| (time / 2).min(MAX_HANDOVER_PAUSE))
    }
}

impl Core {
    /// Judges all groups, if that is due.
    pub(super) fn check_health(&mut self, now: Instant) {
        if now < self.checks.deadline() {
            return;
        }
        self.checks.last = Some(now);
        let (current, last) = self.shared.journal.sync_times();
        self.checks.observe_syncs(current, last);
        if current >= STALL_TIME || self.checks.is_disk_hung {
            self.report_to_peers(kind::STALL, &());
        }
        for group in self.groups.iter().filter(|group| group.stopped.is_some()) {
            self.report_to_peers(kind::STOPPED, &group.own.group);
        }

        for slot in (0..self.groups.len()).map(GroupSlot) {
            let Some(status) = self.groups[slot.0].status.clone() else { continue };
            if is_short_of_room(&status) {
                self.confirm_copy(now, slot);
            }
            if self.judge(now, slot, &status).is_some_and(Unfit::is_local_fault) {
                self.give_up_leadership(now, slot, &status, Duration::ZERO);
            } else if let Some(cluster) = self.followers.followed_by(slot)
                && let Some(pause) = self.groups[cluster.0].vitals.pause_of_followers(now)
            {
                self.give_up_leadership(now, slot, &status, pause);
            }
        }
    }

    /// Changes the trust in the replica at `slot`, with the verdict that follows from it.
    pub(crate) fn set_trust(&mut self, now: Instant, slot: GroupSlot, trust: Trust) {
        let group = self.input(slot);
        group.own.trust = trust;
        let Some(status) = group.status.clone() else { return };
        if self.judge(now, slot, &status).is_some_and(Unfit::is_local_fault) {
            self.give_up_leadership(now, slot, &status, Duration::ZERO);
        }
    }

    /// Publishes and returns the verdict on the group at `slot`, whose status is `status`.
    pub(super) fn judge(
        &mut self,
        now: Instant,
        slot: GroupSlot,
        status: &NodeStatus,
    ) -> Option<Unfit> {
        let votes_in = |other: GroupSlot| {
            let member = self.groups[other.0].own.members.member(status.log.node);
            member.is_some_and(|member| member.seat == MemberRole::Voter)
        };
        let facts = Facts {
            // Without a working majority no node can write, so a client gains nothing elsewhere.
            is_disk_hung: self.checks.is_disk_hung && self.has_working_majority(now, slot),
            is_refused: self.shared.net.contacts.is_refused.load(Relaxed),
            is_duplicate: self.shared.net.duplicates.is_refused(),
            lacks_vote: status.role() == Some(MemberRole::Learner)
                && self.followers.followed_by(slot).is_some_and(votes_in),
            confirmed_at: self.groups[slot.0].own.freshness.as_of,
            trust: self.groups[slot.0].own.trust,
            is_gated: matches!(self.groups[slot.0].user.gate(), Gate::Closed | Gate::Compacting),
        };

        let has_stopped_everywhere = self.has_stopped_everywhere(now, slot);
        let group = &mut self.groups[slot.0];
        let verdict = group.vitals.judge(now, status, facts);
        // A stop outlasts every other reason, and none may hide it.
        let verdict = if group.stopped.is_some() { Some(Unfit::Stopped) } else { verdict };
        let health = &group.own.published_state.as_ref()?.health;
        let before = health.publish(verdict);
        health.set_disk_hung(self.checks.is_disk_hung);
        health.set_stopped_everywhere(has_stopped_everywhere);
        let [before, fault] =
            [before, verdict].map(|any| any.filter(|unfit| unfit.is_local_fault()));
        match fault {
            _ if fault == before => {}
            Some(fault) => warn!(group = %group.own.group, "clients are sent away: {fault}"),
            None => info!(group = %group.own.group, "clients are served again"),
        }
        verdict
    }

    fn report_to_peers(&self, kind: u8, body: &impl Serialize) {
        for link in self.shared.links.values() {
            link.outbox.push_control(kind, body);
        }
    }

    /// Whether panics have left the group at `slot` without a majority of working replicas.
    fn has_stopped_everywhere(&self, now: Instant, slot: GroupSlot) -> bool {
        let group = &self.groups[slot.0];
        let me = self.shared.net.me;
        let has_stopped = |node: NodeId| match self.checks.stops.get(&(node, group.own.group)) {
            Some(at) => now.since(*at) < STALL_TIME,
            None => node == me && group.stopped.is_some(),
        };
        let is_up = |node: NodeId| {
            node == me || self.shared.links.get(&node).is_some_and(|link| link.session.is_some())
        };
        let members = &group.own.members;
        members.iter().any(|member| has_stopped(member.node))
            && !members.quorum().is_quorum(|node| is_up(node) && !has_stopped(node))
    }

    /// Whether the connected peers that report no stall are a majority of the group at `slot`.
    fn has_working_majority(&self, now: Instant, slot: GroupSlot) -> bool {
        let own = &self.groups[slot.0].own;
        own.members.quorum().is_quorum(|node| {
            self.shared.links.get(&node).is_some_and(|link| link.session.is_some())
                && !own.strange.contains(&node)
                && self.checks.stalls.get(&node).is_none_or(|at| now.since(*at) >= STALL_TIME)
        })
    }

    /// Whether the disks of a majority stall. A leader with a stalled disk then keeps its role, and
    /// still confirms reads. A successor would need the durable votes of a majority.
    pub(super) fn lacks_working_disks(&self, now: Instant, slot: GroupSlot) -> bool {
        if !self.has_working_majority(now, slot) {
            return true;
        }

        // Waiting entries show a stall sooner than the peers' reports.
        let group = &self.groups[slot.0];
        let reads_old_log = || group.log.holds_log_read() || self.shared.old_log.has(slot);
        group.vitals.is_stuck
            && !group.log.status().is_some_and(|log| is_leader_in_the_way(&log, reads_old_log()))
    }

    /// Hands over a group, at least `min_pause` after the last attempt. With a fault, its ports
    /// refuse what other nodes pass on to the leader.
    fn give_up_leadership(
        &mut self,
        now: Instant,
        slot: GroupSlot,
        status: &NodeStatus,
        min_pause: Duration,
    ) {
        let is_futile = self.checks.is_disk_hung && self.lacks_working_disks(now, slot);
        let group = &mut self.groups[slot.0];
        let may_hand_over =
            !group.own.keeps_leadership && !group.log.others().is_empty() && !is_futile;
        let pause = group.stopped.as_ref().map(|stopped| stopped.handover_pause(now));
        let pause = pause.unwrap_or_default().max(min_pause).max(HANDOVER_INTERVAL);
        let is_due = group.vitals.handed_over_at.is_none_or(|at| now.since(at) >= pause);
        if status.log.role == Role::Leader && may_hand_over && is_due {
            group.vitals.handed_over_at = Some(now);
            self.metrics.stall_handovers.inc();
            self.ask(now, slot, Request::Transfer(None));
        }
    }
}

#[cfg(test)]
mod tests;
