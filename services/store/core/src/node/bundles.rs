//! Sends the rows of several writes to an owner as one job.
//!
//! A batch of the local replica ends many writes' second phase in one step. Each would then send a
//! `Merge` to every other owner, and get a reply. A *bundle* is one `Merge` with the rows of many
//! writes, under the id of the first. Its outcome counts for each of them. No write waits for a
//! bundle to fill, and replicas of every release accept one, because repair sends the same job.

#[cfg(test)]
mod tests;

use alloc::vec::Vec;

use synod_engine::{Instant, NodeId, SmallMap, SmallSet};

use crate::{Address, Row};

/// Limits of a bundle. A replica checks its space and its backlog only between jobs.
const MAX_ROWS: usize = 64;
const MAX_BYTES: usize = 128 << 10;

/// The properties that the rows of a bundle share, so that a replica admits all or none of them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Kind {
    pub(super) owner: NodeId,
    pub(super) epoch: u64,
    /// A nearly full disk takes only deletions.
    pub(super) has_values: bool,
}

/// A bundle of the current step.
#[derive(Clone, Debug)]
struct Open {
    id: u64,
    /// The position of its message among those of the step.
    position: usize,
    rows: usize,
    size_bytes: usize,
}

/// The writes that have joined a bundle after the first.
#[derive(Clone, Debug)]
struct Followers {
    ids: Vec<u64>,
    /// The time by which all these writes have timed out.
    deadline: Instant,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Bundles {
    open: SmallMap<Kind, Open>,
    /// By owner and id.
    awaited: SmallMap<(NodeId, u64), Followers>,
    /// The owners that get single rows until the next tick.
    unready: SmallSet<NodeId>,
}

impl Bundles {
    /// Places the row of the write `id`. Returns the position of the message that the row joins, or
    /// `None` if the row needs a new message, which must be put at `next_position`.
    pub(super) fn place(
        &mut self,
        kind: Kind,
        id: u64,
        row: &(Address, Row),
        next_position: usize,
        deadline: Instant,
    ) -> Option<usize> {
        if self.unready.contains(&kind.owner) {
            return None;
        }
        let size_bytes = row.0.key.len() + row.1.size_bytes();
        let has_room =
            |open: &&mut Open| open.rows < MAX_ROWS && open.size_bytes + size_bytes <= MAX_BYTES;
        let Some(open) = self.open.get_mut(&kind).filter(has_room) else {
            self.open.insert(kind, Open { id, position: next_position, rows: 1, size_bytes });
            return None;
        };

        open.rows += 1;
        open.size_bytes += size_bytes;
        let followers = self.awaited.entry((kind.owner, open.id));
        followers.or_insert_with(|| Followers { ids: Vec::new(), deadline }).ids.push(id);
        Some(open.position)
    }

    /// Ends the step, whose messages are sent.
    pub(super) fn close(&mut self) {
        self.open.clear();
    }

    /// The other writes for which the reply to `id` counts. There are none unless it answers a bundle.
    pub(super) fn take_followers(&mut self, owner: NodeId, id: u64) -> Vec<u64> {
        self.awaited.remove(&(owner, id)).map(|followers| followers.ids).unwrap_or_default()
    }

    /// Stops bundles for an owner that is not ready for some of its partitions.
    pub(super) fn suspend(&mut self, owner: NodeId) {
        self.unready.insert(owner);
    }

    /// Forgets the bundles whose replies were lost.
    pub(super) fn tick(&mut self, now: Instant) {
        self.awaited.retain(|_, followers| now < followers.deadline);
        self.unready.clear();
    }
}
