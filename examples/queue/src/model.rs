//! The sequential specification of one task, against which histories are checked.

use serde::{Deserialize, Serialize};

/// The state of one task.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Model {
    is_pushed: bool,
    is_done: bool,
    /// The last attempt that was offered.
    attempt: u64,
    /// Whether that attempt has expired.
    is_over: bool,
}

/// An observed event of a task.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    /// The task was pushed.
    Pushed,
    /// The task was offered as this attempt.
    Offered(u64),
    /// The task belonged to this attempt, which may have finished it.
    Held(u64),
    /// This attempt finished the task.
    Done(u64),
    /// This attempt was reported as expired.
    Over(u64),
    /// The task was not in the queue.
    Gone,
}

impl Model {
    /// The state after `step`; `None` if a correct queue cannot take that step.
    #[must_use]
    pub fn after(&self, step: Step) -> Option<Self> {
        let after = self.clone();
        let (is_legal, after) = match step {
            Step::Pushed => (!self.is_pushed, Self { is_pushed: true, ..after }),
            Step::Offered(attempt) => {
                let is_next = self.is_pushed && !self.is_done && attempt > self.attempt;
                (is_next, Self { attempt, is_over: false, ..after })
            }
            Step::Held(attempt) => (attempt == self.attempt && !self.is_over, after),
            Step::Done(attempt) => {
                let is_its = attempt == self.attempt && !self.is_over && !self.is_done;
                (is_its, Self { is_done: true, ..after })
            }
            Step::Over(attempt) => {
                let is_current = attempt == self.attempt;
                (
                    !(is_current && self.is_done),
                    Self { is_over: self.is_over || is_current, ..after },
                )
            }
            Step::Gone => (self.is_done || !self.is_pushed, after),
        };
        is_legal.then_some(after)
    }
}
