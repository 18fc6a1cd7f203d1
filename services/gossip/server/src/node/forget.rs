//! Members that an operator has removed from the list.
//!
//! The detector keeps its record of such a member, because a late report that the member is alive
//! would otherwise bring it back. The member is only hidden, and no longer contacted. The request
//! spreads as an entry among the member's facts.

use synod_engine::NodeId;

use super::Node;
use super::published::{FORGOTTEN_KEY, Published};
use crate::wire::{node_id, split};
use crate::{Error, Health, Member};

impl Node {
    pub(crate) fn forget(&mut self, name: &str) -> Result<(), Error> {
        let node = node_id(name);
        let Some(member) = self.swim.engine().member(node) else {
            return Err(Error::Invalid(format!("no member is called {name:?}")));
        };
        if member.health.is_live() {
            let health = member.health;
            return Err(Error::Invalid(format!(
                "{name:?} is {health}: stop it, and wait until it is dead or has left"
            )));
        }
        // The incarnation limits the request to this departure. A member that returns raises it.
        let incarnation = member.incarnation.to_string();
        match self.step_replica(self.write(name, FORGOTTEN_KEY, Some(&incarnation))) {
            Some(refusal) => Err(Error::Full(refusal.to_string())),
            None => Ok(()),
        }
    }

    /// Hides `node` if it has departed and a request covers that departure.
    pub(super) fn apply_forgetting(&mut self, node: NodeId) {
        let Some(member) = self.swim.engine().member(node) else { return };
        let requested = split::<String>(&member.address)
            .and_then(|(name, _)| self.published.get(name))
            .and_then(Published::forgotten_incarnation);
        if member.health.is_live() || requested.is_none_or(|up_to| member.incarnation > up_to) {
            return;
        }

        // A dead member may return, so watchers get one last report that this one is gone for good.
        if let Some(last) = self.describe(member).filter(|last| last.health == Health::Dead) {
            self.changes.send(self.as_change(Member { health: Health::Left, ..last })).ok();
        }
        // The set outlasts the request, which is swept with the member's facts.
        self.forgotten.insert(node);
    }
}
