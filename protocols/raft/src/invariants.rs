//! Checks the invariants of figure 3 incrementally, over the steps of all nodes. The cost of a
//! check is proportional to what the step changed.
//!
//! Core's [`Histories`] tracks the contents of the logs.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use synod_consensus::{Batch, Event, Index, MemberRole};
use synod_engine::{Effect, NodeId, SmallMap, SmallSet, Sometimes, Stepped, To, Violation};
use synod_log::{ForwardedIndexes, Histories};

use crate::role::Role;
use crate::{AppendResult, Message, Raft, Record, Rules, Term};

#[derive(Clone, Hash, Debug, Default)]
pub struct Invariants {
    leaders: SmallMap<Term, NodeId>,
    /// The history of all logs and commits.
    histories: Histories,
    nodes: SmallMap<NodeId, Node>,
    /// The vote that each node sent in each term, kept across crashes.
    votes: SmallMap<(Term, NodeId), NodeId>,
    /// The index that a leader assigned to each forwarded proposal.
    forwarded: ForwardedIndexes,
    /// Leaders that are hibernating.
    resting: SmallSet<NodeId>,
}

/// A node's state at its last check.
#[derive(Clone, Hash, Debug, Default)]
struct Node {
    leads: Option<Term>,
    /// Whether the newest membership in the node's log is joint.
    joint: bool,
    /// The highest term and index that the node acknowledged to a leader.
    acknowledged: (Term, Index),
}

impl<R: Rules> synod_engine::Invariants<Raft<R>> for Invariants {
    fn stepped(
        &mut self,
        step: &Stepped<'_, Raft<R>>,
        sometimes: &mut Sometimes,
    ) -> Result<(), Violation> {
        for effect in step.effects {
            match effect {
                Effect::Persist(Record::Entries(batch)) => {
                    self.wrote(step.node, batch, step.after, sometimes)?;
                }
                Effect::Persist(Record::Checkpoint(checkpoint)) if checkpoint.keeps == 0 => {
                    let snapshot = checkpoint.snapshot.map(|snapshot| snapshot.index);
                    self.rewrote(step.node, snapshot.unwrap_or_default(), &[])?;
                }
                Effect::Emit { event: Event::Committed { batch, .. }, .. } => {
                    let delivered =
                        self.histories.delivered(step.node, batch, step.after.state.term());
                    delivered.map_err(violation("State Machine Safety"))?;
                }
                Effect::Emit { event: Event::Install(snapshot), .. }
                    if self.histories.delivered_to(step.node, snapshot.index) =>
                {
                    sometimes.reached("snapshot installed");
                }
                Effect::Send {
                    message: Message::AppendReply { result: AppendResult::Conflict { .. }, .. },
                    ..
                } => sometimes.reached("conflict back-up"),
                Effect::Send { message: Message::Pulled { .. }, .. } => {
                    sometimes.reached("log pulled without a leader");
                }
                Effect::Send { message: Message::Rest { .. }, .. }
                    if self.resting.insert(step.node) =>
                {
                    sometimes.reached("idle group falls quiet");
                }
                Effect::Send { message: Message::Heartbeat { .. }, .. }
                    if self.resting.remove(&step.node) =>
                {
                    sometimes.reached("quiet group wakes");
                }
                Effect::Send {
                    to: To::Node(target), message: Message::TimeoutNow { .. }, ..
                } => {
                    sometimes.reached("leadership handed over");
                    let state = &step.after.state;
                    if state.replica.members.priority(*target)
                        > state.replica.members.priority(step.node)
                    {
                        sometimes.reached("leadership goes to a higher priority");
                    }
                }
                Effect::Send {
                    to: To::Node(to),
                    message: Message::Forwarded { term, lane, first, answers },
                    ..
                } => {
                    let answered = self.forwarded.answered((*term, *to, *lane), *first, answers);
                    answered.map_err(violation("Forwarded Once"))?;
                }
                _ => {}
            }
        }

        self.leads(step.node, step.after, sometimes)?;
        self.leads_alone(step)
    }

    /// Records votes and acknowledgements only when they are actually sent. They stay binding
    /// across crashes.
    fn performed(&mut self, id: NodeId, effect: &Effect<Raft<R>>) -> Result<(), Violation> {
        let Effect::Send { to: To::Node(to), message, .. } = effect else { return Ok(()) };
        match message {
            Message::VoteReply { term, granted: true } => self.voted(id, *term, *to),
            Message::AppendReply { term, result: AppendResult::Matches(index) } => {
                let node = self.nodes.entry(id).or_default();
                node.acknowledged = node.acknowledged.max((*term, *index));
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn recovered(&mut self, node: NodeId, engine: &Raft<R>) -> Result<(), Violation> {
        let log = engine.log();
        let evicted = log.evicted().index;
        let entries: Vec<_> = log.range(evicted.next(), log.last().index).collect();
        self.rewrote(node, evicted, &entries)?;
        self.histories.delivered_to(node, engine.state.replica.commit);
        let known = self.nodes.entry(node).or_default();
        known.leads = None;

        // Only a later term's leader, or a pull in a later term, may shorten an acknowledged log.
        let (term, last) = known.acknowledged;
        if (engine.state.term(), log.last().index) < (term, last) {
            let detail =
                format!("{node} acknowledged {last} to the leader of term {term}, but has {log}");
            return Err(violation("Acknowledged Entries Stay")(detail));
        }
        Ok(())
    }

    /// Forgets the promises of the node's earlier incarnation. Election Safety must still hold.
    fn wiped(&mut self, node: NodeId) {
        self.nodes.remove(&node);
        self.histories.wiped(node);
        self.resting.remove(&node);
        self.votes.retain(|(_, voter), _| *voter != node);
    }

    fn checkpoint<'a>(
        &mut self,
        nodes: &mut dyn Iterator<Item = (NodeId, &'a Raft<R>)>,
    ) -> Result<(), Violation>
    where
        R: 'a,
    {
        for (id, engine) in nodes {
            let log = engine.log();
            let known = self.histories.last(id);
            let state = &engine.state;
            let in_order = log.base().index <= state.replica.commit
                && state.replica.applied <= state.replica.commit
                && state.replica.commit <= log.last().index;
            if known != log.last().index || !in_order {
                return Err(Violation {
                    invariant: "Log Matching",
                    detail: format!(
                        "{id} has {log}, commit {}, {known} recorded",
                        state.replica.commit
                    ),
                });
            }
        }
        Ok(())
    }
}

impl Invariants {
    /// Checks a vote that was sent: 6. One Vote Per Term.
    fn voted(&mut self, node: NodeId, term: Term, candidate: NodeId) -> Result<(), Violation> {
        let other = *self.votes.entry((term, node)).or_insert(candidate);
        if other == candidate {
            return Ok(());
        }

        let detail = format!("{node} votes for {candidate} and {other} in term {term}");
        Err(violation("One Vote Per Term")(detail))
    }

    /// Checks appended entries: 2. Leader Append-Only, 3. Log Matching,
    /// and also 7. Committed Entries Stay, 10. Acknowledged Entries Stay.
    fn wrote<R: Rules>(
        &mut self,
        id: NodeId,
        batch: &Batch,
        after: &Raft<R>,
        sometimes: &mut Sometimes,
    ) -> Result<(), Violation> {
        let node = self.nodes.entry(id).or_default();
        let replaces = batch.first() <= self.histories.last(id);
        if replaces {
            sometimes.reached("uncommitted entries replaced");
            if !matches!(&after.role, Role::Follower(follower) if follower.leader.is_some()) {
                sometimes.reached("a pull cut entries");
            }
        }

        let term = after.state.term();
        if replaces && matches!(after.role, Role::Leader(_)) && node.leads == Some(term) {
            let detail = format!("{id} leads term {term} and replaces {batch}");
            return Err(violation("Leader Append-Only")(detail));
        }

        if let Some(members) = batch.members()
            && core::mem::replace(&mut node.joint, members.is_joint())
            && !members.is_joint()
        {
            sometimes.reached("joint change left");
        }

        // A log that ends before the committing term was not counted for that commit, and may still
        // lose the entry (`catch_up.rs`).
        let newest = self.histories.last_epoch(id);
        let is_older = |(_, committed_in): &(Index, Term)| *committed_in <= newest;
        let (acknowledged_in, acknowledged) = node.acknowledged;
        if term == acknowledged_in && batch.first() <= acknowledged {
            let detail =
                format!("{id} replaces {acknowledged}, which it acknowledged in term {term}");
            return Err(violation("Acknowledged Entries Stay")(detail));
        }

        let lost = self.histories.committed_from(id, batch.first()).find(is_older);
        if let Some((index, _)) = lost {
            let detail = format!("{id} replaces the committed entry {index}");
            return Err(violation("Committed Entries Stay")(detail));
        }

        self.histories.cut(id, batch.first());
        self.histories.extend(id, batch).map_err(violation("Log Matching"))
    }

    /// Checks a log that was replaced by the entries after `base`: 5. State Machine Safety, 3. Log
    /// Matching.
    fn rewrote(&mut self, id: NodeId, base: Index, entries: &[Batch]) -> Result<(), Violation> {
        self.histories.rebase(id, base).map_err(violation("State Machine Safety"))?;
        entries.iter().try_for_each(|batch| {
            self.histories.extend(id, batch).map_err(violation("Log Matching"))
        })
    }

    /// 9. Lease Safety.
    fn leads_alone<R: Rules>(&self, step: &Stepped<'_, Raft<R>>) -> Result<(), Violation> {
        let Role::Leader(leader) = &step.after.role else { return Ok(()) };
        let state = &step.after.state;
        match self.leaders.last_key_value() {
            Some((later, other))
                if *later > state.term()
                    && leader.requests.promises.hold(state.me(), state.quorum(), step.now) =>
            {
                let id = step.node;
                let term = state.term();
                let detail =
                    format!("{id} holds a lease in term {term}, and {other} leads {later}");
                Err(violation("Lease Safety")(detail))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Checks a change of leadership: 1. Election Safety, 4. Leader Completeness.
    fn leads<R: Rules>(
        &mut self,
        id: NodeId,
        after: &Raft<R>,
        sometimes: &mut Sometimes,
    ) -> Result<(), Violation> {
        let term = after.state.term();
        let leads = matches!(after.role, Role::Leader(_)).then_some(term);
        let node = self.nodes.entry(id).or_default();
        let before = core::mem::replace(&mut node.leads, leads);
        if before == leads {
            return Ok(());
        }

        if before == Some(term) {
            sometimes.reached(if after.state.replica.is_voter() {
                "leader steps down without a majority"
            } else {
                "removed leader steps down"
            });
        }

        let Some(term) = leads else { return Ok(()) };
        sometimes.reached("leader elected");
        let members = after.state.replica.members.current();
        let mut arbiters = members.iter().filter(|member| member.seat == MemberRole::Arbiter);
        if arbiters.any(|member| self.votes.get(&(term, member.node)) == Some(&id)) {
            sometimes.reached("an arbiter's vote counted");
        }

        if after.state.log.last().index.0 > after.state.replica.commit.0 + 1 {
            sometimes.reached("election under load");
        }

        let other = *self.leaders.entry(term).or_insert(id);
        if other != id {
            let detail = format!("{id} and {other} both lead term {term}");
            return Err(violation("Election Safety")(detail));
        }

        match self.histories.lacks(id, term) {
            None => Ok(()),
            Some(last) => {
                let detail = format!("{id} leads term {term} without the committed entry {last}");
                Err(violation("Leader Completeness")(detail))
            }
        }
    }
}

fn violation(invariant: &'static str) -> impl Fn(String) -> Violation {
    move |detail| Violation { invariant, detail }
}
