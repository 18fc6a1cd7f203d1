//! The decisions by which a node with damaged data becomes a member again.
//!
//! The node has forgotten votes and entries, so it must return as a new incarnation:
//!
//! 1. The node is stopped, and has all its files. It asks the leader to exchange its damaged
//!    incarnation for a successor, which is a learner.
//! 2. Every group commits the removal of the damaged incarnation. That takes a majority of the other
//!    nodes, and so proves that they hold everything that was committed.
//! 3. Only then does the node give up its data. It starts as the successor, and catches up.
//! 4. The successor is promoted.
//!
//! Two damaged nodes of three cannot both pass step 2, since neither takes part in a commit. Each
//! decision depends only on the current membership, so a node resumes after a crash at any step.

use alloc::vec;
use alloc::vec::Vec;

use synod_engine::{Incarnation, NodeId};

use crate::{Change, Contact, Member, MemberRole, Membership, Role, Status};

synod_engine::rules! {
    /// The rules that a rejoin depends on.
    pub trait Rules {
        /// A damaged node keeps its data until every group has committed its removal.
        fn keeps_data_until_replaced;
        /// A change takes effect only if the incarnation that requests it is still a member.
        fn changes_are_conditional;
    }
}

/// The exchange of one incarnation of a node for another.
#[derive(Clone, Debug)]
pub struct Rejoin {
    pub node: NodeId,
    pub damaged: Incarnation,
    /// The new incarnation, and the node's addresses.
    pub successor: Contact,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step {
    /// The group at this index has no leader that a majority follows.
    AwaitMajority(usize),
    /// The group at this index has yet to change its members.
    AwaitChange(usize),
    /// Request these changes from the leader of the cluster.
    Request(Vec<Change>),
    /// This part of the rejoin is complete.
    Proceed,
    /// The node cannot rejoin by itself.
    Stop(Obstacle),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Obstacle {
    /// The node is no member.
    Removed,
    /// Another data directory is the member with this id.
    Replaced,
    /// An arbiter must leave before its successor joins, so the two changes cannot be conditional.
    Arbiter,
}

/// Finds the leader among the `reports` of one group, if a majority follows it. The membership of
/// any other node may be out of date.
pub fn confirmed_leader<'a>(reports: &[&'a Status]) -> Option<&'a Status> {
    let leaders = reports.iter().filter(|report| report.role == Role::Leader);
    let leader = *leaders.max_by_key(|report| report.epoch)?;
    let follows = |node: NodeId| {
        // A hidden member cannot be asked.
        let contact = leader.members.member(node).and_then(|member| member.contact.as_ref());
        if contact.is_some_and(|contact| !contact.serves_clients()) {
            return leader.peers.iter().any(|peer| peer.node == node && peer.heard);
        }

        // A node that has not restored its snapshot may still find it damaged.
        reports.iter().any(|report| {
            (report.node, report.epoch, report.leader) == (node, leader.epoch, Some(leader.node))
                && report.applied >= report.snapshot
        })
    };
    leader.members.quorum().is_quorum(follows).then_some(leader)
}

/// Whether the members that are not `damaged` can form a majority, if all of them run.
pub fn can_have_majority(members: &Membership, damaged: &[NodeId]) -> bool {
    members.quorum().is_quorum(|node| !damaged.contains(&node) && !members.is_arbiter(node))
}

impl Rejoin {
    /// The next step of the damaged node. [`Step::Proceed`] allows it to give up its data.
    ///
    /// `leaders` has the [`confirmed_leader`] of each group. The first group is the cluster's, whose
    /// members the others copy.
    pub fn while_damaged(&self, leaders: &[Option<&Status>], rules: impl Rules) -> Step {
        if !rules.keeps_data_until_replaced() {
            return Step::Proceed;
        }
        let member = match self.member(leaders) {
            Ok(member) => member,
            Err(step) => return step,
        };

        if self.is_successor(member) {
            // A successor that votes has run already, and may have made promises of its own.
            if member.seat != MemberRole::Learner {
                return Step::Stop(Obstacle::Replaced);
            }
            return await_groups(leaders, |members| {
                members.member(self.node).is_none_or(|member| self.is_successor(member))
            });
        }

        let damaged = Contact { incarnation: self.damaged, ..self.successor.clone() };
        if !member.is_same_incarnation(&Member { contact: Some(damaged.clone()), ..member.clone() })
        {
            return Step::Stop(Obstacle::Replaced);
        }
        if member.seat == MemberRole::Arbiter {
            return Step::Stop(Obstacle::Arbiter);
        }

        // A service without a majority may need these files for its recovery, so nothing starts.
        if let Some(group) = leaders.iter().position(Option::is_none) {
            return Step::AwaitMajority(group);
        }
        let node = self.node;
        let mut contact = self.successor.clone();
        if member.contact.as_ref().is_some_and(|contact| !contact.serves_clients()) {
            contact.client_address.clear();
        }
        let mut changes = self.condition(damaged, rules);
        changes.extend([
            Change::Remove(node),
            Change::Add { node, contact },
            Change::Prioritise { node, priority: member.priority },
        ]);
        Step::Request(changes)
    }

    /// The next step of the successor, which `votes` if the damaged incarnation did.
    /// [`Step::Proceed`] means that it has its role in every group of `leaders`.
    pub fn as_successor(
        &self,
        votes: bool,
        leaders: &[Option<&Status>],
        rules: impl Rules,
    ) -> Step {
        let member = match self.member(leaders) {
            Ok(member) => member,
            Err(step) => return step,
        };
        let Some(contact) = member.contact.clone().filter(|_| self.is_successor(member)) else {
            return Step::Stop(Obstacle::Replaced);
        };

        // The leader refuses the promotion until the learner has caught up.
        if votes && member.seat == MemberRole::Learner {
            let mut changes = self.condition(contact, rules);
            changes.push(Change::Promote(self.node));
            return Step::Request(changes);
        }
        await_groups(leaders, |members| {
            members
                .member(self.node)
                .is_some_and(|own| self.is_successor(own) && own.seat == member.seat)
        })
    }

    /// The cluster's member with this node's id, according to a committed membership.
    fn member<'a>(&self, leaders: &[Option<&'a Status>]) -> Result<&'a Member, Step> {
        let cluster = leaders.first().copied().flatten().ok_or(Step::AwaitMajority(0))?;
        if !is_settled(cluster) {
            return Err(Step::AwaitChange(0));
        }
        cluster.members.member(self.node).ok_or(Step::Stop(Obstacle::Removed))
    }

    fn is_successor(&self, member: &Member) -> bool {
        let incarnation = member.contact.as_ref().map(|contact| contact.incarnation);
        incarnation == Some(self.successor.incarnation)
    }

    /// Changes that make the whole request fail unless `contact` names the member with this id. A
    /// request may arrive late, after an operator has removed or replaced the node.
    fn condition(&self, contact: Contact, rules: impl Rules) -> Vec<Change> {
        if !rules.changes_are_conditional() {
            return Vec::new();
        }
        // The first fails for a node that is no member, and the second for another incarnation.
        vec![Change::Demote(self.node), Change::Add { node: self.node, contact }]
    }
}

fn is_settled(leader: &Status) -> bool {
    leader.members_settled && !leader.members.is_joint()
}

/// Waits until every group has committed a membership that `is_wanted`.
fn await_groups(leaders: &[Option<&Status>], is_wanted: impl Fn(&Membership) -> bool) -> Step {
    for (group, leader) in leaders.iter().enumerate() {
        match leader {
            None => return Step::AwaitMajority(group),
            Some(leader) if is_settled(leader) && is_wanted(&leader.members) => {}
            Some(_) => return Step::AwaitChange(group),
        }
    }
    Step::Proceed
}

#[cfg(test)]
mod tests;
