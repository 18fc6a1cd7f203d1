//! The timers of one engine, and the wheel that holds the deadlines of all engines of a node.
//!
//! Setting a timer is a store. The wheel learns of a group's earliest deadline at the end of a turn,
//! and only if it is earlier than the one it has: timers are mostly put off. Before the core sleeps,
//! the first entries are brought up to date.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use synod_engine::Instant;

use crate::api::groups::GroupSlot;

/// Deadlines by name. Engines have a handful of timers, so a list beats a tree.
pub(crate) struct Timers<T> {
    set: Vec<(T, Instant)>,
}

impl<T> Default for Timers<T> {
    fn default() -> Self {
        Self { set: Vec::new() }
    }
}

impl<T: Copy + Ord> Timers<T> {
    pub(crate) fn set(&mut self, timer: T, deadline: Instant) {
        match self.set.iter_mut().find(|(name, _)| *name == timer) {
            Some((_, earlier)) => *earlier = deadline,
            None => self.set.push((timer, deadline)),
        }
    }

    pub(crate) fn cancel(&mut self, timer: T) {
        self.set.retain(|(name, _)| *name != timer);
    }

    pub(crate) fn deadline(&self, timer: T) -> Option<Instant> {
        self.set.iter().find(|(name, _)| *name == timer).map(|(_, deadline)| *deadline)
    }

    /// The earliest deadline.
    pub(crate) fn next(&self) -> Option<Instant> {
        self.set.iter().map(|(_, deadline)| *deadline).min()
    }

    /// Takes out the timer that was due first, if one is due.
    pub(crate) fn take_due(&mut self, now: Instant) -> Option<T> {
        let due = self.set.iter().enumerate().filter(|(_, (_, deadline))| *deadline <= now);
        let (slot, _) = due.min_by_key(|(_, (timer, deadline))| (*deadline, *timer))?;
        Some(self.set.swap_remove(slot).0)
    }
}

/// The next wake-up time of each group.
pub(crate) struct Wheel {
    heap: BinaryHeap<Reverse<(Instant, GroupSlot)>>,
    /// The earliest entry of each group in the heap; later ones of the same group are idle.
    armed: Vec<Option<Instant>>,
}

impl Wheel {
    pub(crate) fn new(groups: usize) -> Self {
        Self { heap: BinaryHeap::new(), armed: vec![None; groups] }
    }

    /// Schedules a wake-up of the group at `slot` no later than `deadline`.
    pub(crate) fn arm(&mut self, slot: GroupSlot, deadline: Option<Instant>) {
        let Some(deadline) = deadline else { return };
        let armed = &mut self.armed[slot.0];
        if armed.is_none_or(|armed| deadline < armed) {
            *armed = Some(deadline);
            self.heap.push(Reverse((deadline, slot)));
        }
    }

    /// The earliest wake-up time.
    pub(crate) fn next(&self) -> Option<Instant> {
        self.heap.peek().map(|Reverse((deadline, _))| *deadline)
    }

    /// Postpones the earliest wake-ups until the first one is the `deadline` of its group.
    pub(crate) fn refresh(&mut self, deadline: impl Fn(GroupSlot) -> Option<Instant>) {
        while let Some(Reverse((first, slot))) = self.heap.peek().copied() {
            let deadline = deadline(slot);
            let is_armed = self.armed[slot.0] == Some(first);
            if is_armed && deadline.is_some_and(|deadline| deadline <= first) {
                return;
            }

            self.heap.pop();
            if is_armed {
                self.armed[slot.0] = None;
                self.arm(slot, deadline);
            }
        }
    }

    /// Returns a group whose deadline is at or before `now`, and disarms its timer.
    pub(crate) fn take_due(&mut self, now: Instant) -> Option<GroupSlot> {
        while self.next().is_some_and(|deadline| deadline <= now) {
            let Reverse((deadline, slot)) = self.heap.pop()?;
            let armed = &mut self.armed[slot.0];

            // An entry that an earlier deadline replaced stays in the heap, and is skipped here.
            if *armed == Some(deadline) {
                *armed = None;
                return Some(slot);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_is_woken_once_however_often_its_deadline_moved() {
        let at = Instant::from_nanos;
        let (a, b) = (GroupSlot(0), GroupSlot(1));
        let mut wheel = Wheel::new(2);
        wheel.arm(a, Some(at(30)));
        wheel.arm(a, Some(at(50)));
        wheel.arm(b, Some(at(40)));
        wheel.arm(a, Some(at(20)));
        wheel.arm(a, None);
        assert_eq!(wheel.next(), Some(at(20)));
        assert_eq!(wheel.take_due(at(19)), None);
        assert_eq!(wheel.take_due(at(35)), Some(a));
        assert_eq!(wheel.take_due(at(35)), None);
        wheel.arm(a, Some(at(60)));
        assert_eq!(wheel.take_due(at(99)), Some(b));
        assert_eq!(wheel.take_due(at(99)), Some(a));
        assert_eq!((wheel.take_due(at(99)), wheel.next()), (None, None));
    }

    #[test]
    fn postponed_and_cancelled_timers_cause_no_wake_up() {
        let at = Instant::from_nanos;
        let mut wheel = Wheel::new(3);
        for (slot, deadline) in [(0, 15), (0, 10), (1, 20), (2, 30)] {
            wheel.arm(GroupSlot(slot), Some(at(deadline)));
        }
        wheel.refresh(|slot| [Some(at(40)), None, Some(at(30))][slot.0]);
        assert_eq!(wheel.next(), Some(at(30)));
        assert_eq!(wheel.take_due(at(30)), Some(GroupSlot(2)));
        assert_eq!((wheel.next(), wheel.take_due(at(40))), (Some(at(40)), Some(GroupSlot(0))));
    }

    #[test]
    fn timers_fire_once_in_the_order_of_their_deadlines() {
        let at = Instant::from_nanos;
        let mut timers = Timers::default();
        timers.set('a', at(30));
        timers.set('b', at(20));
        timers.set('c', at(10));
        timers.cancel('c');
        timers.set('a', at(10));
        assert_eq!(timers.next(), Some(at(10)));
        assert_eq!((timers.deadline('b'), timers.deadline('c')), (Some(at(20)), None));
        assert_eq!(timers.take_due(at(9)), None);
        assert_eq!(timers.take_due(at(20)), Some('a'));
        assert_eq!(timers.take_due(at(20)), Some('b'));
        assert_eq!((timers.take_due(at(99)), timers.next()), (None, None));
    }
}
