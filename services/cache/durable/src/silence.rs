//! Distinguishes a partition between a gateway and the leader from a node that is only slow.
//!
//! The leader sends its clock ten times a second, and before each probe. A gap between two readings
//! is harmless if this node did not run, because its kernel still saw clients leave. It is harmless
//! too if the readings show that the leader did not run. Any other gap is the network's.

/// The network's delay from which a gateway was cut off. TCP repeats one lost packet sooner.
pub(crate) const CUT_OFF_MS: u64 = 300;
/// The most that a pause between two calls counts, because this node did not run in a longer one.
const MAX_STEP_MS: u64 = 100;

/// The time since the last reading of the leader's clock.
#[derive(Debug, Default)]
pub(crate) struct Silence {
    /// The part of that time in which this node has run.
    running_ms: u64,
    counted_until_ms: u64,
    /// The last reading on the current link.
    reading_ms: Option<u64>,
}

impl Silence {
    pub(crate) fn count(&mut self, now_ms: u64) {
        let step_ms = now_ms.saturating_sub(std::mem::replace(&mut self.counted_until_ms, now_ms));
        self.running_ms += step_ms.min(MAX_STEP_MS);
    }

    /// Ends the silence without a reading. Returns whether it was long.
    pub(crate) fn end(&mut self, now_ms: u64) -> bool {
        self.count(now_ms);
        self.reading_ms = None;
        std::mem::take(&mut self.running_ms) >= CUT_OFF_MS
    }

    /// Ends the silence with a reading. Returns whether the network has held that up.
    pub(crate) fn end_with(&mut self, reading_ms: u64, now_ms: u64) -> bool {
        self.count(now_ms);
        let running_ms = std::mem::take(&mut self.running_ms);
        let previous_ms = self.reading_ms.replace(reading_ms).unwrap_or(reading_ms);
        running_ms >= reading_ms.saturating_sub(previous_ms) + CUT_OFF_MS
    }
}
