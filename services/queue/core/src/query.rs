//! The requests that write nothing to the log, and their answers.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::num::{NonZeroU32, NonZeroUsize};

use serde::{Deserialize, Serialize};

use crate::{Name, Queues, State};

/// Maximum number of tasks in a page.
const MAX_PAGE_TASKS: usize = 1_000;
/// Maximum size of the texts in a page. A larger task gets a page of its own.
const MAX_PAGE_BYTES: usize = 256 << 10;

/// A request that writes nothing to the log.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Query {
    /// Asks for the numbers of waiting and of taken tasks in the default queue.
    Size,
    Queues,
    About(Name, Question),
}

/// A query about one queue. In HTTP, the variant is the route and its fields are the body.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[non_exhaustive]
pub enum Question {
    /// Reports that a worker is still working.
    Working {
        /// The worker's attempt.
        attempt: u64,
    },
    Status {},
    /// Asks for a page of tasks, oldest first.
    List {
        /// The only state in which tasks are listed.
        state: Option<State>,
        /// The number of the last task of the previous page.
        #[serde(default)]
        after: u64,
        /// Maximum number of tasks. A page may be shorter although more tasks follow.
        limit: Option<NonZeroUsize>,
    },
}

/// The result of a query. The first four variants are those of releases up to 0.1.2.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Answer {
    /// The worker keeps the task for `silence_ms`, counted from when it sent the report.
    GoOn,
    /// The worker must stop, because another may have the task.
    Stop,
    /// Only the leader can answer this query. The leader itself can after its next commit.
    AskLeader,
    /// The numbers of waiting and of taken tasks.
    Size(u64, u64),
    /// The default queue, and the others by name.
    Queues(Vec<Summary>),
    Status(Summary),
    Page {
        /// The tasks, oldest first.
        tasks: Vec<Listed>,
        /// Whether further tasks follow.
        more: bool,
    },
}

/// A queue's numbers of tasks in each [`State`], and its limit.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Summary {
    pub name: Name,
    pub waiting: u64,
    pub delayed: u64,
    pub taken: u64,
    pub dead: u64,
    pub max_attempts: Option<NonZeroU32>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Listed {
    pub task: u64,
    pub state: State,
    /// Number of failed attempts since the push or the last retry.
    pub failures: u32,
    /// The reason for the last failure.
    pub reason: Option<Arc<str>>,
    /// The description of the task.
    pub work: Arc<str>,
}

impl Queues {
    pub(crate) fn answer(&self, query: &Query) -> Answer {
        match query {
            Query::Size => {
                let Summary { waiting, taken, .. } = self.summary(&Name::default());
                Answer::Size(waiting, taken)
            }
            Query::Queues => {
                let default = Name::default();
                let named = self.tasks.queues().keys().filter(|name| !name.is_default());
                let names = [&default].into_iter().chain(named);
                Answer::Queues(names.map(|name| self.summary(name)).collect())
            }
            Query::About(_, Question::Working { .. }) => Answer::AskLeader,
            Query::About(name, Question::Status {}) => Answer::Status(self.summary(name)),
            Query::About(name, Question::List { state, after, limit }) => {
                let limit = limit.map_or(MAX_PAGE_TASKS, NonZeroUsize::get).min(MAX_PAGE_TASKS);
                self.page(name, *state, *after, limit)
            }
        }
    }

    /// A queue that does not exist is an empty one.
    pub(crate) fn summary(&self, name: &Name) -> Summary {
        let queue = self.tasks.queues().get(name);
        let [waiting, delayed, taken, dead] = queue.map(|queue| queue.counts).unwrap_or_default();
        let max_attempts = queue.and_then(|queue| queue.max_attempts);
        Summary { name: name.clone(), waiting, delayed, taken, dead, max_attempts }
    }

    fn page(&self, name: &Name, only: Option<State>, after: u64, limit: usize) -> Answer {
        // Pages follow the tasks' numbers, so a task that changes its state between two pages is
        // neither missed nor repeated. One task beyond the limit shows whether more follow.
        let mut tasks = Vec::new();
        let states = State::ALL.into_iter().filter(|state| only.is_none_or(|only| only == *state));
        for state in states {
            let Some(queue) = self.tasks.queues().get(name) else { break };
            let oldest = queue.range(state, after.saturating_add(1)).take(limit + 1);
            tasks.extend(oldest.map(|(number, task)| Listed {
                task: number,
                state,
                failures: task.failures,
                reason: task.reason.clone(),
                work: task.work.clone(),
            }));
        }
        tasks.sort_unstable_by_key(|listed| listed.task);

        let mut page_bytes = 0;
        let fitting = tasks.iter().take(limit).take_while(|listed| {
            page_bytes += listed.work.len() + listed.reason.as_deref().map_or(0, str::len);
            page_bytes <= MAX_PAGE_BYTES
        });
        let length = fitting.count().max(1);
        let more = tasks.len() > length;
        tasks.truncate(length);
        Answer::Page { tasks, more }
    }
}
