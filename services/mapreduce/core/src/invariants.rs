//! The invariant checker, with invariants numbered as in the guide.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;

use synod_engine::{Effect, Invariants, NodeId, Sometimes, Stepped, Violation, ensure};

use crate::{Attempt, End, Fact, Message, Node, Order, Phase, Task};

/// Checks invariants 1 and 2 of the [crate] page, on orders and on the facts that became durable.
#[derive(Clone, Debug, Default)]
pub struct Safety {
    results: BTreeMap<Task, Attempt>,
    refused: BTreeSet<Attempt>,
}

impl Invariants<Node> for Safety {
    fn stepped(
        &mut self,
        step: &Stepped<'_, Node>,
        sometimes: &mut Sometimes,
    ) -> Result<(), Violation> {
        let Some(tasks) = step.after.tasks() else { return Ok(()) };
        for effect in step.effects {
            match effect {
                Effect::Persist(fact) => sometimes.reached(match fact {
                    Fact::Begun if tasks.epoch() > 1 => "coordinator restarted",
                    Fact::Begun => "coordinator started",
                    Fact::Done { .. } => "task finished",
                    Fact::Lost(_) => "map output lost",
                    Fact::Failed(..) => "task failed",
                    Fact::Ended(End::Done) => "job finished",
                    Fact::Ended(End::Failed(..)) => "job failed",
                    Fact::Ended(End::Cancelled) => "job cancelled",
                }),
                Effect::Send { message: Message::Order(_, Order::Run(work)), .. } => {
                    let maps = tasks.len(Phase::Map);
                    ensure(
                        work.attempt.task.phase == Phase::Map || work.sources.len() == maps,
                        "A reduce begins only when every map has a result",
                        || format!("{} has {} of {maps} sources", work.attempt, work.sources.len()),
                    )?;
                }
                Effect::Send { message: Message::Order(_, Order::Drop(attempt)), .. } => {
                    let result = tasks.result(attempt.task);
                    if result.is_some_and(|(source, _)| source.attempt != *attempt)
                        && self.refused.insert(*attempt)
                    {
                        sometimes.reached("duplicate attempt dropped");
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn performed(&mut self, _: NodeId, effect: &Effect<Node>) -> Result<(), Violation> {
        match effect {
            Effect::Persist(Fact::Done { attempt, .. }) => {
                let earlier = self.results.insert(attempt.task, *attempt);
                earlier.map_or(Ok(()), |earlier| {
                    let detail = format!("the result of {attempt} replaced that of {earlier}");
                    Err(Violation { invariant: "A task has at most one result at a time", detail })
                })
            }
            Effect::Persist(Fact::Lost(attempt)) => {
                self.results.remove(&attempt.task);
                let is_map = attempt.task.phase == Phase::Map;
                ensure(is_map, "The result of a reduce never changes", || format!("{attempt}"))
            }
            _ => Ok(()),
        }
    }
}
