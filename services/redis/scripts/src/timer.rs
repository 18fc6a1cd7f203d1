//! The time limit of a script.
//!
//! The limit counts processor time. A stall of the machine must not stop a short script between
//! two of its writes.

use std::cell::Cell;
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

/// Reading the processor time is a system call, so scripts that end sooner than this skip it.
const UNMETERED: Duration = Duration::from_millis(1);

pub(crate) struct Timer {
    limit: Duration,
    started: Cell<Instant>,
    /// The thread's processor time at the first check after [`UNMETERED`].
    metered_from: Cell<Option<Duration>>,
}

fn processor_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

impl Timer {
    pub(crate) fn new(limit: Duration) -> Self {
        Self { limit, started: Cell::new(Instant::now()), metered_from: Cell::new(None) }
    }

    pub(crate) fn start(&self) {
        self.started.set(Instant::now());
        self.metered_from.set(None);
    }

    pub(crate) fn is_over(&self) -> bool {
        let elapsed = self.started.get().elapsed();
        match self.metered_from.get() {
            Some(from) => elapsed > self.limit && processor_time() > from + self.limit,
            None => {
                self.metered_from.set((elapsed > UNMETERED).then(processor_time));
                false
            }
        }
    }

    pub(crate) fn check(&self) -> mlua::Result<()> {
        if self.is_over() {
            let limit_ms = self.limit.as_millis();
            let message = format!("Script exceeded the time limit of {limit_ms} ms.");
            return Err(mlua::Error::runtime(message));
        }
        Ok(())
    }
}
