//! Decides which incarnation ("life") of each peer counts in quorums.
//!
//! A node whose directory was repaired or emptied returns with a new incarnation, and may have lost
//! the old one's promises. If a group's membership names an incarnation, only that one counts while
//! the group has that membership. For a founding member it names none, and the first incarnation
//! seen counts: [`crate::acquaintances`].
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
//! for the node when it opens, and for each group by [`Lives::count`].

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use synod_consensus::Membership;
use synod_engine::{Incarnation, NodeId};

use crate::groups::Place;

/// The incarnations in one group's membership. For a member without one, the first incarnation seen
/// counts.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Lives(BTreeMap<NodeId, Option<Incarnation>>);

impl Lives {
    /// Collects the incarnations that `members` names.
    pub(crate) fn of(members: &Membership) -> Self {
        let life = |contact: &synod_consensus::Contact| contact.incarnation;
        let lives = members.iter();
        Self(lives.map(|member| (member.node, member.contact.as_ref().map(life))).collect())
    }

    /// Whether incarnation `life` of `peer` counts. `first` is the first incarnation of it that was
    /// seen.
    pub(crate) fn count(
        &self,
        peer: NodeId,
        life: Incarnation,
        first: Option<Incarnation>,
    ) -> bool {
        match self.0.get(&peer) {
            Some(Some(named)) => *named == life,
            // A node that never saw the previous incarnation must not count this one either.
            Some(None) => !life.is_newcomer() && first.is_none_or(|first| first == life),
            None => true,
        }
    }
}

/// The incarnations that all groups name, for use in handshakes.
#[derive(Debug)]
pub(crate) struct Admissions(Mutex<Vec<Lives>>);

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
    pub(crate) fn new(groups: Vec<Lives>) -> Self {
        Self(Mutex::new(groups))
    }

    /// Replaces the incarnations of the group at `place`.
    pub(crate) fn learn(&self, place: Place, lives: Lives) {
        self.lock()[place.0] = lives;
    }

    /// Decides whether this incarnation of `peer` may connect.
    pub(crate) fn judge(&self, peer: NodeId, life: Incarnation) -> Admission {
        let groups = self.lock();
        let mut admission = Admission::Open;
        for named in groups.iter().filter_map(|lives| lives.0.get(&peer)) {
            match named {
                Some(named) if *named == life => return Admission::Named,
                Some(named) if admission == Admission::Open => {
                    admission = Admission::Replaced { by: *named };
                }
                Some(_) | None => {}
            }
        }
        let founder = groups.iter().any(|lives| lives.0.get(&peer) == Some(&None));
        if founder && life.is_newcomer() {
            return Admission::Replaced { by: Incarnation(0) };
        }
        if founder { Admission::Open } else { admission }
    }

    /// Whether this incarnation of `peer` counts in the group at `place`.
    pub(crate) fn counts(
        &self,
        place: Place,
        peer: NodeId,
        life: Incarnation,
        first: Option<Incarnation>,
    ) -> bool {
        self.lock()[place.0].count(peer, life, first)
    }

    /// The lock is held only briefly.
    fn lock(&self) -> MutexGuard<'_, Vec<Lives>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use synod_consensus::{Contact, Member};

    use super::*;

    const OLD: Incarnation = Incarnation(7);
    const NEW: Incarnation = Incarnation(8);
    const PEER: NodeId = NodeId(3);

    fn members(named: &[Option<Incarnation>]) -> Lives {
        let founders = [1, 2].map(|node| Member::founder(NodeId(node)));
        let peer = named.iter().map(|life| {
            let contact = life.map(|incarnation| {
                let (address, client_address) = ("there".into(), "there".into());
                Contact { incarnation, address, client_address }
            });
            Member { contact, ..Member::founder(PEER) }
        });
        Lives::of(&Membership::new(founders.into_iter().chain(peer)).unwrap())
    }

    #[test]
    fn the_life_that_the_members_name_counts_and_no_other() {
        let lives = members(&[Some(NEW)]);
        assert!(lives.count(PEER, NEW, Some(OLD)));
        assert!(!lives.count(PEER, OLD, Some(OLD)), "though it was met first");
    }

    #[test]
    fn of_a_founder_the_life_that_was_met_first_counts() {
        let lives = members(&[None]);
        assert!(lives.count(PEER, OLD, Some(OLD)) && !lives.count(PEER, NEW, Some(OLD)));
        assert!(lives.count(PEER, OLD, None));
    }

    /// Nodes 1, 2 and 3 are founding members. 2 and 3 commit, 3 is repaired, 2 stops, and 1 starts
    /// for the first time. Node 1 must not form a majority with the new incarnation of 3, although
    /// it saw no other.
    #[test]
    fn a_founder_that_was_repaired_counts_for_nobody_not_even_who_never_met_it_before() {
        let lives = members(&[None]);
        let repaired = Incarnation::newcomer(5);
        assert!(!lives.count(PEER, repaired, None) && !lives.count(PEER, repaired, Some(repaired)));
        let admissions = Admissions::new(vec![lives]);
        let refused = Admission::Replaced { by: Incarnation(0) };
        assert_eq!(admissions.judge(PEER, repaired), refused);
        admissions.learn(Place(0), members(&[Some(repaired)]));
        assert_eq!(admissions.judge(PEER, repaired), Admission::Named, "until the members name it");
    }

    #[test]
    fn whoever_is_no_member_may_speak() {
        assert!(members(&[]).count(PEER, NEW, Some(OLD)));
        assert!(Lives::default().count(PEER, NEW, None));
    }

    #[test]
    fn the_door_opens_to_whom_any_group_names_and_closes_when_it_names_another() {
        let admissions = Admissions::new(vec![members(&[None]), Lives::default()]);
        assert_eq!(admissions.judge(PEER, NEW), Admission::Open);
        admissions.learn(Place(1), members(&[Some(NEW)]));
        assert_eq!(admissions.judge(PEER, NEW), Admission::Named);
        assert_eq!(admissions.judge(PEER, OLD), Admission::Open, "the first group may mean it");
        admissions.learn(Place(0), members(&[]));
        assert_eq!(admissions.judge(PEER, OLD), Admission::Replaced { by: NEW });
        admissions.learn(Place(1), members(&[None]));
        assert_eq!(admissions.judge(PEER, NEW), Admission::Open, "the change was undone");
    }
}
