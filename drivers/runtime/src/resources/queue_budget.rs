//! A limit shared by all groups of a node.
//!
//! A group may hold as much as it leaves free for the others. A stuck group therefore holds at most
//! half, and the others continue. A node's only group may hold everything.

use std::sync::atomic::{AtomicUsize, Ordering};

/// A capacity and its current use.
pub(crate) struct QueueBudget {
    max: usize,
    is_shared: bool,
    used: AtomicUsize,
}

impl QueueBudget {
    /// At most `max` for `groups` groups together.
    pub(crate) fn new(max: usize, groups: usize) -> Self {
        Self { max, is_shared: groups > 1, used: AtomicUsize::new(0) }
    }

    /// Whether a group that holds `own` may take `more`. Concurrent callers may all succeed, and
    /// exceed the limit by at most their amounts.
    pub(crate) fn has_room(&self, own: usize, more: usize) -> bool {
        let left = self.max.saturating_sub(self.used());

        // `own` is part of `used` too. Counting it twice limits a group to half of what the other
        // groups leave.
        if self.is_shared { own.saturating_add(more) <= left } else { more <= left }
    }

    pub(crate) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// Adds to the amount in use.
    pub(crate) fn take(&self, some: usize) {
        self.used.fetch_add(some, Ordering::Relaxed);
    }

    /// Subtracts from the amount in use.
    pub(crate) fn give_back(&self, some: usize) {
        self.used.fetch_sub(some, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(budget: &QueueBudget) -> usize {
        let mut own = 0;
        while budget.has_room(own, 1) {
            budget.take(1);
            own += 1;
        }
        own
    }

    #[test]
    fn one_group_alone_may_hold_all_and_no_more() {
        let budget = QueueBudget::new(100, 1);
        assert_eq!(fill(&budget), 100);
        assert!(!budget.has_room(100, 1));
        budget.give_back(1);
        assert!(budget.has_room(99, 1) && !budget.has_room(99, 2));
    }

    #[test]
    fn a_greedy_group_leaves_room_for_the_others() {
        let budget = QueueBudget::new(100, 10);
        assert_eq!(fill(&budget), 50);
        assert_eq!(fill(&budget), 25);
        assert!(budget.has_room(0, 1), "there is always room for one that has nothing");
        (0..100).for_each(|_| {
            fill(&budget);
        });
        assert!(budget.used() <= 100);
    }
}
