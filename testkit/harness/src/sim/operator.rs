//! The operator of a simulated cluster. It adds, promotes, demotes, removes and replaces nodes,
//! transfers leadership, and wipes data directories.
//!
//! The operator makes one change at a time, at the node that it believes to be the leader, and
//! fetches the membership before each step. Every step must be safe. To keep the group live, it
//! leaves at least two voters, some of which may lead. After wiping a voter, it wipes no other
//! until the first has been removed.

use std::sync::Arc;
use std::time::Duration;

use synod_consensus::{
    BadChange, Change, Contact, Epoch, MemberRole, Membership, Outcome, Refusal, ReplicatedLog,
    Role,
};
use synod_engine::{NodeId, SmallSet};
use synod_sim::replicated::{Answer, Call};
use synod_sim::{ClientId, Outside, Rng, Wipe};

use super::served::Served;

/// The operator among the clients.
pub const OPERATOR: ClientId = ClientId(u32::MAX - 1);

/// A call that was not answered for so long never will be, and does nothing any more: longer than any
/// message and any pause takes.
const FORGOTTEN: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub struct Operator {
    /// The longest pause between two steps.
    think: Duration,
    /// Whether it may add an arbiter.
    arbiters: bool,
    /// Index of the node that the operator calls.
    node: usize,
    /// The latest epoch in which a leader reported the members. Reports of earlier leaders may be
    /// stale.
    epoch: Epoch,
    /// The call that it waits for, and until when.
    waits: Option<(u64, Job, Duration)>,
    /// A wiped voter that the membership still counts on.
    wiped: Option<NodeId>,
    /// A founder whose directory was emptied without a repair, and that has not been repaired
    /// since.
    emptied: Option<NodeId>,
    /// Nodes whose directories were emptied and that are to be members again.
    unadmitted: SmallSet<NodeId>,
    /// The last time that a call ended with an unknown outcome.
    in_doubt: Duration,
    /// The last time that a change was confirmed.
    settled: Duration,
    /// If set, the operator only finishes pending work.
    is_closing: bool,
}

/// A call of the operator.
#[derive(Clone, Debug)]
enum Job {
    Ask,
    Change(Vec<Change>),
    Transfer,
}

enum Step {
    Change(Vec<Change>),
    Transfer(Option<NodeId>),
    Wipe(NodeId),
    Nothing,
}

impl Operator {
    /// An operator that pauses for up to `think` between steps, and may add arbiters if allowed.
    pub fn new(think: Duration, arbiters: bool) -> Self {
        Self {
            think,
            arbiters,
            node: 0,
            epoch: Epoch::default(),
            waits: None,
            wiped: None,
            emptied: None,
            unadmitted: SmallSet::new(),
            in_doubt: Duration::ZERO,
            settled: Duration::ZERO,
            is_closing: false,
        }
    }

    /// From here on it only finishes what it began.
    pub fn close(&mut self) {
        self.is_closing = true;
    }

    /// Whether this node still has the data that the members expect, and was not wiped.
    pub fn counts(&self, node: NodeId) -> bool {
        self.wiped != Some(node) && !self.unadmitted.contains(&node)
    }

    /// Describes the remaining repairs, if any.
    pub fn missing(&self) -> Option<String> {
        if let Some(node) = self.wiped {
            return Some(format!("the membership still counts on the wiped node {node}"));
        }
        let node = self.unadmitted.first()?;
        Some(format!("the wiped node {node} has not rejoined"))
    }

    /// Schedules the first step.
    pub fn begin<L: ReplicatedLog, A: Served<L>>(world: &mut Outside<'_, L, A>) {
        world.wake(OPERATOR, Duration::from_millis(500));
    }

    /// Takes the next step, or handles a timeout.
    pub fn woken<L: ReplicatedLog, A: Served<L>>(&mut self, world: &mut Outside<'_, L, A>) {
        match self.waits {
            Some((.., until)) if world.now() < until => {}
            Some((_, Job::Ask, _)) | None => self.ask(world),
            Some((_, Job::Change(_) | Job::Transfer, _)) => {
                self.in_doubt = world.now();
                self.node += 1;
                self.ask(world);
            }
        }
        let pause = Duration::from_nanos(world.rng().below(self.think.as_nanos() as u64 + 1));
        world.wake(OPERATOR, Duration::from_millis(1) + pause);
    }

    fn ask<L: ReplicatedLog, A: Served<L>>(&mut self, world: &mut Outside<'_, L, A>) {
        if world.rng().chance(100_000) {
            self.node += 1;
        }
        self.call(world, Call::Ask, Job::Ask);
    }

    fn call<L: ReplicatedLog, A: Served<L>>(
        &mut self,
        world: &mut Outside<'_, L, A>,
        call: Call<A::Query>,
        job: Job,
    ) {
        let timeout = Duration::from_millis(world.rng().between(300, 2_000));
        let node = world.nodes()[self.node % world.nodes().len()];
        let number = world.call(OPERATOR, node, call);
        self.waits = Some((number, job, world.now() + timeout));
    }

    /// An answer, if it is to what it waits for.
    pub fn answered<L: ReplicatedLog, A: Served<L>, R, T>(
        &mut self,
        world: &mut Outside<'_, L, A>,
        call: u64,
        reply: Answer<R, T>,
    ) {
        let Some((_, job, _)) = self.waits.take_if(|(number, ..)| *number == call) else { return };
        match (job, reply) {
            (Job::Ask, Answer::Status { role: Role::Leader, epoch, members, .. })
                if epoch >= self.epoch =>
            {
                self.epoch = epoch;
                self.act(world, &members);
            }
            (Job::Ask, Answer::Status { role: Role::Leader, .. }) => self.node += 1,
            (Job::Ask, Answer::Status { leader, .. }) => self.turn_to(world, leader),
            (Job::Change(changes), Answer::Changed(outcome)) => {
                self.changed(world, &changes, outcome);
            }
            (Job::Transfer, Answer::Transferred(Outcome::Done(()))) => {
                world.reached("leadership moved");
            }
            (
                Job::Transfer,
                Answer::Transferred(Outcome::Refused(Refusal::NotLeader { leader })),
            ) => {
                self.turn_to(world, leader);
            }
            _ => {}
        }
    }

    fn turn_to<L: ReplicatedLog, A: Served<L>>(
        &mut self,
        world: &Outside<'_, L, A>,
        leader: Option<NodeId>,
    ) {
        let place = leader.and_then(|id| world.nodes().iter().position(|node| *node == id));
        self.node = place.unwrap_or(self.node + 1);
    }

    /// Chooses and starts the next step, given the members that a leader reported.
    fn act<L: ReplicatedLog, A: Served<L>>(
        &mut self,
        world: &mut Outside<'_, L, A>,
        members: &Arc<Membership>,
    ) {
        if let Some(node) = self.emptied.take_if(|_| world.rng().chance(300_000)) {
            return world.wipe(node, Wipe::Repaired);
        }
        let step = match self.repair(world, members) {
            Some(changes) => Step::Change(changes),
            None if self.is_closing => Step::Nothing,
            None => self.draw(world, members),
        };
        match step {
            Step::Change(changes) => {
                self.call(world, Call::Change(changes.clone()), Job::Change(changes));
            }
            Step::Transfer(to) => self.call(world, Call::Transfer(to), Job::Transfer),
            Step::Wipe(node) => {
                self.unadmitted.insert(node);
                if members.quorum().contains(node) {
                    self.wiped = Some(node);
                    world.reached("voter wiped");
                }
                let founder = members.member(node).is_some_and(|member| member.contact.is_none());
                let wipe = if founder && world.rng().chance(500_000) {
                    world.reached("founder emptied");
                    self.emptied = Some(node);
                    Wipe::Emptied
                } else {
                    Wipe::Repaired
                };
                world.wipe(node, wipe);
            }
            Step::Nothing => {}
        }
    }

    /// Returns the next changes needed to restore a wiped node.
    fn repair<L: ReplicatedLog, A: Served<L>>(
        &self,
        world: &mut Outside<'_, L, A>,
        members: &Membership,
    ) -> Option<Vec<Change>> {
        let node = self.wiped.or_else(|| self.unadmitted.first().copied())?;
        let contact = contact(world, node);
        if self.emptied.is_some() {
            return members.contains(node).then(|| vec![Change::Remove(node)]);
        }
        match members.member(node) {
            Some(member) if member.contact.as_ref() == Some(&contact) => {
                Some(vec![Change::Promote(node)])
            }
            Some(_) if world.rng().chance(300_000) => {
                Some(vec![Change::Remove(node), Change::Add { node, contact }])
            }
            Some(_) => Some(vec![Change::Remove(node)]),
            None => Some(vec![Change::Add { node, contact }]),
        }
    }

    /// Anything that an operator might do next.
    fn draw<L: ReplicatedLog, A: Served<L>>(
        &self,
        world: &mut Outside<'_, L, A>,
        members: &Membership,
    ) -> Step {
        let nodes = world.nodes().to_vec();
        let node = *pick(world.rng(), &nodes);
        let voters: Vec<_> = members.quorum().incoming().iter().collect();
        match world.rng().below(100) {
            0..30 => Step::Change(vec![self.draw_change(world, members, node)]),
            30..45 => {
                let changes = nodes.iter().filter(|_| world.rng().chance(400_000)).copied();
                let chosen: Vec<_> = changes.collect();
                let changes: Vec<_> =
                    chosen.into_iter().map(|node| self.draw_change(world, members, node)).collect();
                if changes.is_empty() { Step::Nothing } else { Step::Change(changes) }
            }
            45..55 => {
                let to = *pick(world.rng(), &voters);
                Step::Transfer(world.rng().chance(700_000).then_some(to))
            }
            55..58 => {
                let least = u64::from(leaders(members) < 3);
                let priority = world.rng().between(least, 3) as u8;
                Step::Change(vec![Change::Prioritise { node, priority }])
            }
            58..63 if self.may_wipe(members, node) => Step::Wipe(node),
            _ => Step::Nothing,
        }
    }

    /// Whether a voter may be wiped: one at a time, and only if no requested change may be pending.
    /// A change with an unknown outcome can stay in effect in some node's log until a later change
    /// commits. The remaining nodes must be enough to hold the log, or the next leader could not
    /// remove the wiped one.
    fn may_wipe(&self, members: &Membership, node: NodeId) -> bool {
        let is_clear = self.is_clear();
        let is_whole = self.wiped.is_none() && self.unadmitted.is_empty();
        let holds_log = |other| other != node && !members.is_arbiter(other);
        let is_enough = leaders(members) >= 3 && members.quorum().is_quorum(holds_log);
        is_clear && is_whole && !members.is_joint() && is_enough
    }

    fn is_clear(&self) -> bool {
        self.in_doubt.is_zero() || self.settled > self.in_doubt + FORGOTTEN
    }

    /// Whether a change with an unknown outcome may be in progress.
    pub fn may_change_members(&self) -> bool {
        matches!(self.waits, Some((_, Job::Change(_), _))) || !self.is_clear()
    }

    /// Draws a valid change for this node, favouring growth. Allows at most one arbiter: with two,
    /// a wiped voter could not be removed before one of them.
    fn draw_change<L: ReplicatedLog, A: Served<L>>(
        &self,
        world: &mut Outside<'_, L, A>,
        members: &Membership,
        node: NodeId,
    ) -> Change {
        let few = members.quorum().incoming().len() <= 2;
        let turn = world.rng().below(10);
        let has_arbiter = members.iter().any(|member| member.seat == MemberRole::Arbiter);
        match members.member(node).map(|member| member.seat) {
            // Servers refuse to add it.
            None if self.emptied == Some(node) => Change::Remove(node),
            None if self.arbiters && !has_arbiter && turn < 4 => {
                Change::AddArbiter { node, contact: contact(world, node) }
            }
            None => Change::Add { node, contact: contact(world, node) },
            Some(MemberRole::Learner) if turn < 8 => Change::Promote(node),
            Some(MemberRole::Learner) => Change::Remove(node),
            Some(MemberRole::Arbiter) if turn < 4 => Change::Remove(node),
            Some(MemberRole::Arbiter) => Change::Prioritise { node, priority: 1 },
            Some(_) if few => Change::Prioritise { node, priority: 1 },
            Some(_) if turn < 5 => Change::Demote(node),
            Some(_) => Change::Remove(node),
        }
    }

    /// Handles the outcome of a change.
    fn changed<L: ReplicatedLog, A: Served<L>>(
        &mut self,
        world: &mut Outside<'_, L, A>,
        changes: &[Change],
        outcome: Outcome<()>,
    ) {
        match outcome {
            Outcome::Done(()) => {
                world.reached("members changed");
                self.settled = world.now();
                self.took_effect(world, changes);
            }
            Outcome::Refused(Refusal::BadChange(BadChange::Unchanged)) => {
                self.took_effect(world, changes);
            }
            Outcome::Refused(Refusal::NotLeader { leader }) => self.turn_to(world, leader),
            Outcome::Refused(Refusal::NotCaughtUp { .. }) => {
                world.reached("learner has not caught up");
            }
            Outcome::Refused(Refusal::ChangePending) => world.reached("change is pending"),
            Outcome::Refused(_) => {}
            Outcome::Unknown => {
                world.reached("change of unknown fate");
                self.in_doubt = world.now();
            }
        }
    }

    /// Updates the operator's state after these changes are known to be in effect.
    fn took_effect<L: ReplicatedLog, A: Served<L>>(
        &mut self,
        world: &mut Outside<'_, L, A>,
        changes: &[Change],
    ) {
        for change in changes {
            match change {
                Change::Remove(node) => {
                    self.wiped.take_if(|wiped| wiped == node);
                }
                Change::Add { node, .. } => {
                    self.wiped.take_if(|wiped| wiped == node);
                }
                Change::Promote(node) if self.unadmitted.contains(node) => {
                    world.reached("wiped node votes again");
                    self.unadmitted.remove(node);
                    self.wiped.take_if(|wiped| wiped == node);
                }
                Change::Promote(_) => world.reached("learner promoted"),
                Change::AddArbiter { .. } => world.reached("arbiter added"),
                Change::Demote(_) | Change::Prioritise { .. } => {}
            }
        }
    }
}

/// Number of voters that may lead.
fn leaders(members: &Membership) -> usize {
    let may_lead = |node| members.member(node).is_some_and(|member| member.priority > 0);
    members.quorum().incoming().iter().filter(|node| may_lead(*node)).count()
}

/// The contact details of a node's current incarnation.
pub(super) fn contact<L: ReplicatedLog, A: Served<L>>(
    world: &mut Outside<'_, L, A>,
    node: NodeId,
) -> Contact {
    let incarnation = world.incarnation(node).expect("a node of this cluster");
    Contact { incarnation, address: node.to_string(), client_address: String::new() }
}

pub(super) fn pick<'a, T>(rng: &mut Rng, among: &'a [T]) -> &'a T {
    &among[rng.below(among.len() as u64) as usize]
}
