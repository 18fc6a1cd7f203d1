//! The first seconds of a chat process: its lines wait until it has found the processes that already run.

use std::time::Duration;

use tokio::time::Instant;

/// Length of one round. Longer than the second for which the others ignore a restarted process.
const ROUND: Duration = Duration::from_secs(2);

/// Maximum number of rounds.
const MAX_ROUNDS: u32 = 10;

/// The search for other processes.
pub(super) enum Search {
    /// `received` is the number of datagrams that had arrived when this round began.
    Running { until: Instant, round: u32, received: u64 },
    /// Others were found, or no process answered.
    Over,
    /// Others answered until the end, but no view with them came about.
    Failed,
}

impl Search {
    pub(super) fn start() -> Self {
        Self::Running { until: Instant::now() + ROUND, round: 1, received: 0 }
    }

    /// The end of the current round, while the search runs.
    pub(super) fn deadline(&self) -> Option<Instant> {
        match self {
            Self::Running { until, .. } => Some(*until),
            Self::Over | Self::Failed => None,
        }
    }

    /// Handles a view with `present` of all `listed` processes.
    pub(super) fn view(&mut self, present: usize, listed: usize) {
        if present == listed || present > 1 && matches!(self, Self::Failed) {
            *self = Self::Over;
        }
    }

    /// Ends a round. Another follows if this process is still alone although datagrams arrived.
    pub(super) fn end_round(&mut self, is_alone: bool, received_now: u64) {
        let Self::Running { round, received, .. } = *self else { return };
        *self = if !is_alone || received_now == received {
            Self::Over
        } else if round == MAX_ROUNDS {
            Self::Failed
        } else {
            let until = Instant::now() + ROUND;
            Self::Running { until, round: round + 1, received: received_now }
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_search_goes_on_while_somebody_answers_and_fails_in_the_end() {
        let mut search = Search::start();
        for round in 1..=MAX_ROUNDS {
            assert!(search.deadline().is_some());
            search.end_round(true, round.into());
        }
        assert!(matches!(search, Search::Failed));
        search.view(2, 6);
        assert!(matches!(search, Search::Over));
    }
}
