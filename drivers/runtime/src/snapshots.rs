//! Limits the number of snapshots written at once. Each holds a frozen state and shares the disk
//! with the log.

use std::collections::VecDeque;

use synod_engine::TaskId;

use crate::groups::GroupSlot;

/// Snapshots that are written at the same time.
const AT_A_TIME: usize = 2;

/// The queue of groups that want to write a snapshot. Each group has at most one request.
#[derive(Default)]
pub(crate) struct Snapshots {
    waiting: VecDeque<(GroupSlot, TaskId)>,
    writing: usize,
}

impl Snapshots {
    /// Queues a request of the group at `slot`. Returns the request that may begin now.
    pub(crate) fn ask(&mut self, slot: GroupSlot, id: TaskId) -> Option<(GroupSlot, TaskId)> {
        self.waiting.push_back((slot, id));
        self.begin()
    }

    /// Records that a snapshot finished or failed. Returns the request that may begin now.
    pub(crate) fn done(&mut self) -> Option<(GroupSlot, TaskId)> {
        self.writing -= 1;
        self.begin()
    }

    fn begin(&mut self) -> Option<(GroupSlot, TaskId)> {
        if self.writing == AT_A_TIME {
            return None;
        }
        let next = self.waiting.pop_front()?;
        self.writing += 1;
        Some(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_snapshots_are_bounded_and_start_in_order() {
        let mut snapshots = Snapshots::default();
        let wanted: Vec<_> = (0..5).map(|group| (GroupSlot(group), TaskId(7))).collect();
        let begun: Vec<_> =
            wanted.iter().filter_map(|(slot, id)| snapshots.ask(*slot, *id)).collect();
        assert_eq!(begun, wanted[..AT_A_TIME]);
        let mut rest = Vec::new();
        for _ in 0..5 {
            rest.extend(snapshots.done());
        }
        assert_eq!(rest, wanted[AT_A_TIME..]);
        assert_eq!(snapshots.ask(GroupSlot(9), TaskId(1)), Some((GroupSlot(9), TaskId(1))));
    }
}
