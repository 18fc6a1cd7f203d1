//! Decides which incarnation of each peer counts in quorums.
//!
//! A node whose directory was repaired or emptied returns with a new incarnation, and may have lost
//! the old one's promises. If a group's membership names an incarnation, only that one counts while
//! the group has that membership. For a founding member it names none, and the first incarnation
//! seen counts: [`crate::storage::known_peers`].
//!
//! A node that knows the leader refuses other incarnations and non-members, and sends them the
//! reason. A node without a leader accepts both, because the membership may have changed while it
//! was away. It drops only those of their messages that would count in a quorum
//! ([`Message::counts`](synod_engine::Message::counts)). A leader is followed whatever its
//! incarnation. Another incarnation that claims to be a founding member is always refused: it is
//! obsolete or its directory was emptied, and with one vote it would lead with an empty log.
//! Therefore only a [newcomer](synod_engine::Incarnation::is_newcomer) can be added as a member.
//!
//! All groups share a link but may name different incarnations. A link is therefore checked twice:
//! for the node when it opens, and for each group by [`Incarnations::count`].

use std::sync::{Mutex, MutexGuard};

use synod_consensus::Membership;
use synod_engine::{Incarnation, NodeId, SmallMap};
use synod_founding::Regard;
use synod_io::sync::lock;

use crate::api::groups::GroupSlot;

/// The incarnations in one group's membership. For a member without one, the first incarnation seen
/// counts.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Incarnations(SmallMap<NodeId, Option<Incarnation>>);

impl Incarnations {
    /// Collects the incarnations that `members` names.
    pub(crate) fn of(members: &Membership) -> Self {
        let incarnation = |contact: &synod_consensus::Contact| contact.incarnation;
        let incarnations = members.iter();
        Self(
            incarnations
                .map(|member| (member.node, member.contact.as_ref().map(incarnation)))
                .collect(),
        )
    }

    /// Whether `incarnation` of `peer` counts. `first` is the first incarnation of it that was
    /// seen.
    pub(crate) fn count(
        &self,
        peer: NodeId,
        incarnation: Incarnation,
        first: Option<Incarnation>,
    ) -> bool {
        match self.0.get(&peer) {
            Some(Some(named)) => *named == incarnation,
            // A node that never saw the previous incarnation must not count this one either.
            Some(None) => {
                !incarnation.is_newcomer() && first.is_none_or(|first| first == incarnation)
            }
            None => true,
        }
    }
}

/// The incarnations that all groups name, for use in handshakes.
#[derive(Debug)]
pub(crate) struct Admissions(Mutex<Vec<Incarnations>>);

/// The verdict on a connecting peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Admission {
    /// A group's membership names this incarnation.
    Named,
    /// The groups that have the peer as a member name another incarnation.
    Replaced {
        /// The incarnation that counts; 0 for an unknown founding incarnation.
        by: Incarnation,
    },
    /// No group decides: the first incarnation seen counts.
    Open,
}

impl Admissions {
    /// Starts with the incarnations of each group, in group order.
    pub(crate) fn new(groups: Vec<Incarnations>) -> Self {
        Self(Mutex::new(groups))
    }

    /// Replaces the incarnations of the group at `slot`.
    pub(crate) fn learn(&self, slot: GroupSlot, incarnations: Incarnations) {
        self.lock()[slot.0] = incarnations;
    }

    /// Decides whether this incarnation of `peer` may connect.
    pub(crate) fn check(&self, peer: NodeId, incarnation: Incarnation) -> Admission {
        let groups = self.lock();
        let mut admission = Admission::Open;
        for named in groups.iter().filter_map(|incarnations| incarnations.0.get(&peer)) {
            match named {
                Some(named) if *named == incarnation => return Admission::Named,
                Some(named) if admission == Admission::Open => {
                    admission = Admission::Replaced { by: *named };
                }
                Some(_) | None => {}
            }
        }
        let founder = groups.iter().any(|incarnations| incarnations.0.get(&peer) == Some(&None));
        if founder && incarnation.is_newcomer() {
            return Admission::Replaced { by: Incarnation(0) };
        }
        if founder { Admission::Open } else { admission }
    }

    /// Whether this incarnation of `peer` counts in the group at `slot`.
    pub(crate) fn counts(
        &self,
        slot: GroupSlot,
        peer: NodeId,
        incarnation: Incarnation,
        first: Option<Incarnation>,
    ) -> bool {
        self.lock()[slot.0].count(peer, incarnation, first)
    }

    /// The place of `peer` among the members of the cluster, which are those of the first group.
    pub(crate) fn regard(&self, peer: NodeId) -> Regard {
        match &self.lock()[0].0 {
            members if members.is_empty() => Regard::Unknown,
            members if members.contains_key(&peer) => Regard::Member,
            _ => Regard::Outsider,
        }
    }

    /// The members of the cluster. Empty unless this incarnation of `node` is one of them.
    pub(crate) fn members_with(&self, node: NodeId, incarnation: Incarnation) -> Vec<NodeId> {
        let cluster = &self.lock()[0];
        let is_member = cluster.0.contains_key(&node) && cluster.count(node, incarnation, None);
        cluster.0.keys().copied().filter(|_| is_member).collect()
    }

    /// The members of the cluster whose incarnation the membership does not name.
    pub(crate) fn founders(&self) -> Vec<NodeId> {
        self.lock()[0]
            .0
            .iter()
            .filter(|(_, named)| named.is_none())
            .map(|(node, _)| *node)
            .collect()
    }

    /// The lock is held only briefly.
    fn lock(&self) -> MutexGuard<'_, Vec<Incarnations>> {
        lock(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use synod_consensus::{Contact, Member};

    use super::*;

    const OLD: Incarnation = Incarnation(7);
    const NEW: Incarnation = Incarnation(8);
    const PEER: NodeId = NodeId(3);

    fn members(named: &[Option<Incarnation>]) -> Incarnations {
        let founders = [1, 2].map(|node| Member::founder(NodeId(node)));
        let peer = named.iter().map(|named| {
            let contact = named.map(|incarnation| {
                let (address, client_address) = ("there".into(), "there".into());
                Contact { incarnation, address, client_address }
            });
            Member { contact, ..Member::founder(PEER) }
        });
        Incarnations::of(&Membership::new(founders.into_iter().chain(peer)).unwrap())
    }

    #[test]
    fn only_the_incarnation_in_the_membership_counts() {
        let incarnations = members(&[Some(NEW)]);
        assert!(incarnations.count(PEER, NEW, Some(OLD)));
        assert!(!incarnations.count(PEER, OLD, Some(OLD)), "though it was met first");
    }

    #[test]
    fn the_first_incarnation_of_a_founder_counts() {
        let incarnations = members(&[None]);
        assert!(
            incarnations.count(PEER, OLD, Some(OLD)) && !incarnations.count(PEER, NEW, Some(OLD))
        );
        assert!(incarnations.count(PEER, OLD, None));
    }

    /// Nodes 1, 2 and 3 are founding members. Nodes 2 and 3 commit, node 3 is repaired, node 2
    /// stops, and node 1 starts for the first time. Node 1 must not form a majority with the new
    /// incarnation of 3, although it saw no other.
    #[test]
    fn a_repaired_founder_does_not_count_even_at_first_contact() {
        let incarnations = members(&[None]);
        let repaired = Incarnation::newcomer(5);
        assert!(
            !incarnations.count(PEER, repaired, None)
                && !incarnations.count(PEER, repaired, Some(repaired))
        );
        let admissions = Admissions::new(vec![incarnations]);
        let refused = Admission::Replaced { by: Incarnation(0) };
        assert_eq!(admissions.check(PEER, repaired), refused);
        admissions.learn(GroupSlot(0), members(&[Some(repaired)]));
        assert_eq!(admissions.check(PEER, repaired), Admission::Named, "until the members name it");
    }

    #[test]
    fn messages_of_non_members_are_not_filtered() {
        assert!(members(&[]).count(PEER, NEW, Some(OLD)));
        assert!(Incarnations::default().count(PEER, NEW, None));
    }

    #[test]
    fn a_peer_is_admitted_while_any_group_names_its_incarnation() {
        let admissions = Admissions::new(vec![members(&[None]), Incarnations::default()]);
        assert_eq!(admissions.check(PEER, NEW), Admission::Open);
        admissions.learn(GroupSlot(1), members(&[Some(NEW)]));
        assert_eq!(admissions.check(PEER, NEW), Admission::Named);
        assert_eq!(admissions.check(PEER, OLD), Admission::Open, "the first group may mean it");
        admissions.learn(GroupSlot(0), members(&[]));
        assert_eq!(admissions.check(PEER, OLD), Admission::Replaced { by: NEW });
        admissions.learn(GroupSlot(1), members(&[None]));
        assert_eq!(admissions.check(PEER, NEW), Admission::Open, "the change was undone");
    }
}
