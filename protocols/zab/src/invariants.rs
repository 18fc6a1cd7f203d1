//! Checks the invariants of ZAB's published specification incrementally, over the steps of all
//! nodes. The cost of a check is proportional to what the step changed.
//!
//! Core's [`Histories`] tracks the contents of the histories.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use synod_consensus::{Batch, Epoch, Event, Index};
use synod_engine::{Effect, NodeId, SmallMap, Sometimes, Stepped, To, Violation, When};
use synod_log::{ForwardedIndexes, Histories};

use crate::role::Role;
use crate::{Message, Record, Rules, Zab};

#[derive(Clone, Hash, Debug, Default)]
pub struct Invariants {
    leaders: SmallMap<Epoch, NodeId>,
    /// The history of all logs and commits.
    histories: Histories,
    nodes: SmallMap<NodeId, Node>,
    /// For each epoch and node, the leader to which the node sent its acceptance. Kept across
    /// crashes.
    accepted: SmallMap<(Epoch, NodeId), NodeId>,
    /// The index that a leader assigned to each forwarded proposal.
    forwarded: ForwardedIndexes,
}

/// A node's state at its last check.
#[derive(Clone, Hash, Debug, Default)]
struct Node {
    leads: Option<Epoch>,
    /// Whether the newest membership in the node's history is joint.
    joint: bool,
    /// The epoch of the last entry reported to the node's user.
    delivered_epoch: Epoch,
    /// The highest epoch and index that the node acknowledged to a leader.
    acknowledged: (Epoch, Index),
}

impl<R: Rules> synod_engine::Invariants<Zab<R>> for Invariants {
    fn stepped(
        &mut self,
        step: &Stepped<'_, Zab<R>>,
        sometimes: &mut Sometimes,
    ) -> Result<(), Violation> {
        let id = step.node;
        for effect in step.effects {
            match effect {
                Effect::Persist(Record::Entries(batch)) => {
                    self.wrote(id, batch, step.after, sometimes)?;
                }
                Effect::Persist(Record::Truncated(last)) => self.cut(id, *last, sometimes)?,
                Effect::Persist(Record::Checkpoint(checkpoint)) if checkpoint.keeps == 0 => {
                    let snapshot = checkpoint.snapshot.map(|snapshot| snapshot.index);
                    self.rewrote(id, snapshot.unwrap_or_default(), &[])?;
                }
                Effect::Emit { event: Event::Committed { batch, .. }, .. } => {
                    self.delivered(id, batch, step.after.state.epoch())?;
                }
                Effect::Emit { event: Event::Install(snapshot), .. } => {
                    if self.histories.delivered_to(id, snapshot.index) {
                        sometimes.reached("snapshot installed");
                    }
                    self.nodes.entry(id).or_default().delivered_epoch = snapshot.epoch;
                }
                // This answer does not count, whichever leader its epoch was accepted from.
                Effect::Send { message: Message::AckEpoch { .. }, when: When::Now, .. } => {}
                Effect::Send { to: To::Node(to), message, .. } => {
                    self.sent(*to, message, sometimes)?;
                }
                _ => {}
            }
        }
        self.leads(id, step.after, sometimes)
    }

    /// Records acceptances and acknowledgements only when they are actually sent. They stay binding
    /// across crashes.
    fn performed(&mut self, id: NodeId, effect: &Effect<Zab<R>>) -> Result<(), Violation> {
        let Effect::Send { to: To::Node(to), message, .. } = effect else { return Ok(()) };
        match *message {
            Message::AckEpoch { epoch, counts: true, .. } => self.accepts(id, epoch, *to),
            Message::AckNewLeader { epoch, last } => {
                let node = self.nodes.entry(id).or_default();
                node.acknowledged = node.acknowledged.max((epoch, last));
                Ok(())
            }
            // An acknowledgement before NEWLEADER is not binding yet.
            Message::Ack { epoch, index } => {
                let node = self.nodes.entry(id).or_default();
                if node.acknowledged.0 == epoch {
                    node.acknowledged.1 = node.acknowledged.1.max(index);
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn recovered(&mut self, node: NodeId, engine: &Zab<R>) -> Result<(), Violation> {
        let log = engine.log();
        let evicted = log.evicted();
        let entries: Vec<_> = log.range(evicted.index.next(), log.last().index).collect();
        self.rewrote(node, evicted.index, &entries)?;
        let commit = engine.state.replica.commit;
        self.histories.delivered_to(node, commit);
        let known = self.nodes.entry(node).or_default();
        known.delivered_epoch = log.epoch_at(commit).unwrap_or_default();
        known.leads = None;

        // Only the leader of a later epoch may truncate an acknowledged history.
        let (epoch, last) = known.acknowledged;
        if (engine.state.epochs.accepted, log.last().index) < (epoch, last) {
            let detail =
                format!("{node} acknowledged {last} to the leader of {epoch}, but has {log}");
            return Err(violation("Acknowledged Entries Stay")(detail));
        }
        Ok(())
    }

    /// Forgets the promises of the node's earlier incarnation. Leadership must still hold.
    fn wiped(&mut self, node: NodeId) {
        self.nodes.remove(&node);
        self.histories.wiped(node);
        self.accepted.retain(|(_, who), _| *who != node);
    }

    fn checkpoint<'a>(
        &mut self,
        nodes: &mut dyn Iterator<Item = (NodeId, &'a Zab<R>)>,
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
                && state.replica.commit <= log.last().index
                && state.epochs.current <= state.epochs.accepted;
            if known != log.last().index || !in_order {
                return Err(Violation {
                    invariant: "One History",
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
    /// Checks an acceptance of an epoch that was sent: 8. One Acceptance.
    fn accepts(&mut self, node: NodeId, epoch: Epoch, leader: NodeId) -> Result<(), Violation> {
        let other = *self.accepted.entry((epoch, node)).or_insert(leader);
        if other == leader {
            return Ok(());
        }

        let detail = format!("{node} accepts epoch {epoch} of {leader} and {other}");
        Err(violation("One Acceptance")(detail))
    }

    /// Records the coverage that a message shows, and checks 9. Forwarded Once.
    fn sent(
        &mut self,
        to: NodeId,
        message: &Message,
        sometimes: &mut Sometimes,
    ) -> Result<(), Violation> {
        match message {
            Message::Requested { epoch, lane, first, answers } => {
                let answered = self.forwarded.answered((*epoch, to, *lane), *first, answers);
                return answered.map_err(violation("Forwarded Once"));
            }
            Message::AckEpoch { counts: false, .. } => {
                sometimes.reached("an epoch was accepted of another");
            }
            Message::Diff { .. } => sometimes.reached("DIFF"),
            Message::Trunc { .. } => sometimes.reached("TRUNC"),
            Message::Snap { .. } => sometimes.reached("SNAP"),
            Message::Inform { .. } => sometimes.reached("an observer is informed"),
            Message::HandOver { .. } => sometimes.reached("leadership handed over"),
            Message::Look { .. } => sometimes.reached("a leader gives up"),
            _ => {}
        }
        Ok(())
    }

    /// Checks a truncation: 7. Committed Entries Stay.
    fn cut(&mut self, id: NodeId, last: Index, sometimes: &mut Sometimes) -> Result<(), Violation> {
        if last < self.histories.last(id) {
            sometimes.reached("uncommitted entries replaced");
        }

        let lost = self.histories.committed_from(id, last.next()).next();
        if let Some((index, _)) = lost {
            let detail = format!("{id} cuts the committed entry {index}");
            return Err(violation("Committed Entries Stay")(detail));
        }

        self.histories.cut(id, last.next());
        Ok(())
    }

    /// Checks appended entries: 3. Integrity, 5. Local Primary Order, 2. One History.
    fn wrote<R: Rules>(
        &mut self,
        id: NodeId,
        batch: &Batch,
        after: &Zab<R>,
        sometimes: &mut Sometimes,
    ) -> Result<(), Violation> {
        let before = Index(batch.first().0 - 1);
        let epoch = after.state.epoch();
        let is_leader = matches!(after.role, Role::Leader(_));
        if is_leader && (before != self.histories.last(id) || batch.epoch() != epoch) {
            let detail = format!("{id} leads epoch {epoch}, proposes {batch}");
            return Err(violation("Local Primary Order")(detail));
        }

        if !is_leader && !self.histories.knows(batch.last(), batch.epoch()) {
            let detail = format!("{id} has {batch}, which no leader proposed");
            return Err(violation("Integrity")(detail));
        }

        let node = self.nodes.entry(id).or_default();
        if let Some(members) = batch.members()
            && core::mem::replace(&mut node.joint, members.is_joint())
            && !members.is_joint()
        {
            sometimes.reached("joint change left");
        }

        self.cut(id, before, sometimes)?;
        self.histories.extend(id, batch).map_err(violation("One History"))
    }

    /// Checks a history that was replaced by the entries after `base`: 4. Prefix Consistency, 2.
    /// One History.
    fn rewrote(&mut self, id: NodeId, base: Index, entries: &[Batch]) -> Result<(), Violation> {
        self.histories.rebase(id, base).map_err(violation("Prefix Consistency"))?;
        entries.iter().try_for_each(|batch| {
            self.histories.extend(id, batch).map_err(violation("One History"))
        })
    }

    /// Checks entries reported as committed: 4. Prefix Consistency, 6. Global Primary Order. The
    /// leader reports them first, in the epoch in which it commits them.
    fn delivered(&mut self, id: NodeId, batch: &Batch, epoch: Epoch) -> Result<(), Violation> {
        let delivered = self.histories.delivered(id, batch, epoch);
        delivered.map_err(violation("Prefix Consistency"))?;
        let node = self.nodes.entry(id).or_default();
        let before = core::mem::replace(&mut node.delivered_epoch, batch.epoch());
        if batch.epoch() < before {
            let detail = format!("{id} delivered {batch} after epoch {before}");
            return Err(violation("Global Primary Order")(detail));
        }
        Ok(())
    }

    /// Checks a change of leadership: 1. Leadership, 7. Primary Integrity.
    fn leads<R: Rules>(
        &mut self,
        id: NodeId,
        after: &Zab<R>,
        sometimes: &mut Sometimes,
    ) -> Result<(), Violation> {
        let epoch = after.state.epoch();
        let leads = matches!(after.role, Role::Leader(_)).then_some(epoch);
        let node = self.nodes.entry(id).or_default();
        let before = core::mem::replace(&mut node.leads, leads);
        if before == leads {
            return Ok(());
        }

        if before == Some(epoch) {
            sometimes.reached(if after.state.replica.is_voter() {
                "leader looks again"
            } else {
                "removed leader steps down"
            });
        }

        let Some(epoch) = leads else { return Ok(()) };
        sometimes.reached("leader elected");
        if after.state.log.last().index > after.state.replica.commit {
            sometimes.reached("election under load");
        }

        let other = *self.leaders.entry(epoch).or_insert(id);
        if other != id {
            let detail = format!("{id} and {other} both lead epoch {epoch}");
            return Err(violation("Leadership")(detail));
        }

        match self.histories.lacks(id, epoch) {
            None => Ok(()),
            Some(last) => {
                let detail = format!("{id} leads epoch {epoch} without the committed entry {last}");
                Err(violation("Primary Integrity")(detail))
            }
        }
    }
}

fn violation(invariant: &'static str) -> impl Fn(String) -> Violation {
    move |detail| Violation { invariant, detail }
}
