//! Distinguishes a partition between a gateway and the leader from a node that is only slow.
//!
//! The leader sends its clock ten times a second, and before each probe. A gap between two readings
//! is a partition if both nodes ran in it. A stall or an election may explain any other gap, but may
//! also hide a partition or a frozen machine. The leader measures its own gaps by confirmations.

use crate::record::BatchId;

/// The network's delay from which a gateway was cut off. TCP repeats one lost packet sooner.
pub(crate) const CUT_OFF_MS: u64 = 300;
/// The most that a pause between two calls counts, because this node did not run in a longer one.
const MAX_STEP_MS: u64 = 100;
/// Interval between the confirmations by which the leader checks its network.
const CHECK_INTERVAL_MS: u64 = 100;

/// The time since the last reading of the leader's clock.
#[derive(Debug, Default)]
pub(crate) struct Silence {
    /// The part of that time in which this node has run.
    running_ms: u64,
    counted_until_ms: u64,
    /// The last reading on the current link.
    reading_ms: Option<u64>,
    /// A recent reading on any link, and the time of its arrival.
    anchor: Option<(u64, u64)>,
}

impl Silence {
    pub(crate) fn count(&mut self, now_ms: u64) {
        let step_ms = now_ms.saturating_sub(std::mem::replace(&mut self.counted_until_ms, now_ms));
        self.running_ms += step_ms.min(MAX_STEP_MS);
    }

    /// Ends the silence without a reading. Returns its length.
    pub(crate) fn end(&mut self, now_ms: u64) -> u64 {
        self.count(now_ms);
        self.reading_ms = None;
        std::mem::take(&mut self.running_ms)
    }

    /// Ends the silence with a reading. Returns its length, and whether the network has caused it.
    pub(crate) fn end_with(&mut self, reading_ms: u64, now_ms: u64) -> (u64, bool) {
        self.count(now_ms);
        let running_ms = std::mem::take(&mut self.running_ms);
        let previous_ms = self.reading_ms.replace(reading_ms).unwrap_or(reading_ms);
        (running_ms, running_ms >= reading_ms.saturating_sub(previous_ms) + CUT_OFF_MS)
    }

    /// Expects no message until now.
    pub(crate) fn reset(&mut self, now_ms: u64) {
        *self = Self { counted_until_ms: now_ms, ..Self::default() };
    }

    /// The time that has just passed on the leader's clock and not on this node's. The clock of a
    /// paused virtual machine can stand still.
    pub(crate) fn missed_ms(&mut self, reading_ms: u64, now_ms: u64) -> u64 {
        let (earlier_ms, arrival_ms) = *self.anchor.get_or_insert((reading_ms, now_ms));
        let passed_ms = now_ms.saturating_sub(arrival_ms);
        // The readings that were sent meanwhile arrive together, and must add up.
        if passed_ms >= MAX_STEP_MS {
            self.anchor = Some((reading_ms, now_ms));
        }
        reading_ms.saturating_sub(earlier_ms + passed_ms)
    }
}

/// The confirmations by which a leader notices that it reaches no majority.
#[derive(Debug, Default)]
pub(crate) struct MajorityCheck {
    awaited: Option<BatchId>,
    started_ms: u64,
    /// The duration of the previous confirmation. A steady delay is no gap.
    round_trip_ms: u64,
}

impl MajorityCheck {
    /// Starts a confirmation if one is due. Returns whether it did so.
    pub(crate) fn start(&mut self, batch: BatchId, now_ms: u64) -> bool {
        let is_due = self.awaited.is_none() && now_ms >= self.started_ms + CHECK_INTERVAL_MS;
        if is_due {
            self.awaited = Some(batch);
            self.started_ms = now_ms;
        }
        is_due
    }

    pub(crate) fn end(&mut self, batch: BatchId, now_ms: u64) {
        if self.awaited.take_if(|awaited| *awaited == batch).is_some() {
            self.round_trip_ms = now_ms.saturating_sub(self.started_ms);
        }
    }

    /// The longest time for which the leader may have been cut off by now.
    pub(crate) fn gap_ms(&self, now_ms: u64) -> u64 {
        let expected_ms = self.started_ms + self.round_trip_ms;
        self.awaited.map_or(0, |_| (now_ms + CHECK_INTERVAL_MS).saturating_sub(expected_ms))
    }
}
