//! The invariant checker for membership.

use alloc::format;

use synod_engine::{Effect, Engine, Invariants, NodeId, SmallMap, Sometimes, Stepped, Violation};

use crate::message::size_bytes;
use crate::{Event, Health, Member, Rules, Swim};

/// Checks the four invariants listed in the crate documentation.
#[derive(Clone, Debug, Default)]
pub struct Sanity {
    /// The highest incarnation that each node has reached, across restarts.
    reached: SmallMap<NodeId, u64>,
    /// The state of each member that each node last reported since its last restart.
    beliefs: SmallMap<NodeId, SmallMap<NodeId, (u64, Health)>>,
}

impl Sanity {
    fn changed(
        &mut self,
        node: NodeId,
        member: &Member,
        sometimes: &mut Sometimes,
    ) -> Result<(), Violation> {
        let before = self.beliefs.entry(node).or_default().insert(member.node, member.rank());
        let broken = |invariant| {
            Err(Violation {
                invariant,
                detail: format!("{node} replaced {before:?} with the older {member}"),
            })
        };
        if self.reached.get(&member.node) < Some(&member.incarnation) {
            return broken("Only a member speaks for itself");
        }
        if before >= Some(member.rank()) {
            return broken("No way back");
        }
        match (before.map(|(_, health)| health), member.health) {
            (Some(Health::Suspect | Health::Dead), Health::Dead) => {
                sometimes.reached("a member was declared dead");
            }
            (_, Health::Dead) => return broken("Suspicion precedes death"),
            (Some(Health::Suspect), Health::Alive) => sometimes.reached("a suspicion was refuted"),
            (Some(Health::Dead), Health::Alive) => sometimes.reached("a dead member returned"),
            (_, Health::Left) => sometimes.reached("a member left"),
            (_, Health::Alive | Health::Suspect) => {}
        }
        Ok(())
    }
}

impl<R: Rules> Invariants<Swim<R>> for Sanity {
    fn stepped(
        &mut self,
        step: &Stepped<'_, Swim<R>>,
        sometimes: &mut Sometimes,
    ) -> Result<(), Violation> {
        let reached = self.reached.entry(step.node).or_default();
        *reached = step.after.view().incarnation.max(*reached);
        for effect in step.effects {
            match effect {
                Effect::Emit { event: Event::Changed(member), .. } => {
                    self.changed(step.node, member, sometimes)?;
                }
                Effect::Emit { event: Event::Forgot(member), .. } => {
                    self.beliefs.entry(step.node).or_default().remove(&member.node);
                    sometimes.reached("a member was forgotten");
                }
                Effect::Send { message, .. }
                    if size_bytes(message) > step.after.config.max_packet_bytes =>
                {
                    let detail = format!("{} sends {} bytes", step.node, size_bytes(message));
                    return Err(Violation { invariant: "Bounded", detail });
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn recovered(&mut self, node: NodeId, _: &Swim<R>) -> Result<(), Violation> {
        self.beliefs.remove(&node);
        Ok(())
    }
}
