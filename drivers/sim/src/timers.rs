//! The deadlines of the timers that an engine has set.

/// A small list of deadlines, in the order of the timers' names. Setting one is cheap: the driver
/// wakes at the earliest deadline that was set, even if it has since moved, and then checks again.
pub(crate) struct Timers {
    set: Vec<Timer>,
    /// No timer is due before this.
    soonest: u64,
}

/// The virtual times at which a timer was set and at which it fires.
pub(crate) struct Timer {
    pub(crate) set: u64,
    pub(crate) due: u64,
}

impl Default for Timers {
    fn default() -> Self {
        Self { set: Vec::new(), soonest: u64::MAX }
    }
}

impl Timers {
    /// Replaces or inserts a timer. `found` is the result of a binary search for its name.
    pub(crate) fn set(&mut self, found: Result<usize, usize>, now: u64, due: u64) {
        let timer = Timer { set: now, due };
        match found {
            Ok(position) => self.set[position] = timer,
            Err(position) => self.set.insert(position, timer),
        }
        self.soonest = self.soonest.min(due);
    }

    /// Cancels a timer. `position` is `None` if the timer is not set.
    pub(crate) fn cancel(&mut self, position: Option<usize>) {
        if let Some(position) = position {
            self.set.remove(position);
        }
        if self.set.is_empty() {
            self.soonest = u64::MAX;
        }
    }

    pub(crate) fn all(&self) -> &[Timer] {
        &self.set
    }

    /// The deadline and position of the next timer. Among equal deadlines, the name decides.
    pub(crate) fn first(&self) -> Option<(u64, usize)> {
        self.set.iter().enumerate().map(|(position, timer)| (timer.due, position)).min()
    }

    /// Gives each timer another deadline.
    pub(crate) fn reset(&mut self, deadline: impl Fn(u64) -> u64) {
        self.set.iter_mut().for_each(|timer| timer.due = deadline(timer.due));
        self.soonest = self.first().map_or(u64::MAX, |(due, _)| due);
    }

    /// No timer is due before this.
    #[inline]
    pub(crate) fn soonest(&self) -> u64 {
        self.soonest
    }

    /// Removes the timer that has been due longest, if one is due. Returns its position.
    pub(crate) fn take_due(&mut self, now: u64) -> Option<usize> {
        if self.soonest > now {
            return None;
        }
        match self.first() {
            Some((due, position)) if due <= now => {
                self.set.remove(position);
                Some(position)
            }
            first => {
                self.soonest = first.map_or(u64::MAX, |(due, _)| due);
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_due_comes_first_and_a_cancelled_one_never() {
        let mut timers = Timers::default();
        timers.set(Err(0), 0, 30);
        timers.set(Err(1), 0, 20);
        timers.set(Err(2), 0, 10);
        timers.set(Ok(2), 0, 40);
        timers.cancel(None);
        assert_eq!(timers.soonest(), 10);
        assert_eq!(timers.take_due(10), None);
        assert_eq!(timers.soonest(), 20);
        assert_eq!((timers.take_due(35), timers.take_due(35)), (Some(1), Some(0)));
        timers.cancel(Some(0));
        assert_eq!(timers.take_due(99), None);
        assert_eq!(timers.soonest(), u64::MAX);
    }
}
