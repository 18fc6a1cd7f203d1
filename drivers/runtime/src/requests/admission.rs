//! Admission checks before a request reaches the log: resource limits, and membership changes that
//! would add an unsafe node.

use synod_consensus::{BadChange, Change, Membership, Refusal};
use synod_engine::{Incarnation, NodeId};
use synod_io::panic::tolerate;

use crate::Disk;
use crate::core::effects::{GroupState, Shared};

/// Maximum size of a command that is accepted while the log is flooded by larger ones.
const SMALL_COMMAND_BYTES: usize = 4 << 10;

/// Maximum bytes of records that wait for a low disk. They must fit in the rest of the last segment.
pub(crate) const LOW_UNDURABLE_BYTES: usize = 2 << 20;

#[derive(Clone, Copy)]
pub(crate) enum RequestKind<'a> {
    /// A command, and the function that decides whether it may use the disk reserve.
    Write {
        command: &'a [u8],
        uses_reserve: fn(&[u8]) -> bool,
    },
    Change(&'a [Change]),
    Else,
}

/// The state of a group that the admission checks need.
pub(crate) struct RequestLimits<'a> {
    shared: &'a Shared,
    members: &'a Membership,
    disk: Disk,
    /// The node whose low disk makes this one refuse ordinary writes.
    low_node: Option<NodeId>,
    is_slowed: bool,
    is_disk_hung: bool,
    has_room: bool,
    pub(crate) has_leader: bool,
    /// Whether local reads must wait for a leader's confirmation.
    pub(crate) is_behind: bool,
    /// Whether the state may be wrong, so that clients are refused.
    pub(crate) is_withheld: bool,
}

impl<'a> RequestLimits<'a> {
    /// Collects the state of the group `own`.
    pub(crate) fn of(shared: &'a Shared, own: &'a GroupState, disk: Disk) -> Self {
        let pressure = shared.net.budget.pressure();
        Self {
            shared,
            members: &own.members,
            disk,
            low_node: pressure.low_node(),
            is_disk_hung: own
                .published_state
                .as_ref()
                .is_some_and(|state| state.health.is_disk_hung()),
            is_slowed: pressure.is_slowed(own.group),
            has_room: shared.pool.has_room(own.slot),
            has_leader: own.leader.is_some(),
            is_behind: own.is_behind,
            is_withheld: own.trust.is_withheld(),
        }
    }

    /// The reason to refuse a request, if any. `wait` is the group's number of unanswered requests.
    pub(crate) fn refuse(&self, asks: RequestKind<'_>, wait: usize) -> Option<Refusal> {
        // Every kind of request takes memory until it is answered. Only commands are limited by the
        // disk, so that reads and membership changes still work when it is low.
        if !self.has_room || !self.shared.unanswered.has_room(wait, 1) {
            return Some(Refusal::Busy);
        }

        match asks {
            // Writes pile up while all disks hang. They count twice, so that they leave room for reads.
            RequestKind::Write { .. }
                if self.is_disk_hung && !self.shared.unanswered.has_room(wait, wait) =>
            {
                Some(Refusal::Busy)
            }
            RequestKind::Write { command, uses_reserve } => {
                self.refuse_write(command, uses_reserve)
            }
            RequestKind::Change(changes) => self.check_changes(changes).map(Refusal::BadChange),
            RequestKind::Else => None,
        }
    }

    fn refuse_write(&self, command: &[u8], uses_reserve: fn(&[u8]) -> bool) -> Option<Refusal> {
        // This runs the service's decoder on the core's thread.
        let uses_reserve = |command| tolerate(|| uses_reserve(command)).unwrap_or(false);
        let net = &self.shared.net;
        if let Some(node) = self.low_node
            && (net.budget.pressure().is_exhausted() || !uses_reserve(command))
        {
            return Some(Refusal::DiskFull { node, reserve_bytes: net.limits.disk_reserve_bytes });
        }

        // Renewals and deletions of a slowed service need not wait for its snapshot.
        let is_small = command.len() <= SMALL_COMMAND_BYTES;
        if self.is_slowed && !(is_small && uses_reserve(command)) {
            return Some(Refusal::Busy);
        }

        // Small commands of several groups have room above the limit, so that one group's bulk
        // writes do not make the others busy.
        let max_bytes = match self.disk {
            Disk::Low => net.limits.max_undurable_bytes.min(LOW_UNDURABLE_BYTES),
            Disk::Ample if is_small && net.groups.len() > 1 => {
                net.limits.max_undurable_bytes.saturating_mul(2)
            }
            Disk::Ample => net.limits.max_undurable_bytes,
        };
        (self.shared.journal.undurable_bytes() > max_bytes).then_some(Refusal::Busy)
    }

    fn check_changes(&self, changes: &[Change]) -> Option<BadChange> {
        // An emptied founder has forgotten its votes, and could vote twice in one epoch.
        let known = |node| self.shared.net.first_incarnation(node);
        emptied(changes, self.members, known).map(BadChange::Founder)
    }
}

/// Finds a node that these changes would add or move although it wrongly claims to be a founding
/// member, because its directory was emptied. `known` gives the first incarnation seen of a node. A
/// founding member in `members` must have one.
fn emptied(
    changes: &[Change],
    members: &Membership,
    known: impl Fn(NodeId) -> Option<Incarnation>,
) -> Option<NodeId> {
    let is_founder = |node| members.member(node).is_some_and(|member| member.contact.is_none());
    changes.iter().find_map(|change| match change {
        Change::Add { node, contact } | Change::AddArbiter { node, contact }
            if !contact.incarnation.is_newcomer() =>
        {
            let is_it = match known(*node) {
                Some(first) => first == contact.incarnation,
                None => !is_founder(*node),
            };
            (!is_it).then_some(*node)
        }
        Change::Add { .. }
        | Change::AddArbiter { .. }
        | Change::Promote(_)
        | Change::Demote(_)
        | Change::Remove(_)
        | Change::Prioritise { .. } => None,
    })
}
