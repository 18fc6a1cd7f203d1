//! The invariant checker, numbered as in the guide. Only performed effects count; effects lost in a
//! crash do not.

use alloc::format;
use alloc::sync::Arc;

use synod_consensus::Epoch;
use synod_engine::{
    Effect, Engine, Invariants, NodeId, SmallMap, SmallSet, Sometimes, Stepped, To, Violation,
    ensure,
};

use super::{Cause, Config, Event, Failover, Message, Role, Rules, Shard, View};
use crate::promises::LeadershipCheck;
use crate::{Candidates, Event as ElectionEvent};

/// The six invariants of the guide.
#[derive(Clone, Hash, Debug)]
pub struct Safety {
    shards: Arc<[Shard]>,
    candidates: Candidates,
    leaderships: LeadershipCheck,
    /// The candidate that each node voted for in each block of epochs.
    votes: SmallMap<(u64, NodeId), NodeId>,
    /// For each epoch, the shards whose nodes voted for it.
    support: SmallMap<Epoch, SmallSet<usize>>,
    /// For each primary, the shards whose nodes have ever reported it as suspected.
    missed: SmallMap<NodeId, SmallSet<usize>>,
    now: SmallMap<NodeId, View>,
}

impl Safety {
    pub fn new<R>(config: &Config<R>) -> Self {
        Self {
            shards: config.shards.clone(),
            candidates: config.candidates.clone(),
            leaderships: LeadershipCheck::where_leaders_return(),
            votes: SmallMap::new(),
            support: SmallMap::new(),
            missed: SmallMap::new(),
            now: SmallMap::new(),
        }
    }

    fn shard_of(&self, node: NodeId) -> usize {
        let position = self.shards.iter().position(|shard| shard.nodes.contains(&node));
        position.expect("the node is in the cluster")
    }

    /// Whether these shards are a majority of those with slots.
    fn is_majority(&self, of: Option<&SmallSet<usize>>) -> bool {
        let voting = |shard: &&usize| self.shards[**shard].has_slots;
        let all = self.shards.iter().filter(|shard| shard.has_slots).count();
        of.is_some_and(|shards| 2 * shards.iter().filter(voting).count() > all)
    }

    /// Checks that a replica may stand for election.
    fn stands(&self, node: NodeId, view: &View, cause: Cause) -> Result<(), Violation> {
        let primary = view.reign.leader;
        match cause {
            Cause::Failed => {
                let is_missed = primary == node || self.is_majority(self.missed.get(&primary));
                ensure(is_missed, "A majority misses", || {
                    format!("{node} is a candidate, but no majority has suspected {primary}")
                })
            }
            Cause::HandOver => {
                let Some(old) = self.now.get(&primary) else { return Ok(()) };
                let has_all = old.role != Role::Leading && old.progress <= view.progress;
                ensure(old.reign != view.reign || has_all, "A handover loses nothing", || {
                    format!("{node} ({view}) is a candidate while {primary} is {old}")
                })
            }
            Cause::Force => Ok(()),
        }
    }
}

impl<R: Rules> Invariants<Failover<R>> for Safety {
    fn stepped(
        &mut self,
        step: &Stepped<'_, Failover<R>>,
        sometimes: &mut Sometimes,
    ) -> Result<(), Violation> {
        let view = step.after.view();
        let request = step.effects.iter().find_map(|effect| match effect {
            Effect::Send { message: Message::AuthRequest { cause, .. }, .. } => Some(*cause),
            _ => None,
        });
        if let Some(cause) = request {
            sometimes.reached(match cause {
                Cause::Failed => "stood for a failed primary",
                Cause::HandOver => "stood to take over",
                Cause::Force => "stood by force",
            });
            self.stands(step.node, &view, cause)?;
        }
        let before = self.now.insert(step.node, view);
        let after = &self.now[&step.node];
        match (before.map(|view| view.role), &after.role) {
            (Some(Role::Standing { .. }), Role::Leading) => sometimes.reached("elected"),
            (Some(Role::Standing { .. }), Role::Orphaned { .. }) => {
                sometimes.reached("votes were split or lost");
            }
            (Some(Role::Returning { .. }), Role::Leading) => {
                sometimes.reached("a primary returned");
            }
            (Some(Role::Leading), Role::Returning { .. }) => {
                sometimes.reached("a primary without a majority stopped");
            }
            (Some(Role::Leading), Role::Following) => sometimes.reached("a primary was replaced"),
            _ => {}
        }
        Ok(())
    }

    fn performed(&mut self, node: NodeId, effect: &Effect<Failover<R>>) -> Result<(), Violation> {
        match effect {
            Effect::Send { message: Message::Heartbeat { misses, .. }, .. } => {
                let shard = self.shard_of(node);
                for missed in misses {
                    self.missed.entry(*missed).or_default().insert(shard);
                }
                Ok(())
            }
            Effect::Send { to: To::Node(to), message: Message::AuthAck { epoch }, .. } => {
                let shard = self.shard_of(node);
                self.support.entry(*epoch).or_default().insert(shard);
                let vote = (self.candidates.block(*epoch), node);
                let whose = *self.votes.entry(vote).or_insert(*to);
                ensure(whose == *to, "One vote per epoch", || {
                    format!("{node} votes for {to} in epoch {epoch}, and has voted for {whose}")
                })
            }
            Effect::Emit { event: Event::Led(leadership), .. } => {
                self.leaderships.check_event(node, ElectionEvent::Led(*leadership))?;
                let is_first = self.candidates.block(leadership.epoch) == 1;
                let is_elected = is_first || self.is_majority(self.support.get(&leadership.epoch));
                ensure(is_elected, "A majority elects", || {
                    format!("{node} is led by {leadership}, which no majority voted for")
                })
            }
            _ => Ok(()),
        }
    }

    fn recovered(&mut self, node: NodeId, _: &Failover<R>) -> Result<(), Violation> {
        self.now.remove(&node);
        Ok(())
    }
}
