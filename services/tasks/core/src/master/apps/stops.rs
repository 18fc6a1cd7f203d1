//! Delays the kills of tasks that have left the address list. A task leaves it when the registry no
//! longer wants it. A new master that finds such a task waits for the whole delay again.
//!
//! Invariant: a delay starts only when the log has applied the batch that unlisted the task, because
//! clients see the old list until then. Each task passes through `unlisted`, `proposed` and `due`.

use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;

use crate::{AgentId, TaskKey};

struct Unlisted {
    agent: AgentId,
    key: TaskKey,
    delay_ms: u64,
}

#[derive(Default)]
pub(in crate::master) struct Stops {
    /// The tasks of the current batch.
    unlisted: Vec<Unlisted>,
    /// Each task with the sequence number of the proposal that it waits for, in ascending order.
    proposed: VecDeque<(u64, Unlisted)>,
    /// Each task with the time of its kill.
    due: BTreeSet<(u64, AgentId, TaskKey)>,
}

impl Stops {
    pub(super) fn add(&mut self, agent: &AgentId, key: &TaskKey, delay_ms: u64) {
        self.unlisted.push(Unlisted { agent: agent.clone(), key: key.clone(), delay_ms });
    }

    /// Makes the tasks of the current batch wait for the proposal with this sequence number.
    pub(in crate::master) fn end_batch(&mut self, proposal: u64) {
        self.proposed.extend(self.unlisted.drain(..).map(|task| (proposal, task)));
    }

    /// `applied` is the sequence number of the last proposal that the log has applied.
    pub(in crate::master) fn start_delays(&mut self, applied: u64, now_ms: u64) {
        let count = self.proposed.partition_point(|(proposal, _)| *proposal <= applied);
        for (_, Unlisted { agent, key, delay_ms }) in self.proposed.drain(..count) {
            self.due.insert((now_ms + delay_ms, agent, key));
        }
    }

    pub(super) fn has_running_delay(&self) -> bool {
        !self.due.is_empty()
    }

    pub(super) fn pop_due(&mut self, now_ms: u64) -> Option<(AgentId, TaskKey)> {
        if self.due.first()?.0 > now_ms {
            return None;
        }
        self.due.pop_first().map(|(_, agent, key)| (agent, key))
    }

    pub(super) fn assert_invariants(&self) {
        assert!(self.unlisted.is_empty(), "each unlisted task has its proposal after the batch");
        let is_sorted = self.proposed.iter().is_sorted_by_key(|(proposal, _)| *proposal);
        assert!(is_sorted, "tasks wait in the order of their proposals");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_counts_from_the_moment_when_the_log_applies_the_change() {
        let mut stops = Stops::default();
        stops.add(&"a".into(), &("f".into(), "t".into()), 10);
        stops.end_batch(5);
        stops.assert_invariants();
        stops.start_delays(4, 0);
        assert_eq!(stops.pop_due(100), None);

        stops.start_delays(5, 100);
        assert_eq!(stops.pop_due(109), None);
        assert!(stops.pop_due(110).is_some() && !stops.has_running_delay());
    }
}
