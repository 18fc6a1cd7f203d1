//! The invariants that all standalone elections share, checked on the events that local users
//! receive.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;

use synod_consensus::Epoch;
use synod_engine::{NodeId, Violation};

use crate::{Event, Reign};

/// Checks "One leader per epoch" and "Epochs rise".
#[derive(Clone, Hash, Debug, Default)]
pub(crate) struct Reigns {
    leaders: BTreeMap<Epoch, NodeId>,
    last: BTreeMap<NodeId, Reign>,
    leaders_return: bool,
}

impl Reigns {
    /// A checker that lets a returning leader resume its epoch if it was not replaced.
    pub(crate) fn where_leaders_return() -> Self {
        Self { leaders_return: true, ..Self::default() }
    }

    /// Checks an event that the user of `node` received.
    pub(crate) fn told(&mut self, node: NodeId, event: Event) -> Result<(), Violation> {
        let Event::Led(reign) = event else { return Ok(()) };
        let leader = *self.leaders.entry(reign.epoch).or_insert(reign.leader);
        ensure(leader == reign.leader, "One leader per epoch", || {
            format!("{node} is led by {reign}, and that epoch is {leader}'s")
        })?;
        if let Some(last) = self.last.insert(node, reign) {
            // A follower may follow the same leader again. A leader needs a new epoch, unless
            // leaders may return.
            let again = reign.leader != node || self.leaders_return;
            let rises = last.epoch < reign.epoch || (last == reign && again);
            ensure(rises, "Epochs rise", || format!("{node} was led by {last}, then by {reign}"))?;
        }
        Ok(())
    }
}

pub(crate) fn ensure(
    holds: bool,
    invariant: &'static str,
    detail: impl FnOnce() -> String,
) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation { invariant, detail: detail() }) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(reigns: &mut Reigns, node: u64, leader: u64, epoch: u64) -> Option<&'static str> {
        let reign = Reign { epoch: Epoch(epoch), leader: NodeId(leader) };
        let result = reigns.told(NodeId(node), Event::Led(reign));
        result.err().map(|violation| violation.invariant)
    }

    #[test]
    fn an_epoch_that_two_lead_and_one_that_falls_are_found() {
        let mut reigns = Reigns::default();
        assert_eq!(told(&mut reigns, 1, 3, 5), None);
        assert_eq!(reigns.told(NodeId(1), Event::Leaderless), Ok(()));
        assert_eq!(told(&mut reigns, 1, 3, 5), None, "led again");
        assert_eq!(told(&mut reigns, 2, 4, 5), Some("One leader per epoch"));
        assert_eq!(told(&mut reigns, 2, 2, 4), None, "another node may hear late");
        assert_eq!(told(&mut reigns, 1, 2, 4), Some("Epochs rise"));
    }

    #[test]
    fn who_led_leads_again_in_another_epoch_but_where_leaders_return() {
        let mut reigns = Reigns::default();
        assert_eq!(told(&mut reigns, 3, 3, 5), None);
        assert_eq!(told(&mut reigns, 3, 3, 5), Some("Epochs rise"));
        assert_eq!(told(&mut reigns, 3, 3, 8), None);
        let mut reigns = Reigns::where_leaders_return();
        assert_eq!(told(&mut reigns, 3, 3, 5), None);
        assert_eq!(told(&mut reigns, 3, 3, 5), None);
    }
}
