//! The invariant checker, numbered as in the guide. Only events that reached a local user count;
//! events lost in a crash do not.

use alloc::format;

use synod_engine::{
    Effect, Engine, Invariants, NodeId, SmallMap, Sometimes, Stepped, Violation, ensure,
};

use super::{Bully, Role, Rules};
use crate::Event;
use crate::promises::LeadershipCheck;

/// The three invariants of the guide.
#[derive(Clone, Hash, Debug, Default)]
pub struct Safety {
    leaderships: LeadershipCheck,
    now: SmallMap<NodeId, Role>,
}

impl<R: Rules> Invariants<Bully<R>> for Safety {
    /// Only counts coverage points.
    fn stepped(
        &mut self,
        step: &Stepped<'_, Bully<R>>,
        sometimes: &mut Sometimes,
    ) -> Result<(), Violation> {
        let role = step.after.view().role;
        let before = self.now.insert(step.node, role);
        if before == Some(role) {
            return Ok(());
        }
        match (before, role) {
            (Some(Role::Yielding), Role::Asking) => sometimes.reached("yielded in vain"),
            (Some(Role::Leading(_)), Role::Following(_)) => sometimes.reached("a leader gave way"),
            _ => {}
        }
        Ok(())
    }

    fn performed(&mut self, node: NodeId, effect: &Effect<Bully<R>>) -> Result<(), Violation> {
        let Effect::Emit { event, .. } = effect else { return Ok(()) };
        self.leaderships.check_event(node, *event)?;
        let Event::Led(leadership) = event else { return Ok(()) };
        ensure(leadership.leader >= node, "Nobody is led by a lower id", || {
            format!("{node} is led by {leadership}")
        })
    }

    fn recovered(&mut self, node: NodeId, _: &Bully<R>) -> Result<(), Violation> {
        self.now.remove(&node);
        Ok(())
    }
}
