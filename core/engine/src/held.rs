//! The queue that holds effects back until the records before them are durable.

use alloc::collections::VecDeque;

/// The number of records that an engine has persisted since it started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position(pub u64);

impl Position {
    /// The position after one more record.
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// Held effects of one engine, in order, each with the position it waits for.
///
/// Positions never decrease from front to back, so only the front is checked for release. No effect
/// overtakes an earlier one.
#[derive(Clone, Debug)]
pub struct HeldQueue<T> {
    queue: VecDeque<(Position, T)>,
}

impl<T> Default for HeldQueue<T> {
    fn default() -> Self {
        Self { queue: VecDeque::new() }
    }
}

impl<T> HeldQueue<T> {
    /// Queues `effect` until the log is durable up to `persisted`, the position of the last record
    /// persisted so far.
    ///
    /// # Panics
    /// If an earlier effect waits for a later position. That is a bug in the driver.
    pub fn hold(&mut self, persisted: Position, effect: T) {
        if let Some((last, _)) = self.queue.back() {
            assert!(*last <= persisted, "held effects wait in the order of their records");
        }
        self.queue.push_back((persisted, effect));
    }

    /// The next effect that may be performed when everything up to `durable` is durable.
    pub fn release(&mut self, durable: Position) -> Option<T> {
        let (position, _) = self.queue.front()?;
        if *position > durable {
            return None;
        }
        self.queue.pop_front().map(|(_, effect)| effect)
    }

    /// Drops the held effects that `gone` selects, such as the start of an aborted task or the
    /// sends of an ended session.
    pub fn cancel(&mut self, mut gone: impl FnMut(&T) -> bool) {
        self.queue.retain(|(_, effect)| !gone(effect));
    }

    /// The held effects, in order.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.queue.iter().map(|(_, effect)| effect)
    }

    pub fn len(&self) -> usize {
        self.queue.len()
    }

    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_overtakes_an_earlier_effect() {
        let mut held = HeldQueue::default();
        held.hold(Position(1), "vote");
        held.hold(Position(1), "reply");
        held.hold(Position(2), "acknowledgement");
        assert_eq!(held.release(Position(0)), None);
        assert_eq!(held.release(Position(1)), Some("vote"));
        assert_eq!(held.release(Position(1)), Some("reply"));
        assert_eq!(held.release(Position(1)), None);
        assert_eq!(held.release(Position(2)), Some("acknowledgement"));
        assert!(held.is_empty());
    }

    #[test]
    fn a_cancelled_effect_is_never_released() {
        let mut held = HeldQueue::default();
        held.hold(Position(1), 7);
        held.hold(Position(1), 8);
        held.cancel(|effect| *effect == 7);
        assert_eq!(held.release(Position(1)), Some(8));
        assert_eq!(held.len(), 0);
    }
}
