//! Group membership: as of the newest snapshot, and as changed by later entries (Raft §6).
//!
//! A membership takes effect as soon as its entry is in the log, committed or not. If the entry is
//! replaced, the previous membership applies again.

use alloc::collections::VecDeque;
use alloc::sync::Arc;

use synod_consensus::{Batch, Change, Index, Member, MemberRole, Membership, Refusal};
use synod_engine::NodeId;
use synod_engine::quorum::Quorum;

use crate::{Standing, Successor};

/// The memberships in the log, each with the index at which it takes effect.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Members {
    /// Never empty. The first is the newest snapshot's membership, or the founding one.
    known: VecDeque<(Index, Arc<Membership>)>,
    /// The quorum of the newest membership.
    quorum: Quorum,
    /// Safety rule: whether a joint membership needs both majorities.
    both: bool,
}

impl Members {
    /// Creates the state of a node that belongs to no group yet. `both` is whether a joint
    /// membership needs both majorities.
    pub fn none(both: bool) -> Self {
        let known = VecDeque::from([(Index::ZERO, Arc::default())]);
        Self { known, quorum: Quorum::default(), both }
    }

    /// The newest membership, which is the one in effect.
    pub fn current(&self) -> &Arc<Membership> {
        &self.newest().1
    }

    /// The memberships that may be in force: the newest, and while its entry is not committed, the one
    /// before it.
    pub fn possible(&self, commit: Index) -> impl Iterator<Item = &Arc<Membership>> {
        // Members change one step at a time, so only the newest entry can still be replaced.
        let is_settled = self.since() <= commit;
        self.known.iter().rev().take(if is_settled { 1 } else { 2 }).map(|(_, members)| members)
    }

    /// The index at which the current membership took effect.
    pub fn since(&self) -> Index {
        self.newest().0
    }

    /// The quorum of the current membership.
    pub fn quorum(&self) -> &Quorum {
        &self.quorum
    }

    /// The membership as of `index`, which is not before the newest snapshot.
    pub fn at(&self, index: Index) -> &Arc<Membership> {
        let known = self.known.iter().rev().find(|(since, _)| *since <= index);
        &known.unwrap_or(&self.known[0]).1
    }

    /// The priority of a member, or 0 for a non-member.
    pub fn priority(&self, node: NodeId) -> u8 {
        self.current().member(node).map_or(0, |member| member.priority)
    }

    /// The members that may succeed `leader`: voters that are not leaving and have a non-zero
    /// priority. `standing` gives the progress of each.
    pub fn successors(
        &self,
        leader: NodeId,
        standing: impl Fn(NodeId) -> Option<Standing> + Clone,
    ) -> impl Iterator<Item = Successor> + Clone {
        let may_lead = move |member: &&Member| {
            let votes = matches!(member.seat, MemberRole::Voter | MemberRole::Incoming);
            votes && member.priority > 0 && member.node != leader
        };
        self.current().iter().filter(may_lead).filter_map(move |member| {
            let Member { node, priority, .. } = *member;
            Some(Successor { node, priority, standing: standing(node)? })
        })
    }

    /// Computes the membership after the changes in `changes`. New voters must have caught up with
    /// the log of `leader`, which ends at `last`. Enough voters must respond to commit the change
    /// (Raft's thesis §4.2.1). Arbiters need not catch up, and do not count for the commit.
    /// Fails with [`Refusal::BadChange`], [`Refusal::NotCaughtUp`], or [`Refusal::TooFewVoters`].
    pub fn changed(
        &self,
        changes: &[Change],
        (leader, last): (NodeId, Index),
        standing: impl Fn(NodeId) -> Option<Standing>,
    ) -> Result<Membership, Refusal> {
        let next = self.current().changed(changes).map_err(Refusal::BadChange)?;
        let holds_log = |node: &NodeId| !next.is_arbiter(*node);

        // A lagging new voter is counted in the majority but cannot acknowledge new entries, so
        // commits could stall until it catches up.
        let comes = |node: &NodeId| !self.quorum.contains(*node) && holds_log(node);
        for node in next.quorum().incoming().iter().filter(comes) {
            let standing = standing(node);
            if !standing.is_some_and(|standing| standing.caught_up) {
                let matched = standing.map_or(0, |standing| standing.matched.0);
                return Err(Refusal::NotCaughtUp { node, behind: last.0.saturating_sub(matched) });
            }
        }

        // A change whose quorum does not respond would stop the group, and could not be undone.
        let answers =
            |node| node == leader || standing(node).is_some_and(|standing| standing.is_heard);
        if !next.quorum().is_quorum(|node| holds_log(&node) && answers(node)) {
            return Err(Refusal::TooFewVoters);
        }
        Ok(next)
    }

    /// Adopts the membership in the entry at `index`.
    pub fn adopt(&mut self, index: Index, membership: Arc<Membership>) {
        self.known.push_back((index, membership));
        self.decide();
    }

    /// Removes the memberships from index `from` on. Returns whether the current membership
    /// changed.
    pub fn truncate(&mut self, from: Index) -> bool {
        let before = self.known.len();

        // The first membership comes from a snapshot or the founders, and is never replaced.
        while self.known.len() > 1 && self.since() >= from {
            self.known.pop_back();
        }

        let fell_back = self.known.len() < before;
        if fell_back {
            self.decide();
        }
        fell_back
    }

    /// Accounts for a batch that replaces the log from its first index on. Returns whether the
    /// current membership changed.
    pub fn replaced_by(&mut self, batch: &Batch) -> bool {
        let fell_back = self.truncate(batch.first());
        let Some(membership) = batch.members() else { return fell_back };
        self.adopt(batch.first(), membership.clone());
        true
    }

    /// Replaces the memberships up to `index` with `membership`, from a snapshot that ends there.
    pub fn rebase(&mut self, index: Index, membership: Arc<Membership>) {
        self.known.retain(|(since, _)| *since > index);
        self.known.push_front((index, membership));
        self.decide();
    }

    fn decide(&mut self) {
        // With both majorities required, neither the old nor the new members can decide alone (Raft
        // §6).
        let quorum = self.current().quorum();
        self.quorum = if self.both { quorum } else { Quorum::of(quorum.incoming().clone()) };
    }

    fn newest(&self) -> &(Index, Arc<Membership>) {
        self.known.back().expect("never empty")
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::String;
    use alloc::vec;

    use synod_consensus::{Contact, Epoch, Payload};
    use synod_engine::Incarnation;

    use super::*;

    fn founded(count: u64) -> Arc<Membership> {
        Arc::new(Membership::founded_by(&(1..=count).map(NodeId).collect()))
    }

    fn from(index: u64, count: u64) -> Members {
        let mut members = Members::none(true);
        members.rebase(Index(index), founded(count));
        members
    }

    #[test]
    fn replacing_entries_may_add_or_remove_a_membership() {
        let mut members = from(5, 3);
        let mut counts = |index, payload| {
            let changed = members.replaced_by(&Batch::new(Index(index), Epoch(1), vec![payload]));
            (changed, members.current().quorum().incoming().len())
        };
        assert_eq!(counts(6, Payload::Noop), (false, 3));
        assert_eq!(counts(7, Payload::Members(founded(4))), (true, 4));
        assert_eq!(counts(7, Payload::Members(founded(5))), (true, 5));
        assert_eq!(counts(8, Payload::Noop), (false, 5));
        assert_eq!(counts(7, Payload::Noop), (true, 3));
    }

    #[test]
    fn the_newest_membership_applies_until_its_entry_is_removed() {
        let mut members = from(5, 3);
        members.adopt(Index(8), founded(4));
        members.adopt(Index(12), founded(5));
        assert_eq!((members.quorum().incoming().len(), members.since()), (5, Index(12)));
        assert_eq!(members.at(Index(11)), &founded(4));
        assert_eq!(members.at(Index(5)), &founded(3));
        assert!(!members.truncate(Index(13)));
        assert!(members.truncate(Index(12)));
        assert_eq!((members.quorum().incoming().len(), members.since()), (4, Index(8)));
        assert!(members.truncate(Index(6)));
        assert_eq!(members.current(), &founded(3));
        assert!(!members.truncate(Index(1)), "a snapshot's membership stays");
    }

    /// Nodes 1 to 3 are voters, node 3 with priority 0. Node 4 is a learner.
    fn mixed() -> Members {
        let founder = |node| Member::founder(NodeId(node));
        let members = [
            founder(1),
            Member { priority: 7, ..founder(2) },
            Member { priority: 0, ..founder(3) },
            Member { seat: MemberRole::Learner, ..founder(4) },
        ];
        let mut known = from(0, 1);
        known.adopt(Index(2), Arc::new(Membership::new(members).unwrap()));
        known
    }

    const AT_NINE: Standing = Standing { matched: Index(9), caught_up: true, is_heard: true };

    #[test]
    fn successors_are_known_voters_with_a_priority() {
        let members = mixed();
        assert_eq!([2, 3, 9].map(|node| members.priority(NodeId(node))), [7, 0, 0]);
        let successors = |leader| {
            let knows = |node| (node != NodeId(9)).then_some(AT_NINE);
            members
                .successors(NodeId(leader), knows)
                .map(|successor| (successor.node.0, successor.priority))
        };
        assert!(successors(1).eq([(2, 7)]));
        assert!(successors(2).eq([(1, 1)]));
        assert_eq!(members.successors(NodeId(1), |_| None).count(), 0);
    }

    #[test]
    fn voters_change_once_learners_have_caught_up_and_enough_answer() {
        let members = mixed();
        let changed = |change, standing: fn(NodeId) -> Option<Standing>| {
            let next = members.changed(&[change], (NodeId(1), Index(20)), standing);
            next.map(|next| next.quorum().incoming().len())
        };
        let promote = Change::Promote(NodeId(4));
        assert_eq!(changed(promote.clone(), |_| Some(AT_NINE)), Ok(4));
        let behind = |behind| Err(Refusal::NotCaughtUp { node: NodeId(4), behind });
        let lags = |_| Some(Standing { caught_up: false, ..AT_NINE });
        assert_eq!(changed(promote.clone(), lags), behind(11));
        assert_eq!(changed(promote.clone(), |_| None), behind(20));
        let unresponsive = |_| Some(Standing { is_heard: false, ..AT_NINE });
        assert_eq!(changed(promote, unresponsive), Err(Refusal::TooFewVoters));
        let only_two = |node| (node == NodeId(2)).then_some(AT_NINE);
        assert_eq!(changed(Change::Remove(NodeId(3)), only_two), Ok(2));
        let unchanged = Err(Refusal::BadChange(synod_consensus::BadChange::Unchanged));
        assert_eq!(changed(Change::Promote(NodeId(2)), |_| Some(AT_NINE)), unchanged);
    }

    #[test]
    fn an_arbiter_need_not_catch_up_and_does_not_count_for_the_commit() {
        let contact = Contact {
            incarnation: Incarnation(7),
            address: String::new(),
            client_address: String::new(),
        };
        let add_arbiter = Change::AddArbiter { node: NodeId(3), contact };
        let members = from(0, 2);
        let change = |standing: fn(NodeId) -> Option<Standing>| {
            members.changed(core::slice::from_ref(&add_arbiter), (NodeId(1), Index(20)), standing)
        };
        let all = change(|node| (node == NodeId(2)).then_some(AT_NINE)).unwrap();
        assert_eq!(all.quorum().incoming().len(), 3);
        assert_eq!(
            change(|node| (node == NodeId(3)).then_some(AT_NINE)),
            Err(Refusal::TooFewVoters)
        );
    }

    #[test]
    fn a_snapshot_keeps_the_membership_at_its_index() {
        let mut members = from(0, 3);
        members.adopt(Index(8), founded(4));
        members.adopt(Index(12), founded(5));
        members.rebase(Index(11), founded(4));
        assert_eq!((members.current(), members.at(Index(11))), (&founded(5), &founded(4)));
        assert!(members.truncate(Index(12)));
        assert_eq!(members.current(), &founded(4));
        members.rebase(Index(20), founded(2));
        assert_eq!(members.quorum().incoming().len(), 2);
    }
}
