//! The groups that a node hosts, and their indexes (`GroupSlot`).
//!
//! The set of groups is fixed at startup. Each has the same index in every per-group list. A group
//! is looked up by id only for outside input: a frame, a record or a request.
//!
//! Next: [`crate::core::group`], the core's state for each group.

use synod_engine::{Engine, GroupId, Sound};

use crate::api::bounds::{HostedDuties, HostedLog, HostedState};
use crate::core::log::{Replay, Replaying};
use crate::startup::service::{Empty, Service};
use crate::{CompareSchedule, Gate, Reply};

/// A group's index in the per-group lists of a node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct GroupSlot(pub(crate) usize);

/// The definition of a group that a node is to host.
pub struct Seed<L: Engine, S> {
    /// The group's id, equal on all nodes that host it.
    pub group: GroupId,
    pub engine: L::Config,
    /// The state machine before the first command.
    pub empty: S,
}

/// A replicated log that keeps all its safety rules, with its type erased.
pub struct SoundLog(pub(crate) Box<dyn Replay>);

impl SoundLog {
    /// Creates a log of type `L`. Each crate that calls this compiles the log and its codecs.
    pub fn new<L: HostedLog + Engine<Rules = Sound>>(config: L::Config) -> Self {
        Self(Box::new(Replaying(L::new(config))))
    }
}

/// The definition of a group, with the types of its log and state machine erased.
pub struct AnySeed {
    pub(crate) group: GroupId,
    pub(crate) log: Box<dyn Replay>,
    pub(crate) service: Box<dyn Service>,
    /// The names of the service and of its log.
    pub(crate) names: Option<(String, String)>,
    /// The group whose membership this one copies.
    pub(crate) follows: Option<GroupId>,
    /// Whether leadership is transferred only on request.
    pub(crate) keeps_leadership: bool,
    pub(crate) has_secrets: bool,
    pub(crate) compare: CompareSchedule,
    pub(crate) gate: Gate,
    /// Selects the commands that pass a gate which is not open.
    pub(crate) is_exempt: fn(&[u8]) -> bool,
}

impl AnySeed {
    /// Erases the group's types. Replies go to `R`.
    pub fn new<L, S, R>(seed: Seed<L, S>) -> Self
    where
        L: HostedLog + Engine<Rules = Sound>,
        S: HostedState,
        R: Reply<S>,
    {
        Self::with_duties::<L, S, R, ()>(seed)
    }

    /// Like `new`, for a service whose leader has [duties](synod_replica::Duties).
    pub fn with_duties<L, S, R, D>(seed: Seed<L, S>) -> Self
    where
        L: HostedLog + Engine<Rules = Sound>,
        S: HostedState,
        R: Reply<S>,
        D: HostedDuties<S>,
    {
        let Seed { group, engine, empty } = seed;
        Self::on_log::<S, R, D>(group, SoundLog::new::<L>(engine), empty)
    }

    /// Like [`with_duties`](Self::with_duties), for a log that is chosen at run time. The calling
    /// crate compiles no code of the log.
    pub fn on_log<S, R, D>(group: GroupId, log: SoundLog, empty: S) -> Self
    where
        S: HostedState,
        R: Reply<S>,
        D: HostedDuties<S>,
    {
        let service = Box::new(Empty::<S, R, D>::new(empty));
        Self::of(group, log.0, service)
    }

    pub(crate) fn of(group: GroupId, log: Box<dyn Replay>, service: Box<dyn Service>) -> Self {
        let compare = CompareSchedule::default();
        Self {
            group,
            log,
            service,
            names: None,
            follows: None,
            keeps_leadership: false,
            has_secrets: false,
            compare,
            gate: Gate::Open,
            is_exempt: |_| false,
        }
    }

    /// Names the group's `service` and the `log` that it runs on. The directory stores both and
    /// refuses others for this group. A node may start without a named group. The group's data is
    /// kept until the node starts with it again.
    pub fn named(self, service: &str, log: &str) -> Self {
        Self { names: Some((service.to_owned(), log.to_owned())), ..self }
    }

    /// Makes the group copy the membership of another group of this node, as soon as it has a
    /// leader. Additions, removals and replacements are repeated here automatically.
    ///
    /// If the group is new in an existing directory, this node does not found it. The node waits
    /// until it is added, or is [given](crate::AnyNode::found) the founding members.
    pub fn follows(self, other: GroupId) -> Self {
        Self { follows: Some(other), ..self }
    }

    /// Keeps the node from transferring this group's leadership when its disk is low, stalls or
    /// fails. A transfer ends the [lease](crate::NodeStatus::lease) early, which is unsafe if work
    /// outside the log relies on it. A node that must stop leaves its lease to expire.
    pub fn keeps_leadership(self) -> Self {
        Self { keeps_leadership: true, ..self }
    }

    /// Sets the times at which this node has the group's replicas compared. It applies to a state
    /// machine with a [digest](synod_consensus::StateMachine::digest_version).
    pub fn compared(self, compare: CompareSchedule) -> Self {
        Self { compare, ..self }
    }

    /// Makes a panic of the state machine stop only this group, and not the node. The caller must
    /// follow the group's [health](crate::Handle::health). An [engine](Self::engine) stops together
    /// with the group that it [follows](Self::follows).
    pub fn contains_panics(mut self) -> Self {
        self.log.contain_panics();
        self.service.contain_panics();
        self
    }

    /// Keeps the group's steps out of the log at every level, because its commands hold secrets.
    pub fn with_secrets(self, has_secrets: bool) -> Self {
        Self { has_secrets, ..self }
    }

    /// Keeps the group from serving until its [gate is opened](crate::NodeControl::set_gate).
    pub fn gated(self) -> Self {
        Self { gate: Gate::Holding, ..self }
    }

    /// Lets the commands that `is_exempt` selects pass the [gate](Self::gated).
    pub fn exempting(self, is_exempt: fn(&[u8]) -> bool) -> Self {
        Self { is_exempt, ..self }
    }

    pub fn group(&self) -> GroupId {
        self.group
    }
}

/// All groups of a node, sorted by id.
#[derive(Clone, Debug)]
pub(crate) struct Groups(Vec<GroupId>);

impl Groups {
    /// Sorts the groups. `None` if there are none or an id is repeated.
    pub(crate) fn new(mut groups: Vec<GroupId>) -> Option<Self> {
        groups.sort_unstable();
        let names = groups.len();
        groups.dedup();
        (names > 0 && groups.len() == names).then_some(Self(groups))
    }

    pub(crate) fn slot(&self, group: GroupId) -> Option<GroupSlot> {
        self.0.binary_search(&group).ok().map(GroupSlot)
    }

    /// The id of the group at `slot`.
    pub(crate) fn name(&self, slot: GroupSlot) -> GroupId {
        self.0[slot.0]
    }

    /// All groups, in index order.
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = GroupId> + '_ {
        self.0.iter().copied()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_found_by_id_and_ids_are_unique() {
        let groups = Groups::new(vec![GroupId(7), GroupId(2)]).unwrap();
        assert_eq!(
            (groups.slot(GroupId(2)), groups.slot(GroupId(7))),
            (Some(GroupSlot(0)), Some(GroupSlot(1)))
        );
        assert_eq!(groups.slot(GroupId(3)), None);
        assert!(Groups::new(vec![GroupId(1), GroupId(1)]).is_none());
        assert!(Groups::new(Vec::new()).is_none());
    }
}
