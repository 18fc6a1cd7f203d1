//! The invariants that all standalone elections share, checked on the events that local users
//! receive.

use alloc::format;

use synod_consensus::Epoch;
use synod_engine::{NodeId, SmallMap, Violation, ensure};

use crate::{Event, Leadership};

/// Checks "One leader per epoch" and "Epochs rise".
#[derive(Clone, Hash, Debug, Default)]
pub(crate) struct LeadershipCheck {
    leaders: SmallMap<Epoch, NodeId>,
    last: SmallMap<NodeId, Leadership>,
    leaders_return: bool,
}

impl LeadershipCheck {
    /// A checker that lets a returning leader resume its epoch if it was not replaced.
    pub(crate) fn where_leaders_return() -> Self {
        Self { leaders_return: true, ..Self::default() }
    }

    /// Checks an event that the user of `node` received.
    pub(crate) fn check_event(&mut self, node: NodeId, event: Event) -> Result<(), Violation> {
        let Event::Led(leadership) = event else { return Ok(()) };
        let leader = *self.leaders.entry(leadership.epoch).or_insert(leadership.leader);
        ensure(leader == leadership.leader, "One leader per epoch", || {
            format!("{node} is led by {leadership}, and that epoch is {leader}'s")
        })?;
        if let Some(last) = self.last.insert(node, leadership) {
            // A follower may follow the same leader again. A leader needs a new epoch, unless
            // leaders may return.
            let again = leadership.leader != node || self.leaders_return;
            let rises = last.epoch < leadership.epoch || (last == leadership && again);
            ensure(rises, "Epochs rise", || {
                format!("{node} was led by {last}, then by {leadership}")
            })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_event(
        leaderships: &mut LeadershipCheck,
        node: u64,
        leader: u64,
        epoch: u64,
    ) -> Option<&'static str> {
        let leadership = Leadership { epoch: Epoch(epoch), leader: NodeId(leader) };
        let result = leaderships.check_event(NodeId(node), Event::Led(leadership));
        result.err().map(|violation| violation.invariant)
    }

    #[test]
    fn shared_and_decreasing_epochs_are_detected() {
        let mut leaderships = LeadershipCheck::default();
        assert_eq!(check_event(&mut leaderships, 1, 3, 5), None);
        assert_eq!(leaderships.check_event(NodeId(1), Event::Leaderless), Ok(()));
        assert_eq!(check_event(&mut leaderships, 1, 3, 5), None, "led again");
        assert_eq!(check_event(&mut leaderships, 2, 4, 5), Some("One leader per epoch"));
        assert_eq!(check_event(&mut leaderships, 2, 2, 4), None, "another node may learn it late");
        assert_eq!(check_event(&mut leaderships, 1, 2, 4), Some("Epochs rise"));
    }

    #[test]
    fn a_leader_needs_a_new_epoch_to_lead_again_unless_leaders_may_return() {
        let mut leaderships = LeadershipCheck::default();
        assert_eq!(check_event(&mut leaderships, 3, 3, 5), None);
        assert_eq!(check_event(&mut leaderships, 3, 3, 5), Some("Epochs rise"));
        assert_eq!(check_event(&mut leaderships, 3, 3, 8), None);
        let mut leaderships = LeadershipCheck::where_leaders_return();
        assert_eq!(check_event(&mut leaderships, 3, 3, 5), None);
        assert_eq!(check_event(&mut leaderships, 3, 3, 5), None);
    }
}
