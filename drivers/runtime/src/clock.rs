//! The time of an engine on a real machine.

use synod_engine::Instant;

/// A monotonic clock, unaffected by wall-clock jumps.
#[derive(Clone, Copy)]
pub struct Clock(std::time::Instant);

impl Clock {
    pub fn start() -> Self {
        Self(std::time::Instant::now())
    }

    pub fn now(self) -> Instant {
        Instant::START + self.0.elapsed()
    }

    pub fn at(self, instant: Instant) -> tokio::time::Instant {
        tokio::time::Instant::from_std(self.0 + instant.since(Instant::START))
    }
}
