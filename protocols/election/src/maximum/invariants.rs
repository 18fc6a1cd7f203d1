//! The invariant checker, numbered as in the guide. Only events that reached a local user count;
//! events lost in a crash do not.

use alloc::format;

use synod_engine::{
    Effect, Engine, Invariants, NodeId, SmallMap, Sometimes, Stepped, Violation, ensure,
};

use super::{Maximum, Rules, View};
use crate::Event;
use crate::promises::LeadershipCheck;

/// The three invariants of the guide.
#[derive(Clone, Hash, Debug, Default)]
pub struct Safety {
    leaderships: LeadershipCheck,
    now: SmallMap<NodeId, View>,
}

impl<R: Rules> Invariants<Maximum<R>> for Safety {
    /// Only counts coverage points.
    fn stepped(
        &mut self,
        step: &Stepped<'_, Maximum<R>>,
        sometimes: &mut Sometimes,
    ) -> Result<(), Violation> {
        let after = step.after.view();
        let Some(before) = self.now.insert(step.node, after) else { return Ok(()) };
        if before.best.node > after.best.node {
            sometimes.reached("the highest was forgotten");
        }
        let led = |view: View| view.reign.is_some_and(|leadership| leadership.leader == step.node);
        match (led(before), led(after)) {
            (true, true) if before.reign != after.reign => sometimes.reached("a leader led anew"),
            (true, false) if after.reign.is_some() => sometimes.reached("a leader gave way"),
            _ => {}
        }
        Ok(())
    }

    fn performed(&mut self, node: NodeId, effect: &Effect<Maximum<R>>) -> Result<(), Violation> {
        let Effect::Emit { event, .. } = effect else { return Ok(()) };
        self.leaderships.check_event(node, *event)?;
        let Event::Led(leadership) = event else { return Ok(()) };
        ensure(leadership.leader >= node, "Nobody is led by a lower id", || {
            format!("{node} is led by {leadership}")
        })
    }

    fn recovered(&mut self, node: NodeId, _: &Maximum<R>) -> Result<(), Violation> {
        self.now.remove(&node);
        Ok(())
    }
}
