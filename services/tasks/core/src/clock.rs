//! Notices steps of a node's wall clock.
//!
//! A master's time starts at the wall clock, and continues on the monotonic clock, so no step
//! affects its timeouts. Schedules need the wall clock, so the node replaces its master after a
//! step. The new master moves the times in the registry to its own clock.

use alloc::collections::VecDeque;

use crate::DutyInput;

/// The smallest change of the wall clock that replaces the master.
pub(crate) const STEP_MS: u64 = 5_000;
/// Number of masters that are remembered. One may end before its first proposal is applied.
const MAX_MASTERS: usize = 8;

/// A node's two clocks at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Reading {
    /// Milliseconds since 1970.
    pub wall_ms: u64,
    /// Milliseconds on a clock that does not step.
    pub steady_ms: u64,
}

impl Reading {
    /// The time by this reading's wall clock at a later moment, had it not stepped.
    fn continued_ms(self, now: Self) -> u64 {
        self.wall_ms + (now.steady_ms - self.steady_ms)
    }
}

/// The incarnation and the start of the latest masters on one node, the newest first.
#[derive(Default, Debug)]
pub struct MasterClocks(VecDeque<(u64, Reading)>);

impl MasterClocks {
    /// Returns the inputs that start a master.
    pub fn start(&mut self, incarnation: u64, now: Reading) -> [DutyInput; 2] {
        let earlier = self.0.iter().map(|(master, start)| (*master, start.continued_ms(now)));
        let earlier = DutyInput::EarlierClocks(earlier.collect());
        self.0.push_front((incarnation, now));
        self.0.truncate(MAX_MASTERS);
        [earlier, DutyInput::Start { incarnation, now_ms: now.wall_ms }]
    }

    /// Whether the newest master must be replaced before it gets another input.
    pub fn has_stepped(&self, now: Reading) -> bool {
        let master_ms = self.0.front().map(|(_, start)| start.continued_ms(now));
        master_ms.is_some_and(|master_ms| master_ms.abs_diff(now.wall_ms) >= STEP_MS)
    }
}
