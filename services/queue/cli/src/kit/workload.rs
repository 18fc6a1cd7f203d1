//! The workload. Each client pushes tasks, works on them, gives some back, and retries
//! or purges those that it lists.

use std::num::{NonZeroU32, NonZeroUsize};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize, Serializer};
use synod_harness::workload::http::Posted;
use synod_harness::workload::objects::Objects;
use synod_harness::workload::{Calls, CheckedWorkload, History, Outcome, Workload};
use synod_queue_core::{Action, Answer as QueryAnswer, Failed, Listed, Name, Offer};
use synod_queue_core::{Question, Request, Response, State};
use synod_sim::Rng;

use crate::client::Body as HttpBody;

mod history;
pub(crate) mod model;
mod sim;
#[cfg(test)]
mod tests;

pub(crate) const MODEL_NAME: &str = "named-tasks";

const MAX_ATTEMPTS: u32 = 2;
/// Maximum time that a take waits for a task.
const WAIT_MS: u64 = 200;
/// Long enough for a new leader to find that a part has passed.
const DELAY_MS: u64 = 5_000;

/// The workload.
pub(crate) struct Tasks {
    round: u64,
    silence: Duration,
    /// The part of a silence or a delay that clients can rely on, although clocks drift.
    relied_on_percent: u64,
    /// The delay of some pushes and failures.
    pub(super) delay_ms: u64,
    /// The queue without a limit, and the limited one unless the workload is steady.
    queues: Vec<Name>,
    is_steady: bool,
}

/// A request to a queue.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    queue: Name,
    body: Body,
    /// The description of the task that the request names, if it names one.
    work: Option<Arc<str>>,
}

#[derive(Clone, Debug)]
enum Body {
    Change(Request),
    Ask(Question),
}

#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
#[serde(untagged)]
pub(crate) enum Answer {
    Written(Response),
    Read(QueryAnswer),
}

#[derive(Default)]
pub(crate) struct Worker {
    id: u64,
    /// The number of the last request that changes a queue.
    number: u64,
    /// Whether the limit is known to be set. The model assumes it for each task that is pushed.
    has_set_limit: bool,
    holds: Option<(Name, Offer)>,
    listed: Option<(Name, Listed)>,
    /// Whether a steady client has pushed a task since its last take.
    has_pushed: bool,
    /// Whether the last take found no task. It is set at first, because a listing shows an empty
    /// queue at once, while a take would wait.
    is_idle: bool,
    is_final: bool,
    /// Number of queues that the final client has emptied.
    emptied: usize,
    has_removed_limit: bool,
}

impl Worker {
    fn change(&mut self, queue: Name, action: Action, work: Option<Arc<str>>) -> Call {
        self.number += 1;
        let request =
            Request { queue: queue.clone(), client: Some(self.id), number: self.number, action };
        Call { queue, body: Body::Change(request), work }
    }
}

impl Tasks {
    /// `silence` is the queue's timeout for a worker. `round` must be unique per cluster.
    pub(crate) fn new(round: u64, silence: Duration, relied_on_percent: u64) -> Self {
        // A running cluster has users, whose workers must get none of these tasks and lose none.
        let queue =
            |suffix| format!("workbench-{round:x}{suffix}").parse().expect("the name is valid");
        let queues = vec![queue(""), queue("-limited")];
        Self { round, silence, relied_on_percent, delay_ms: DELAY_MS, queues, is_steady: false }
    }

    /// The load of the benchmark. Each client repeats push, take and done in one queue.
    pub(crate) fn steady(round: u64) -> Self {
        let mut tasks = Self { is_steady: true, ..Self::new(round, Duration::from_secs(3), 0) };
        tasks.queues.truncate(1);
        tasks
    }

    fn push(&self, client: &mut Worker, queue: Name, delay_ms: u64) -> Call {
        let work =
            Arc::from(format!("workbench/{:x}-{:x}-{}", self.round, client.id, client.number));
        client.change(queue, Action::Push { work: Arc::clone(&work), delay_ms }, Some(work))
    }

    fn take(&self, client: &mut Worker, queue: Name) -> Call {
        client.change(queue, Action::Take { silence_ms: self.silence.as_millis() as u64 }, None)
    }

    fn limit(&self, client: &mut Worker, max_attempts: Option<NonZeroU32>) -> Call {
        client.change(self.queues[1].clone(), Action::Limit { max_attempts }, None)
    }

    fn draw_delay_ms(&self, rng: &mut Rng) -> u64 {
        if rng.below(4) == 0 { self.delay_ms } else { 0 }
    }

    fn draw_steady(&self, client: &mut Worker) -> Call {
        if let Some((queue, Offer { attempt, work, .. })) = client.holds.take() {
            return client.change(queue, Action::Done { attempt }, Some(work));
        }
        client.has_pushed = !client.has_pushed;
        match client.has_pushed {
            true => self.push(client, self.queues[0].clone(), 0),
            false => self.take(client, self.queues[0].clone()),
        }
    }
}

/// Asks for the oldest task.
fn list(queue: Name, state: Option<State>) -> Call {
    let question = Question::List { state, after: 0, limit: Some(NonZeroUsize::MIN) };
    Call { queue, body: Body::Ask(question), work: None }
}

impl Workload for Tasks {
    type Call = Call;
    type Answer = Answer;
    type Client = Worker;

    fn client(&self, number: u64) -> Worker {
        Worker { id: (self.round << 20).wrapping_add(number), is_idle: true, ..Worker::default() }
    }

    fn draw(&self, client: &mut Worker, rng: &mut Rng) -> Call {
        if self.is_steady {
            return self.draw_steady(client);
        }
        if !client.has_set_limit {
            return self.limit(client, NonZeroU32::new(MAX_ATTEMPTS));
        }
        if let Some((queue, Listed { task, state, work, .. })) = client.listed.take() {
            let action = match state {
                State::Dead if rng.below(3) > 0 => Action::Retry { task: Some(task) },
                _ => Action::Purge { state: None, task: Some(task) },
            };
            return client.change(queue, action, Some(work));
        }

        // A worker abandons its task one time in ten, and reports on it only once.
        if let Some((queue, offer)) = client.holds.take().filter(|_| rng.below(10) > 0) {
            let Offer { attempt, work, .. } = offer.clone();
            let action = match rng.below(9) {
                0..3 => {
                    client.holds = Some((queue.clone(), offer));
                    let body = Body::Ask(Question::Working { attempt });
                    return Call { queue, body, work: Some(work) };
                }
                3..6 => Action::Done { attempt },
                _ => Action::Fail(Failed {
                    attempt,
                    delay_ms: self.draw_delay_ms(rng),
                    ..Failed::default()
                }),
            };
            return client.change(queue, action, Some(work));
        }

        let queue = self.queues[rng.below(2) as usize].clone();
        match rng.below(20) {
            0 => list(queue, None),
            1..3 => list(queue, Some(State::Dead)),
            3..9 => self.push(client, queue, self.draw_delay_ms(rng)),
            _ => self.take(client, queue),
        }
    }

    fn ended(&self, client: &mut Worker, call: &Call, outcome: &Outcome<Answer>) {
        let Outcome::Done(answer) = outcome else { return };
        client.is_idle = *answer == Answer::Written(Response::Empty);
        match answer {
            Answer::Written(Response::Offered(offer)) => {
                client.holds = Some((call.queue.clone(), offer.clone()));
            }
            Answer::Written(Response::Limited) => {
                client.has_set_limit = true;
                client.has_removed_limit = client.emptied == self.queues.len();
            }
            Answer::Read(QueryAnswer::Stop) => client.holds = None,
            Answer::Read(QueryAnswer::Page { tasks, .. }) => {
                client.listed = tasks.first().map(|listed| (call.queue.clone(), listed.clone()));
                client.emptied += usize::from(client.is_final && tasks.is_empty());
            }
            Answer::Written(_) | Answer::Read(_) => {}
        }
    }

    fn is_read(&self, call: &Call) -> bool {
        matches!(call.body, Body::Ask(_))
    }

    fn kind(&self, call: &Call) -> &'static str {
        match &call.body {
            Body::Change(Request { action: Action::Push { .. }, .. }) => "push",
            Body::Change(Request { action: Action::Take { .. }, .. }) => "take",
            Body::Change(Request { action: Action::Done { .. }, .. }) => "done",
            Body::Change(_) | Body::Ask(_) => "other",
        }
    }

    fn is_stored(&self, _: &Call, answer: &Answer) -> bool {
        matches!(answer, Answer::Written(Response::Pushed(_)))
    }

    /// Requests are numbered, so the queue deduplicates them.
    fn may_repeat(&self, _: &Call) -> bool {
        true
    }
}

impl CheckedWorkload for Tasks {
    type Model = Objects<model::Task>;

    fn name(&self) -> Option<&'static str> {
        Some(MODEL_NAME)
    }

    /// Completes the tasks of each queue, also the dead ones, until it is empty.
    fn last(&self, client: &mut Worker) -> Option<Call> {
        client.is_final = true;
        let Some(queue) = self.queues.get(client.emptied).cloned() else {
            // The limit would keep the queue in an attached cluster.
            let has_limit = !self.is_steady && !client.has_removed_limit;
            return has_limit.then(|| self.limit(client, None));
        };
        Some(match (client.holds.take(), client.listed.take()) {
            (Some((_, Offer { attempt, work, .. })), _) => {
                client.change(queue, Action::Done { attempt }, Some(work))
            }
            (_, Some((_, Listed { task, state: State::Dead, work, .. }))) => {
                client.change(queue, Action::Retry { task: Some(task) }, Some(work))
            }
            _ if client.is_idle => list(queue, None),
            _ => self.take(client, queue),
        })
    }

    fn history(&self, calls: Calls<Self>) -> History<Self> {
        history::of(self, &calls)
    }
}

impl Posted for Tasks {
    const SERVICE: &'static str = "queue";
}

/// A map from the route to the body, as [`Posted`] expects it.
impl Serialize for Call {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (verb, mut body) = match &self.body {
            Body::Change(request) => {
                HttpBody::of_action(&request.action, request.client, request.number)
            }
            Body::Ask(question) => HttpBody::of_question(question),
        };
        if let Body::Change(Request { action: Action::Take { .. }, .. }) = &self.body {
            body.wait_ms = Some(WAIT_MS);
        }
        serializer.collect_map([(format!("named/{}/{verb}", self.queue), body)])
    }
}
