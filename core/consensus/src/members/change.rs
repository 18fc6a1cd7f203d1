//! Membership changes. A change of at most one voter applies directly (Raft thesis §4.1). Larger
//! changes go through a joint membership, which the leader leaves automatically once it is
//! committed (Raft §6).

use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};
use synod_engine::NodeId;

use super::{Contact, DEFAULT_PRIORITY, MAX_MEMBERS, Member, MemberRole, Membership};

/// A membership change that an operator requests.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Change {
    /// Adds a node as a learner. An existing member that moved with its data directory keeps its
    /// role and gets the new contact.
    Add {
        /// The node to add.
        node: NodeId,
        /// The node's incarnation and addresses.
        contact: Contact,
    },
    /// A learner that has caught up becomes a voter.
    Promote(NodeId),
    /// A voter becomes a learner.
    Demote(NodeId),
    /// Removes a member.
    Remove(NodeId),
    /// A member gets another priority.
    Prioritise {
        /// The member.
        node: NodeId,
        /// The member's new priority.
        priority: u8,
    },
    /// Adds a node as an arbiter. An arbiter cannot change its role until it is removed.
    AddArbiter {
        /// The node to add.
        node: NodeId,
        /// The node's incarnation and addresses.
        contact: Contact,
    },
}

/// The reason why a change is invalid. Retrying fails until the membership changes.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum BadChange {
    /// The change has no effect: it was already made, or never needed.
    Unchanged,
    /// No such member.
    NoMember(NodeId),
    /// The node is already a member under another incarnation. Remove it first.
    IsMember(NodeId),
    /// There would be no voter left that may lead.
    NoVoters,
    /// More members, or a longer address, than the bounds allow.
    TooMany,
    /// A voter would continue under another incarnation, which makes it a different voter. Remove
    /// it first, and promote the new incarnation once the removal is committed.
    OtherLife(NodeId),
    /// The node claims to be a founding member, but its data directory is not that member's.
    /// Drivers report this error, because they track incarnations. A
    /// [newcomer](synod_engine::Incarnation::is_newcomer) can be added.
    Founder(NodeId),
    /// An arbiter cannot be added or removed together with other voters, and no member can change
    /// to or from that role.
    Arbiter(NodeId),
    /// The voters that store the log would not be a majority, so nothing could be committed.
    TooManyArbiters,
    /// This kind of log does not support arbiters.
    NoArbiters,
    /// The node runs a version without arbiters, or does not respond. Drivers report this error.
    TooOld(NodeId),
}

impl Change {
    /// Whether this change adds an arbiter.
    #[must_use]
    pub fn adds_arbiter(&self) -> bool {
        matches!(self, Self::AddArbiter { .. })
    }
}

impl Membership {
    /// Applies `changes` together. Returns the target membership if at most one voter is added or
    /// removed, and otherwise the joint membership that leads to it.
    ///
    /// # Errors
    /// [`BadChange`]. Changes that are already in effect are ignored, unless all of them are.
    pub fn changed(&self, changes: &[Change]) -> Result<Self, BadChange> {
        let mut members = self.0.clone();
        for change in changes {
            apply_change(&mut members, change)?;
        }
        let next = Self::sorted(members);
        if next == *self {
            return Err(BadChange::Unchanged);
        }

        // Only a leader can change the membership, so a group without one could never be repaired.
        let before = self.quorum().incoming().clone();
        let after = next.quorum().incoming().clone();
        let may_lead = |node| next.member(node).is_some_and(|member| member.priority > 0);
        if !after.iter().any(may_lead) {
            return Err(BadChange::NoVoters);
        }

        // If the voters differ by one, every old majority overlaps every new one (Raft thesis
        // §4.1). Otherwise each could elect its own leader, so a joint step is needed (§4.3).
        let added = after.iter().filter(|node| !before.contains(*node)).count();
        let removed = before.iter().filter(|node| !after.contains(*node)).count();
        let is_direct = added + removed <= 1;

        // An arbiter has no log to bring into another role, and the joint roles cannot express an
        // arbiter that joins or leaves.
        if let Some(node) = self.misplaced_arbiter(&next, is_direct) {
            return Err(BadChange::Arbiter(node));
        }
        let next = if is_direct { next } else { self.towards(&next) };

        // Arbiters enlarge the majority but store nothing. The others must be able to commit.
        if !next.quorum().is_quorum(|node| !next.is_arbiter(node)) {
            return Err(BadChange::TooManyArbiters);
        }

        // These checks apply to the joint membership, which still lists the leaving voters.
        if let Some(node) = self.replaced_voter(&next) {
            return Err(BadChange::OtherLife(node));
        }
        if next.0.len() > MAX_MEMBERS {
            return Err(BadChange::TooMany);
        }
        Ok(next)
    }

    /// Finds a voter whose id votes under another incarnation in `next`. Majorities count ids, so
    /// they would treat the two incarnations as the same voter.
    fn replaced_voter(&self, next: &Self) -> Option<NodeId> {
        let before = self.quorum();
        let after = next.quorum();
        let continues = |member: &&Member| {
            next.member(member.node).is_none_or(|later| member.continues_as(later))
        };
        let mut replaced = self.0.iter().filter(|member| !continues(member));
        let decides = |node| before.contains(node) && after.contains(node);
        replaced.find(|member| decides(member.node)).map(|member| member.node)
    }

    /// Finds a node that changes to or from the arbiter role, or an arbiter that is added or
    /// removed although `may_move` is false.
    fn misplaced_arbiter(&self, next: &Self, may_move: bool) -> Option<NodeId> {
        let mut arbiters =
            self.0.iter().chain(&next.0).filter(|member| member.seat == MemberRole::Arbiter);
        let is_misplaced = |node| match (self.member(node), next.member(node)) {
            (Some(before), Some(after)) => before.seat != after.seat,
            (None, _) | (_, None) => !may_move,
        };
        arbiters.find(|member| is_misplaced(member.node)).map(|member| member.node)
    }

    /// The joint membership between this one and `next`.
    fn towards(&self, next: &Self) -> Self {
        let votes = |member: Option<&Member>| {
            member.is_some_and(|member| {
                matches!(member.seat, MemberRole::Voter | MemberRole::Arbiter)
            })
        };
        let stays = next.0.iter().map(|member| {
            let seat = match (votes(self.member(member.node)), votes(Some(member))) {
                (true, true) => member.seat,
                (false, true) => MemberRole::Incoming,
                (true, false) => MemberRole::Demoted,
                (false, false) => MemberRole::Learner,
            };
            Member { seat, ..member.clone() }
        });

        // A removed voter counts among the old voters until the joint step ends. A removed learner
        // counts nowhere, and leaves at once.
        let leaves = self.0.iter().filter(|member| {
            member.seat == MemberRole::Voter && next.member(member.node).is_none()
        });
        let leaves = leaves.map(|member| Member { seat: MemberRole::Outgoing, ..member.clone() });
        Self::sorted(stays.chain(leaves).collect())
    }
}

/// Applies one change. Does nothing if the change is already in effect.
fn apply_change(members: &mut Vec<Member>, change: &Change) -> Result<(), BadChange> {
    let position = |node: NodeId| members.iter().position(|member| member.node == node);
    match change {
        Change::Add { node, contact } => {
            let contact = Some(contact.clone());

            // A voter with an empty log would enlarge the majority before it can help to commit. A
            // new member therefore catches up without a vote (Raft thesis §4.2.1).
            let seat = MemberRole::Learner;
            enter(members, Member { node: *node, seat, priority: DEFAULT_PRIORITY, contact })?;
        }
        Change::AddArbiter { node, contact } => {
            let contact = Some(contact.clone());
            enter(
                members,
                Member { node: *node, seat: MemberRole::Arbiter, priority: 0, contact },
            )?;
        }
        Change::Remove(node) => {
            if let Some(position) = position(*node) {
                members.remove(position);
            }
        }
        Change::Promote(node) => {
            let position = position(*node).ok_or(BadChange::NoMember(*node))?;
            members[position].seat = MemberRole::Voter;
        }
        Change::Demote(node) => {
            let position = position(*node).ok_or(BadChange::NoMember(*node))?;
            members[position].seat = MemberRole::Learner;
        }
        Change::Prioritise { node, priority } => {
            let position = position(*node).ok_or(BadChange::NoMember(*node))?;

            // An arbiter has no log to lead with, so its priority stays 0.
            if members[position].seat == MemberRole::Arbiter {
                return Err(BadChange::Arbiter(*node));
            }
            members[position].priority = *priority;
        }
    }
    Ok(())
}

/// Adds a member, or updates the contact of an existing one.
fn enter(members: &mut Vec<Member>, newcomer: Member) -> Result<(), BadChange> {
    let node = newcomer.node;
    match members.iter_mut().find(|member| member.node == node) {
        // Another data directory has none of the member's votes and entries.
        Some(member) if !member.continues_as(&newcomer) => Err(BadChange::IsMember(node)),
        Some(member)
            if (member.seat == MemberRole::Arbiter) != (newcomer.seat == MemberRole::Arbiter) =>
        {
            Err(BadChange::Arbiter(node))
        }
        Some(_) if newcomer.contact.as_ref().is_some_and(Contact::is_too_long) => {
            Err(BadChange::TooMany)
        }
        Some(member) => {
            member.contact = newcomer.contact;
            Ok(())
        }
        None if newcomer.contact.as_ref().is_some_and(Contact::is_too_long) => {
            Err(BadChange::TooMany)
        }
        None => {
            members.push(newcomer);
            Ok(())
        }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Add { node, .. } => write!(f, "add {node}"),
            Self::Promote(node) => write!(f, "promote {node}"),
            Self::Demote(node) => write!(f, "demote {node}"),
            Self::Remove(node) => write!(f, "remove {node}"),
            Self::Prioritise { node, priority } => write!(f, "priority {priority} for {node}"),
            Self::AddArbiter { node, .. } => write!(f, "add {node} as an arbiter"),
        }
    }
}

impl fmt::Display for BadChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unchanged => write!(f, "the membership already has this change"),
            Self::NoMember(node) => write!(f, "{node} is no member"),
            Self::IsMember(node) => {
                write!(f, "{node} is a member under another incarnation")
            }
            Self::NoVoters => write!(f, "the change would leave no voter that may lead"),
            Self::TooMany => write!(
                f,
                "the change exceeds the limit on the number of members or the length of an address"
            ),
            Self::OtherLife(node) => write!(
                f,
                "{node} is a voter under another incarnation: remove it, then add and promote the new one"
            ),
            Self::Founder(node) => write!(
                f,
                "{node} takes itself for a founder, and its directory is not the founder's: it was emptied; \
                 stop it, run `synod repair --force` there, and start it again"
            ),
            Self::Arbiter(node) => write!(
                f,
                "{node} is or would become an arbiter: add or remove an arbiter in a change of its own; its role cannot change"
            ),
            Self::TooManyArbiters => {
                write!(
                    f,
                    "the voters that hold the log would not be a majority, so no entry could be committed"
                )
            }
            Self::NoArbiters => write!(f, "this kind of log has no arbiters; Raft has"),
            Self::TooOld(node) => write!(
                f,
                "{node} does not answer, or runs a version without arbiters: upgrade and start all members first"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;
    use alloc::vec;

    use synod_engine::Incarnation;

    use super::*;

    fn founded(ids: &[u64]) -> Membership {
        Membership::founded_by(&ids.iter().copied().map(NodeId).collect())
    }

    fn add(node: u64) -> Change {
        add_at(node, Incarnation::newcomer(node), "there")
    }

    fn add_at(node: u64, incarnation: Incarnation, address: &str) -> Change {
        let (address, client_address) = (address.into(), "here".into());
        Change::Add {
            node: NodeId(node),
            contact: Contact { incarnation, address, client_address },
        }
    }

    #[test]
    fn a_single_voter_is_added_or_removed_directly() {
        let three = founded(&[1, 2, 3]);
        let with_learner = three.changed(&[add(4)]).unwrap();
        assert_eq!(with_learner.to_string(), "{n1,n2,n3,n4~}");
        assert_eq!(with_learner.quorum(), three.quorum());
        let four = with_learner.changed(&[Change::Promote(NodeId(4))]).unwrap();
        assert_eq!((four.to_string().as_str(), four.is_joint()), ("{n1,n2,n3,n4}", false));
        let without = four.changed(&[Change::Remove(NodeId(2))]).unwrap();
        assert_eq!(without.to_string(), "{n1,n3,n4}");
        let demoted = without.changed(&[Change::Demote(NodeId(1))]).unwrap();
        assert_eq!(demoted.to_string(), "{n1~,n3,n4}");
    }

    #[test]
    fn more_than_one_voter_changes_by_way_of_a_joint_membership() {
        let start = founded(&[1, 2, 3]).changed(&[add(4), add(5)]).unwrap();
        let changes = vec![
            Change::Promote(NodeId(4)),
            Change::Promote(NodeId(5)),
            Change::Remove(NodeId(2)),
            Change::Demote(NodeId(3)),
        ];
        let joint = start.changed(&changes).unwrap();
        assert_eq!(joint.to_string(), "{n1,n2-,n3/,n4+,n5+}");
        assert_eq!(joint.quorum().to_string(), "{n1,n4,n5}&{n1,n2,n3}");
        assert_eq!(joint.after_joint().to_string(), "{n1,n3~,n4,n5}");
        assert!(!joint.after_joint().is_joint());
    }

    #[test]
    fn redundant_and_invalid_changes_are_refused_by_name() {
        let three = founded(&[1, 2, 3]);
        let four = three.changed(&[add(4)]).unwrap();
        assert_eq!(four.changed(&[add(4)]), Err(BadChange::Unchanged));
        assert_eq!(three.changed(&[Change::Promote(NodeId(2))]), Err(BadChange::Unchanged));
        assert_eq!(three.changed(&[Change::Remove(NodeId(9))]), Err(BadChange::Unchanged));
        assert_eq!(three.changed(&[add(2)]), Err(BadChange::IsMember(NodeId(2))));
        assert_eq!(
            three.changed(&[Change::Promote(NodeId(9))]),
            Err(BadChange::NoMember(NodeId(9)))
        );
        let one = founded(&[1]);
        assert_eq!(one.changed(&[Change::Remove(NodeId(1))]), Err(BadChange::NoVoters));
        let never = Change::Prioritise { node: NodeId(1), priority: 0 };
        assert_eq!(one.changed(&[never]), Err(BadChange::NoVoters), "nobody would lead ever more");
        let crowd: Vec<_> = (2..=70).map(add).collect();
        assert_eq!(one.changed(&crowd), Err(BadChange::TooMany));
    }

    #[test]
    fn a_member_that_moved_with_its_directory_keeps_its_role() {
        let four = founded(&[1, 2, 3]).changed(&[add(4)]).unwrap();
        let (founder, newcomer) = (Incarnation::founder(7), Incarnation::newcomer(4));
        let moved = four.changed(&[add_at(3, founder, "new"), add_at(4, newcomer, "new")]).unwrap();
        assert_eq!((moved.to_string(), moved.is_joint()), (four.to_string(), false));
        let address = |node| Some(&*moved.member(NodeId(node))?.contact.as_ref()?.address);
        assert_eq!([1, 3, 4].map(address), [None, Some("new"), Some("new")]);
        for (node, incarnation) in [(3, Incarnation::founder(9)), (4, founder)] {
            let another = moved.changed(&[add_at(node, incarnation, "new")]);
            assert_eq!(another, Err(BadChange::IsMember(NodeId(node))));
        }
        let long = add_at(3, founder, &"x".repeat(crate::MAX_ADDRESS_BYTES + 1));
        assert_eq!(moved.changed(&[long]), Err(BadChange::TooMany));
    }

    fn add_arbiter(node: u64) -> Change {
        let Change::Add { node, contact } = add(node) else { panic!("an add") };
        Change::AddArbiter { node, contact }
    }

    #[test]
    fn an_arbiter_votes_and_is_nothing_else_until_it_is_removed() {
        let two = founded(&[1, 2]);
        let three = two.changed(&[add_arbiter(3)]).unwrap();
        assert_eq!((three.to_string().as_str(), three.is_joint()), ("{n1,n2,n3*}", false));
        assert_eq!(three.quorum().to_string(), "{n1,n2,n3}");
        let arbiter = NodeId(3);
        let never = Change::Prioritise { node: arbiter, priority: 1 };
        for change in [Change::Promote(arbiter), Change::Demote(arbiter), never, add(3)] {
            assert_eq!(three.changed(&[change]), Err(BadChange::Arbiter(arbiter)));
        }
        assert_eq!(three.changed(&[add_arbiter(3)]), Err(BadChange::Unchanged));
        assert_eq!(three.changed(&[Change::Remove(arbiter)]), Ok(two));
    }

    #[test]
    fn a_member_with_a_log_must_be_removed_before_it_becomes_an_arbiter() {
        let known = founded(&[1, 2]).changed(&[add(3)]).unwrap();
        let voters = known.changed(&[Change::Promote(NodeId(3))]).unwrap();
        let exchange = [Change::Remove(NodeId(3)), add_arbiter(3)];
        for members in [&known, &voters] {
            assert_eq!(members.changed(&[add_arbiter(3)]), Err(BadChange::Arbiter(NodeId(3))));
            assert_eq!(members.changed(&exchange), Err(BadChange::Arbiter(NodeId(3))));
        }
    }

    #[test]
    fn joint_changes_keep_arbiters_and_cannot_add_or_remove_them() {
        let start = founded(&[1, 2]).changed(&[add_arbiter(3)]).unwrap();
        let start = start.changed(&[add(4)]).unwrap();
        let joint =
            start.changed(&[Change::Promote(NodeId(4)), Change::Remove(NodeId(2))]).unwrap();
        assert_eq!(joint.to_string(), "{n1,n2-,n3*,n4+}");
        assert_eq!(joint.quorum().to_string(), "{n1,n3,n4}&{n1,n2,n3}");
        assert_eq!(joint.after_joint().to_string(), "{n1,n3*,n4}");
        for (change, arbiter) in [(Change::Remove(NodeId(3)), 3), (add_arbiter(5), 5)] {
            let changes = [Change::Promote(NodeId(4)), change];
            assert_eq!(start.changed(&changes), Err(BadChange::Arbiter(NodeId(arbiter))));
        }
    }

    #[test]
    fn the_voters_that_hold_the_log_are_a_majority() {
        assert_eq!(founded(&[1]).changed(&[add_arbiter(2)]), Err(BadChange::TooManyArbiters));
        let three = founded(&[1, 2]).changed(&[add_arbiter(3)]).unwrap();
        let without = three.changed(&[Change::Remove(NodeId(2))]);
        assert_eq!(without, Err(BadChange::TooManyArbiters));
    }

    #[test]
    fn a_voter_is_not_replaced_by_its_next_incarnation_in_one_step() {
        let known = founded(&[1, 2, 3]).changed(&[add(4)]).unwrap();
        let three = NodeId(3);
        let exchange = [Change::Remove(three), add(3)];
        let learns = known.changed(&exchange).unwrap();
        assert_eq!(learns.to_string(), "{n1,n2,n3~,n4~}", "a voter went");
        assert!(learns.changed(&[Change::Promote(three)]).is_ok(), "and one came");
        for also in [Change::Promote(three), Change::Promote(NodeId(4)), Change::Demote(NodeId(1))]
        {
            let changes = [&exchange[..], &[also]].concat();
            assert_eq!(known.changed(&changes), Err(BadChange::OtherLife(three)), "{changes:?}");
        }
    }
}
