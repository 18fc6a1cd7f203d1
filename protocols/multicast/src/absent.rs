//! Nodes outside the view that may join it. They are contacted ever more rarely, and never
//! forgotten.
//!
//! The pause between two attempts is an eighth of the time that the node has been absent. A
//! partition therefore heals soon after it ends, and a node that never returns costs about a
//! hundred messages on the first day and a few per day after that.

use synod_engine::{NodeId, SmallMap};

/// Minimum pause between two attempts to contact a node, in heartbeats.
const LEAST_PAUSE: u64 = 2;

/// The pause between two attempts is the node's time of absence divided by this number.
const ABSENCE_PER_PAUSE: u64 = 8;

/// Maximum number of absent nodes that are tracked.
const MOST: usize = 256;

/// The nodes to contact, and the heartbeat count that schedules the attempts.
#[derive(Clone, Hash)]
pub(crate) struct Absent {
    nodes: SmallMap<NodeId, Away>,
    beats: u64,
}

#[derive(Clone, Copy, Hash)]
struct Away {
    since: u64,
    next: u64,
}

impl Absent {
    pub(crate) fn new(nodes: impl Iterator<Item = NodeId>) -> Self {
        let nodes = nodes.take(MOST).map(|node| (node, Away { since: 0, next: 0 }));
        Self { nodes: nodes.collect(), beats: 0 }
    }

    /// Adds a node that dropped out of the view.
    pub(crate) fn add(&mut self, node: NodeId) {
        if self.nodes.len() < MOST {
            let now = self.beats;
            self.nodes.entry(node).or_insert(Away { since: now, next: now + LEAST_PAUSE });
        }
    }

    /// Removes a node that is a member again.
    pub(crate) fn remove(&mut self, node: NodeId) {
        self.nodes.remove(&node);
    }

    pub(crate) fn contains(&self, node: NodeId) -> bool {
        self.nodes.contains_key(&node)
    }

    /// Counts a heartbeat. Returns the nodes to contact now.
    pub(crate) fn beat(&mut self) -> impl Iterator<Item = NodeId> {
        self.beats += 1;
        let now = self.beats;
        let due = self.nodes.iter_mut().filter(move |(_, away)| away.next <= now);
        due.map(move |(node, away)| {
            away.next = now + LEAST_PAUSE.max((now - away.since) / ABSENCE_PER_PAUSE);
            *node
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_absent_node_is_called_ever_more_rarely() {
        let mut absent = Absent::new([NodeId(7)].into_iter());
        let mut calls = |beats: u64| (0..beats).map(|_| absent.beat().count()).sum::<usize>();
        // At 25 heartbeats a second.
        let (first_second, rest_of_day, next_day) =
            (calls(25), calls(25 * 86_399), calls(25 * 86_400));
        assert!((10..=13).contains(&first_second), "{first_second}");
        assert!(rest_of_day < 110, "{rest_of_day}");
        assert!(next_day < 8, "{next_day}");
    }
}
