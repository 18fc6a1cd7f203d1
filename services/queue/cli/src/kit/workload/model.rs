//! The sequential specification of one task of a named queue.
//!
//! Clients miss the attempts whose offers got lost. The model therefore knows only a lower bound of a
//! task's failures: it demands that a task is dead at the limit, and allows that earlier.

use serde::{Deserialize, Serialize};
use synod_harness::workload::objects::Object;

#[derive(Clone, Copy, Default, PartialEq, Hash, Debug)]
pub(crate) struct Task {
    phase: Phase,
    max_attempts: Option<u32>,
    /// The last attempt that was offered.
    attempt: u64,
    /// Number of offers since the push or the last retry.
    offers: u32,
    /// Whether the last attempt ended without a report of its worker.
    has_expired: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Hash, Debug)]
enum Phase {
    #[default]
    Unpushed,
    /// The task is waiting or delayed.
    Queued,
    /// The last attempt is not known to have ended.
    Taken,
    Dead,
    Gone,
}

/// An observed event of a task. Numbers are those of attempts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Step {
    /// The task was pushed into a queue with this limit.
    Pushed(Option<u32>),
    Offered(u64),
    Extended(u64),
    /// The attempt had not expired, and no later one had begun. Attempt 0 stands for the push.
    Reserved(u64),
    Done(u64),
    /// The task was given back. `is_dead` is `None` if the response was lost.
    Failed {
        attempt: u64,
        is_dead: Option<bool>,
    },
    /// The attempt was reported as ended.
    Over(u64),
    Listed {
        is_dead: bool,
    },
    Retried,
    /// A retry found that the task was not dead.
    NotRetried,
    Purged,
    /// The task was not in its queue.
    Gone,
}

impl Object for Task {
    type Step = Step;

    fn after(&self, step: &Step) -> Option<Self> {
        let is_alive = matches!(self.phase, Phase::Queued | Phase::Taken);
        let exists = is_alive || self.phase == Phase::Dead;
        let may_be_dead = exists && self.max_attempts.is_some();
        let is_spent = self.max_attempts.is_some_and(|limit| self.offers >= limit);
        let is_running = |attempt| self.phase == Phase::Taken && attempt == self.attempt;
        let moved = |phase| Self { phase, ..*self };
        let expired = |phase| Self {
            has_expired: self.has_expired || self.phase == Phase::Taken,
            ..moved(phase)
        };

        let (is_legal, after) = match *step {
            Step::Pushed(max_attempts) => {
                (self.phase == Phase::Unpushed, Self { max_attempts, ..moved(Phase::Queued) })
            }
            Step::Offered(attempt) => {
                let offers = self.offers + 1;
                let after = Self { attempt, offers, has_expired: false, ..moved(Phase::Taken) };
                (is_alive && !is_spent && attempt > self.attempt, after)
            }
            Step::Extended(attempt) => (is_running(attempt), *self),
            Step::Reserved(attempt) => (attempt == self.attempt && !self.has_expired, *self),
            Step::Done(attempt) => (is_running(attempt), moved(Phase::Gone)),
            Step::Failed { attempt, is_dead } => match is_dead.unwrap_or(is_spent) {
                true => (is_running(attempt) && may_be_dead, moved(Phase::Dead)),
                false => (is_running(attempt) && !is_spent, moved(Phase::Queued)),
            },
            Step::Over(attempt) if is_running(attempt) => (true, expired(Phase::Queued)),
            Step::Over(_) => (true, *self),
            Step::Listed { is_dead: true } => (may_be_dead, expired(Phase::Dead)),
            Step::Listed { is_dead: false } => (is_alive, *self),
            Step::Retried => (may_be_dead, Self { offers: 0, ..expired(Phase::Queued) }),
            Step::NotRetried => (self.phase != Phase::Dead, *self),
            Step::Purged => (exists, moved(Phase::Gone)),
            Step::Gone => (!exists, *self),
        };
        is_legal.then_some(after)
    }
}
