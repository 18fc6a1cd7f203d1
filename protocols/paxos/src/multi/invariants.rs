//! Checks the invariants of the [module](crate::multi) page incrementally, over the steps of all
//! nodes. The cost of a check is proportional to what the step changed.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use synod_codec::hash_chained;
use synod_consensus::{Batch, Event, Index, Payload};
use synod_engine::quorum::Quorum;
use synod_engine::{Effect, NodeId, SmallMap, Sometimes, Stepped, To, Violation};
use synod_log::ForwardedIndexes;

use crate::Ballot;
use crate::multi::role::Role;
use crate::multi::{Message, MultiPaxos, Record, Rules};

#[derive(Clone, Hash, Debug, Default)]
pub struct Invariants {
    leaders: SmallMap<Ballot, NodeId>,
    /// The highest ballot whose leader was allowed to propose, and that leader.
    proposer: Option<(Ballot, NodeId)>,
    /// The history of each instance, from 1 on.
    instances: Vec<Instance>,
    /// The quorums in order, each with the instance after which it applies.
    quorums: Vec<(Index, Quorum)>,
    nodes: SmallMap<NodeId, Node>,
    /// The index that a leader assigned to each forwarded proposal.
    forwarded: ForwardedIndexes,
}

/// The history of one instance.
#[derive(Clone, Hash, Debug, Default)]
struct Instance {
    /// The value accepted in each ballot, and the nodes that accepted it durably.
    accepted: Vec<Accepted>,
    /// The first ballot in which a majority accepted, and the value.
    chosen: Option<(Ballot, u64)>,
}

#[derive(Clone, Hash, Debug)]
struct Accepted {
    ballot: Ballot,
    value: u64,
    by: Vec<NodeId>,
}

/// The state that one node has revealed.
#[derive(Clone, Hash, Debug, Default)]
struct Node {
    /// The highest ballot for which the node sent a promise.
    promised: Option<Ballot>,
    /// The highest prefix that the node acknowledged.
    prefix: Index,
    /// The last instance reported to the node's user as chosen.
    delivered: Index,
    leads: Option<Ballot>,
}

impl<R: Rules> synod_engine::Invariants<MultiPaxos<R>> for Invariants {
    fn stepped(
        &mut self,
        step: &Stepped<'_, MultiPaxos<R>>,
        sometimes: &mut Sometimes,
    ) -> Result<(), Violation> {
        for effect in step.effects {
            match effect {
                Effect::Persist(Record::Accept { batch, .. }) => {
                    self.accepts(step.node, batch)?;
                }
                Effect::Persist(Record::Checkpoint(checkpoint)) if self.quorums.is_empty() => {
                    self.quorums.push((Index::ZERO, checkpoint.members.quorum()));
                }
                Effect::Emit { event: Event::Committed { batch, .. }, .. } => {
                    self.delivered(step.node, batch, sometimes)?;
                }
                Effect::Emit { event: Event::Install(snapshot), .. } => {
                    let node = self.nodes.entry(step.node).or_default();
                    if node.delivered < snapshot.index {
                        sometimes.reached("snapshot installed");
                    }
                    node.delivered = snapshot.index;
                    self.installed(step.node, snapshot.index)?;
                }
                Effect::Send { message: Message::Learned { .. }, .. } => {
                    sometimes.reached("chosen values learned");
                }
                Effect::Send {
                    to: To::Node(target), message: Message::TakeOver { .. }, ..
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
                    message: Message::Forwarded { ballot, lane, first, answers },
                    ..
                } => {
                    let of = (ballot.epoch(), *to, *lane);
                    let answered = self.forwarded.answered(of, *first, answers);
                    answered.map_err(|detail| violation("Forwarded Once", detail))?;
                }
                _ => {}
            }
        }

        self.leads(step.node, step.after, sometimes)?;
        self.leads_alone(step)
    }

    fn performed(&mut self, id: NodeId, effect: &Effect<MultiPaxos<R>>) -> Result<(), Violation> {
        match effect {
            Effect::Persist(Record::Accept { batch, .. }) => self.accepted(id, batch),
            Effect::Send { message: Message::Promise { ballot, .. }, .. } => {
                let node = self.nodes.entry(id).or_default();
                node.promised = node.promised.max(Some(*ballot));
                Ok(())
            }
            Effect::Send { message: Message::Accepted { prefix, .. }, .. } => {
                let node = self.nodes.entry(id).or_default();
                node.prefix = node.prefix.max(*prefix);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Checks a node after a crash: 4. Promises are kept, 5. Acceptance stays.
    fn recovered(&mut self, id: NodeId, engine: &MultiPaxos<R>) -> Result<(), Violation> {
        let state = &engine.state;
        let node = self.nodes.entry(id).or_default();
        node.delivered = state.replica.commit;
        node.leads = None;
        if let Some(promised) = node.promised.filter(|promised| state.promised < *promised) {
            let detail = format!("{id} forgot that it promised ballot {promised}");
            return Err(violation("Promises are kept", detail));
        }

        let last = state.slots.contiguous(state.replica.commit, None);
        if last < node.prefix {
            let detail =
                format!("{id} acknowledged all values up to {}, but has {last}", node.prefix);
            return Err(violation("Acceptance stays", detail));
        }

        if self.quorums.is_empty() && !state.replica.members.current().is_empty() {
            self.quorums
                .push((state.replica.members.since(), state.replica.members.quorum().clone()));
        }
        Ok(())
    }

    /// Forgets the promises and acceptances of the node's earlier incarnation.
    fn wiped(&mut self, node: NodeId) {
        self.nodes.remove(&node);
    }

    fn checkpoint<'a>(
        &mut self,
        nodes: &mut dyn Iterator<Item = (NodeId, &'a MultiPaxos<R>)>,
    ) -> Result<(), Violation>
    where
        R: 'a,
    {
        for (id, engine) in nodes {
            let state = &engine.state;
            let in_order = state.slots.base() <= state.replica.commit
                && state.replica.applied <= state.replica.commit
                && state.replica.commit <= state.slots.contiguous(state.replica.commit, None);
            let delivered = self.nodes.get(&id).map_or(Index::ZERO, |node| node.delivered);
            if !in_order || delivered != state.replica.commit {
                let detail = format!("{id} has {}, but delivered {delivered}", engine.state.slots);
                return Err(violation("Agreement", detail));
            }
        }
        Ok(())
    }
}

impl Invariants {
    /// Checks an acceptance: 2. One value per ballot, 3. Chosen once, 4. Promises are kept.
    fn accepts(&mut self, id: NodeId, batch: &Batch) -> Result<(), Violation> {
        let ballot = Ballot::of(batch.epoch());
        let promised = self.nodes.entry(id).or_default().promised;
        if promised.is_some_and(|promised| ballot < promised) {
            let detail = format!("{id} promised {promised:?} and accepts {batch}");
            return Err(violation("Promises are kept", detail));
        }

        for (index, payload) in batch.iter() {
            let instance = self.instance(index);
            let value = value(payload);
            let known = instance.accepted.iter().find(|accepted| accepted.ballot == ballot);
            match known {
                Some(known) if known.value != value => {
                    let detail = format!("{id} accepts another value at {index} in {ballot}");
                    return Err(violation("One value per ballot", detail));
                }
                Some(_) => {}
                None => instance.accepted.push(Accepted { ballot, value, by: Vec::new() }),
            }

            // P2b constrains only higher ballots. A lower one may still be accepted by a minority.
            if instance.chosen.is_some_and(|(in_, chosen)| in_ < ballot && chosen != value) {
                let detail = format!("{id} accepts another value at {index} in {ballot}");
                return Err(violation("Chosen once", detail));
            }
        }
        Ok(())
    }

    /// Records a durable acceptance, which may complete a majority.
    fn accepted(&mut self, id: NodeId, batch: &Batch) -> Result<(), Violation> {
        let ballot = Ballot::of(batch.epoch());
        for index in (batch.first().0..=batch.last().0).map(Index) {
            // A membership decides from the instance after its own.
            let quorum = self.quorums.iter().rev().find(|(since, _)| *since < index);
            let Some((_, quorum)) = quorum.cloned() else { continue };
            let instance = self.instance(index);
            let known = instance.accepted.iter_mut().find(|accepted| accepted.ballot == ballot);
            let Some(known) = known else { continue };
            if !known.by.contains(&id) {
                known.by.push(id);
            }
            if !quorum.is_quorum(|node| known.by.contains(&node)) {
                continue;
            }
            let value = known.value;

            // A majority may be completed after a higher ballot has begun, so P2b is checked here
            // too.
            if instance.accepted.iter().any(|other| other.ballot > ballot && other.value != value) {
                let detail = format!("{index} is chosen in {ballot}, and not proposed in a higher");
                return Err(violation("Chosen once", detail));
            }
            let (first, chosen) = *instance.chosen.get_or_insert((ballot, value));
            if chosen != value {
                let detail = format!("{index} is chosen differently in {first} and {ballot}");
                return Err(violation("Chosen once", detail));
            }
        }
        Ok(())
    }

    /// Checks values reported to a user: 1. Agreement, 6. Only what is chosen is told.
    fn delivered(
        &mut self,
        id: NodeId,
        batch: &Batch,
        sometimes: &mut Sometimes,
    ) -> Result<(), Violation> {
        let node = self.nodes.entry(id).or_default();
        if batch.first() != node.delivered.next() {
            let detail = format!("{id} delivered {batch} after {}", node.delivered);
            return Err(violation("Agreement", detail));
        }

        node.delivered = batch.last();
        for (index, payload) in batch.iter() {
            match self.instance(index).chosen {
                Some((_, chosen)) if chosen == value(payload) => {}
                Some(_) => {
                    let detail =
                        format!("{id} applied a value in slot {index}, but another one is chosen");
                    return Err(violation("Agreement", detail));
                }
                None => {
                    let detail = format!("{id} applied a value in slot {index} that is not chosen");
                    return Err(violation("Only what is chosen is told", detail));
                }
            }
        }

        let next = batch.last().0 as usize;
        if self.instances[next..].iter().skip(1).any(|later| later.chosen.is_some())
            && self.instances.get(next).is_some_and(|next| next.chosen.is_none())
        {
            sometimes.reached("chosen out of order");
        }

        if let Some(members) = batch.members()
            && self.quorums.last().is_none_or(|(since, _)| *since < batch.first())
        {
            sometimes.reached("members changed behind a closed window");
            self.quorums.push((batch.first(), members.quorum()));
        }
        Ok(())
    }

    /// Checks that a snapshot contains only chosen values.
    fn installed(&mut self, id: NodeId, index: Index) -> Result<(), Violation> {
        match index.previous().and_then(|offset| self.instances.get(offset.0 as usize)) {
            Some(Instance { chosen: Some(_), .. }) => Ok(()),
            Some(_) | None => {
                let detail = format!("{id} has a snapshot to {index}, which is not chosen");
                Err(violation("Only what is chosen is told", detail))
            }
        }
    }

    /// 9. Lease Safety.
    ///
    /// A leader that old members elected, unaware of a membership change, does not count. It first
    /// makes the change known and asks the new members.
    fn leads_alone<R: Rules>(
        &mut self,
        step: &Stepped<'_, MultiPaxos<R>>,
    ) -> Result<(), Violation> {
        let Role::Leader(leader) = &step.after.role else { return Ok(()) };
        let state = &step.after.state;
        if leader.is_open() {
            self.proposer = self.proposer.max(Some((state.promised, step.node)));
        }

        match self.proposer {
            Some((higher, other))
                if higher > state.promised
                    && leader.requests.promises.hold(state.me(), state.quorum(), step.now) =>
            {
                let id = step.node;
                let own = state.promised;
                let detail = format!("{id} holds a lease in {own}, and {other} leads {higher}");
                Err(violation("Lease Safety", detail))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Checks a change of leadership: 7. Ballots are unique.
    fn leads<R: Rules>(
        &mut self,
        id: NodeId,
        after: &MultiPaxos<R>,
        sometimes: &mut Sometimes,
    ) -> Result<(), Violation> {
        let state = &after.state;
        let leads = matches!(after.role, Role::Leader(_)).then_some(state.promised);
        let node = self.nodes.entry(id).or_default();
        let before = core::mem::replace(&mut node.leads, leads);
        if before == leads {
            return Ok(());
        }

        if before == Some(state.promised) {
            sometimes.reached(match after.role {
                Role::Candidate(_) => "leader takes a higher ballot",
                Role::Follower(_) | Role::Leader(_) if state.replica.is_voter() => {
                    "leader steps down without a majority"
                }
                Role::Follower(_) | Role::Leader(_) => "removed leader steps down",
            });
        }

        let Some(ballot) = leads else { return Ok(()) };
        sometimes.reached("leader elected");
        if state.slots.last() > state.replica.commit {
            sometimes.reached("values adopted");
        }

        let adopted = state.slots.range(state.replica.commit.next(), state.slots.last());
        if adopted.into_iter().any(|run| matches!(run.payloads(), [Payload::Noop, ..])) {
            sometimes.reached("gap filled with no-ops");
        }

        match self.leaders.insert(ballot, id) {
            None => Ok(()),
            Some(other) => {
                let detail = format!("{other} and then {id} lead {ballot}");
                Err(violation("Ballots are unique", detail))
            }
        }
    }

    fn instance(&mut self, index: Index) -> &mut Instance {
        let offset = index.0 as usize - 1;
        if self.instances.len() <= offset {
            self.instances.resize_with(offset + 1, Instance::default);
        }
        &mut self.instances[offset]
    }
}

fn violation(invariant: &'static str, detail: String) -> Violation {
    Violation { invariant, detail }
}

/// A hash that identifies a value.
fn value(payload: &Payload) -> u64 {
    match payload {
        Payload::Noop => 0,
        Payload::Command(command) => hash_chained(1, command),
        Payload::Members(members) => hash_chained(2, members.to_string().as_bytes()),
    }
}
