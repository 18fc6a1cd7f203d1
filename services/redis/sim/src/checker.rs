//! The invariants of the election, checked on the effects of all hosts.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use synod_election::failover::hosted::{Assignment, Loss};
use synod_engine::{
    Effect, Invariants, NodeId, SmallMap, Sometimes, Stepped, To, Violation, ensure,
};
use synod_redis_core::{ShardId, Signal};

use crate::machine::Machine;
use crate::message::{Event, Message};

#[derive(Default)]
pub(crate) struct Checker {
    /// The candidate that each voter chose, by shard and epoch.
    votes: BTreeMap<(NodeId, u32, u64), NodeId>,
    /// The host that was promoted, by shard and epoch.
    primaries: BTreeMap<(u32, u64), NodeId>,
    /// The highest epoch in which each shard has run a command.
    serving: SmallMap<ShardId, u64>,
    /// The complete copies that hold writes.
    copies: BTreeSet<(NodeId, ShardId)>,
    /// Whether some primary has announced that data was lost. The clients read it.
    pub(crate) has_announced_loss: Rc<Cell<bool>>,
}

impl Checker {
    fn promoted(
        &mut self,
        node: NodeId,
        job: &Assignment,
        is_empty: bool,
    ) -> Result<(), Violation> {
        let Assignment { shard, epoch, .. } = *job;
        let has_data = |host: &&NodeId| self.copies.contains(&(**host, ShardId(shard)));
        // A slow disk can delay a promotion until a later epoch has begun. It then has no effect.
        let is_late = self.primaries.range((shard, epoch + 1)..(shard + 1, 0)).next().is_some();
        let survivor = job.copies.iter().find(has_data).filter(|_| is_empty && !is_late);
        if let Some(survivor) = survivor {
            let detail = format!("{node} leads shard {shard} without the data that {survivor} has");
            return Err(Violation { invariant: "An empty copy replaces no data", detail });
        }
        if job.loss.is_some() {
            self.has_announced_loss.set(true);
        }
        let earlier = self.primaries.insert((shard, epoch), node);
        ensure(earlier.is_none(), "One primary per epoch", || {
            format!("{node} begins epoch {epoch} of shard {shard}, which {earlier:?} has begun")
        })
    }
}

impl Invariants<Machine> for Checker {
    fn stepped(
        &mut self,
        step: &Stepped<'_, Machine>,
        sometimes: &mut Sometimes,
    ) -> Result<(), Violation> {
        let node = step.node;
        for effect in step.effects {
            let Effect::Emit { event, .. } = effect else { continue };
            match *event {
                Event::Promoted { ref assignment, is_empty } => {
                    sometimes.reached(match assignment.loss {
                        None if is_empty => "first election",
                        None => "failover",
                        Some(Loss::Everything) => "all copies lost",
                        Some(Loss::RecentWrites) => "no copy in sync",
                    });
                    self.promoted(node, assignment, is_empty)?;
                }
                Event::Served { shard, epoch } => {
                    let latest = self.serving.insert(shard, epoch).unwrap_or(0);
                    ensure(latest <= epoch, "Leases do not overlap", || {
                        format!(
                            "{node} serves shard {shard} in epoch {epoch}, after epoch {latest}"
                        )
                    })?;
                }
                Event::Holds { shard, has_data: true } => _ = self.copies.insert((node, shard)),
                Event::Holds { shard, has_data: false } => _ = self.copies.remove(&(node, shard)),
                Event::Answer(..) | Event::Assigned(_) | Event::Reached(_) => {}
            }
        }
        Ok(())
    }

    fn performed(&mut self, node: NodeId, effect: &Effect<Machine>) -> Result<(), Violation> {
        let Effect::Send { to: To::Node(candidate), message: Message::Election(message), .. } =
            effect
        else {
            return Ok(());
        };
        let Signal::AuthAck { shard, epoch, .. } = *message else { return Ok(()) };
        let chosen = *self.votes.entry((node, shard, epoch)).or_insert(*candidate);
        ensure(chosen == *candidate, "One vote per epoch", || {
            format!("{node} votes for {chosen} and {candidate} in epoch {epoch} of shard {shard}")
        })
    }

    fn recovered(&mut self, node: NodeId, _: &Machine) -> Result<(), Violation> {
        self.copies.retain(|(host, _)| *host != node);
        Ok(())
    }
}
