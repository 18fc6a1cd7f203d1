//! The timers that a node has set.

use synod_engine::Instant;

/// Names and deadlines, in the order of the names. A node has few timers, and a list needs far less
/// code for each engine than a tree.
#[derive(Clone, PartialEq)]
pub(crate) struct TimerList<T> {
    names: Vec<T>,
    deadlines: Vec<Instant>,
}

impl<T: Ord> TimerList<T> {
    pub(crate) fn new() -> Self {
        Self { names: Vec::new(), deadlines: Vec::new() }
    }

    pub(crate) fn names(&self) -> &[T] {
        &self.names
    }

    pub(crate) fn deadlines(&self) -> &[Instant] {
        &self.deadlines
    }

    pub(crate) fn set(&mut self, timer: T, due: Instant) {
        match self.names.binary_search(&timer) {
            Ok(position) => self.deadlines[position] = due,
            Err(position) => {
                self.names.insert(position, timer);
                self.deadlines.insert(position, due);
            }
        }
    }

    pub(crate) fn cancel(&mut self, timer: &T) {
        if let Ok(position) = self.names.binary_search(timer) {
            self.take(position);
        }
    }

    pub(crate) fn take(&mut self, position: usize) -> (T, Instant) {
        (self.names.remove(position), self.deadlines.remove(position))
    }
}

/// The deadlines with their positions, the earliest first.
pub(crate) fn in_firing_order(deadlines: &[Instant]) -> Vec<(Instant, usize)> {
    let mut order: Vec<_> = deadlines.iter().copied().zip(0..).collect();
    order.sort_unstable();
    order
}
