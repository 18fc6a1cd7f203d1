//! The faults and defaults of `synod torture`, and the setup of each round.

use std::time::Duration;

use synod_io::clock;
use synod_kit::torture::{Driver, NextRound, Outcome, Pending, Result, Subject};

use crate::kit::workload::Tasks;

/// Timeout of the queue's workers. Longer than a leader election takes.
const WORKER_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) static TORTURE: Subject = Subject {
    has_keys: false,
    tenant: Some(&super::tenant::TENANT),
    ..Subject::new("queue", "The work queue", || Box::new(Run))
};

struct Run;

impl Driver for Run {
    fn round<'a>(&self, round: &'a NextRound<'a>) -> Pending<'a, Result<Outcome>> {
        round.run(Tasks::new(clock::now_ms(), WORKER_TIMEOUT, 100))
    }
}

#[cfg(test)]
mod tests;
