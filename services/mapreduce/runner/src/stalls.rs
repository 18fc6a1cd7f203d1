//! Finds the attempts whose worker is alive, but whose progress stands still.

use std::collections::BTreeMap;

use crate::Status;

/// Running time without another percent of progress after which an attempt is named.
const STALL_MS: u64 = 30_000;

/// For each running attempt, its percentage and the running time at which that was first seen.
#[derive(Default)]
pub(crate) struct Stalls(BTreeMap<String, (u32, u64)>);

impl Stalls {
    /// Sets [`Status::stalled_ms`] from this status and the earlier ones.
    pub(crate) fn mark(&mut self, status: &mut Status) {
        let earlier = std::mem::take(&mut self.0);
        for worker in &status.workers {
            let Some(attempt) = &worker.attempt else { continue };
            let since_ms = match earlier.get(attempt) {
                Some(&(percent, since_ms)) if percent == worker.percent => since_ms,
                _ => worker.elapsed_ms,
            };
            // A new leader counts the running time of an adopted attempt from 0 again.
            let since_ms = since_ms.min(worker.elapsed_ms);
            self.0.insert(attempt.clone(), (worker.percent, since_ms));
            if worker.elapsed_ms - since_ms >= STALL_MS {
                status.stalled_ms.insert(attempt.clone(), worker.elapsed_ms - since_ms);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::Worker;

    #[test]
    fn an_attempt_is_named_while_its_progress_stands_still() {
        let mut stalls = Stalls::default();
        let mut stalled_ms = |attempt: &str, percent, elapsed_ms| {
            let attempt = Some(attempt.to_owned());
            let workers = vec![Worker { attempt, percent, elapsed_ms, ..Worker::default() }];
            let mut status = Status { workers, ..Status::default() };
            stalls.mark(&mut status);
            status.stalled_ms.into_values().next()
        };
        assert_eq!(stalled_ms("a", 0, 0), None);
        assert_eq!(stalled_ms("a", 5, 40_000), None, "it is slow, but advances");
        assert_eq!(stalled_ms("a", 5, 71_000), Some(31_000));
        assert_eq!(stalled_ms("a", 6, 72_000), None);
        assert_eq!(stalled_ms("b", 6, 200_000), None);
        assert_eq!(stalled_ms("b", 6, 100), None, "a new leader has adopted it");
    }
}
