//! The invariant checker, numbered as in the guide. Only events that reached a local user count;
//! events lost in a crash do not.

use alloc::format;

use synod_consensus::Epoch;
use synod_engine::{
    Effect, Engine, Invariants, NodeId, SmallMap, Sometimes, Stepped, Violation, ensure,
};

use super::{Message, Ring, Role, Rules, Token, View};
use crate::promises::LeadershipCheck;

/// The three invariants of the guide.
#[derive(Clone, Hash, Debug, Default)]
pub struct Safety {
    leaderships: LeadershipCheck,
    /// Each node's last role and round, and the highest candidate that it passed on in that round.
    now: SmallMap<NodeId, (Role, Epoch, Option<NodeId>)>,
}

impl<R: Rules> Invariants<Ring<R>> for Safety {
    fn stepped(
        &mut self,
        step: &Stepped<'_, Ring<R>>,
        sometimes: &mut Sometimes,
    ) -> Result<(), Violation> {
        let View { role, round, successor, .. } = step.after.view();
        let (before, latest, highest) =
            self.now.entry(step.node).or_insert((Role::Waiting, round, None));
        if *latest < round {
            (*latest, *highest) = (round, None);
            if *before == Role::Electing {
                sometimes.reached("another round");
            }
        }
        for effect in step.effects {
            let Effect::Send { message: Message::Pass(token), .. } = effect else { continue };
            if let Token::Candidate { round: of, node } = token
                && *of == round
            {
                *highest = (*highest).max(Some(*node));
            }
        }
        let before = core::mem::replace(before, role);
        match (before, role) {
            (Role::Electing, Role::Leading(leadership)) => {
                sometimes.reached(if successor.is_some() { "a token came home" } else { "alone" });
                ensure(*highest <= Some(step.node), "The highest wins", || {
                    format!("{leadership} leads, and has passed on {highest:?} in round {round}")
                })?;
            }
            (Role::Leading(_), Role::Following(_)) => sometimes.reached("a leader gave way"),
            _ => {}
        }
        Ok(())
    }

    fn performed(&mut self, node: NodeId, effect: &Effect<Ring<R>>) -> Result<(), Violation> {
        match effect {
            Effect::Emit { event, .. } => self.leaderships.check_event(node, *event),
            _ => Ok(()),
        }
    }

    fn recovered(&mut self, node: NodeId, _: &Ring<R>) -> Result<(), Violation> {
        self.now.remove(&node);
        Ok(())
    }
}
