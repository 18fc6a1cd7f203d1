//! The workload for the replicated work queue. Each client both pushes tasks and works on them.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_check::Operation;
use synod_harness::workload::http::Posted;
use synod_harness::workload::objects::{Object, Objects, proven};
use synod_harness::workload::{Calls, CheckedWorkload, History, Outcome, Workload};
use synod_queue::{
    Answer as QueryAnswer, Client as Requests, Done, Model, Offer, Push, Response, Step, Take,
};
use synod_sim::Rng;

#[cfg(test)]
mod tests;

/// The prefix of all test tasks. Other tasks are not completed, so the queue offers them again.
const OURS: &str = "workbench/";

/// Maximum time that a take waits for a task.
const WAIT_MS: u64 = 1_000;

/// The workload.
#[derive(Clone, Debug)]
pub struct Tasks {
    round: u64,
    silence: Duration,
    relied_on: Duration,
    is_steady: bool,
}

/// A request to the queue, as sent over HTTP. `work` names the task where the request does not.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "`synod_queue` documents the fields")]
pub enum Call {
    Push(Push),
    Take {
        #[serde(flatten)]
        take: Take,
        wait_ms: u64,
    },
    Done {
        #[serde(flatten)]
        done: Done,
        #[serde(skip)]
        work: Arc<str>,
    },
    Working {
        attempt: u64,
        #[serde(skip)]
        work: Arc<str>,
    },
    Size,
}

/// A response of the queue.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
#[serde(untagged)]
pub enum Answer {
    /// The response to a request that is written to the log.
    Written(Response),
    /// The response to a request that is not written to the log.
    Read(QueryAnswer),
}

const NOTHING_IS_LEFT: Answer = Answer::Read(QueryAnswer::Size(0, 0));

/// The state of one client.
pub struct Worker {
    number: u64,
    requests: Requests,
    pushed: u64,
    taken: u64,
    holds: Option<Offer>,
    /// The latest queue size received. Used by the final client.
    left: Option<Answer>,
}

impl Tasks {
    /// Creates the workload. `silence` is the queue's timeout for a worker. `relied_on` is how long
    /// a worker assumes that it holds its task, which may differ because clocks drift. `round` must
    /// be unique per queue.
    #[must_use]
    pub fn new(round: u64, silence: Duration, relied_on: Duration) -> Self {
        Self { round, silence, relied_on, is_steady: false }
    }

    /// Creates a benchmark workload. Each client repeats push, take and done, and never abandons a
    /// task.
    #[must_use]
    pub fn steady(round: u64) -> Self {
        Self { is_steady: true, ..Self::new(round, Duration::from_secs(3), Duration::ZERO) }
    }

    /// The prefix of this round's tasks.
    fn prefix(&self) -> String {
        format!("{OURS}{:x}-", self.round)
    }

    fn take(&self, client: &mut Worker) -> Call {
        client.taken += 1;
        Call::Take { take: client.requests.take(self.silence), wait_ms: WAIT_MS }
    }
}

fn done(requests: &mut Requests, Offer { attempt, work, .. }: &Offer) -> Call {
    Call::Done { done: requests.done(*attempt), work: work.clone() }
}

impl Workload for Tasks {
    type Call = Call;
    type Answer = Answer;
    type Client = Worker;

    fn client(&self, number: u64) -> Worker {
        let requests = Requests::new((self.round << 20).wrapping_add(number));
        Worker { number, requests, pushed: 0, taken: 0, holds: None, left: None }
    }

    fn draw(&self, client: &mut Worker, rng: &mut Rng) -> Call {
        let chance = if self.is_steady { 9 } else { rng.below(10) };
        match &client.holds {
            Some(_) if chance == 0 => {
                client.holds = None;
                Call::Size
            }
            Some(Offer { attempt, work, .. }) if chance < 4 => {
                Call::Working { attempt: *attempt, work: work.clone() }
            }
            Some(offer) => done(&mut client.requests, offer),
            None if chance < 5 || self.is_steady && client.pushed == client.taken => {
                client.pushed += 1;
                let work = format!("{}{}-{}", self.prefix(), client.number, client.pushed);
                Call::Push(client.requests.push(work))
            }
            None => self.take(client),
        }
    }

    fn ended(&self, client: &mut Worker, call: &Call, outcome: &Outcome<Answer>) {
        match (call, outcome) {
            (Call::Done { .. }, _) | (_, Outcome::Done(Answer::Read(QueryAnswer::Stop))) => {
                client.holds = None;
            }
            (_, Outcome::Done(Answer::Written(Response::Offered(offer)))) => {
                client.holds = offer.work.starts_with(OURS).then(|| offer.clone());
            }
            (Call::Size, Outcome::Done(left)) => client.left = Some(left.clone()),
            _ => {}
        }
    }

    fn is_read(&self, call: &Call) -> bool {
        matches!(call, Call::Working { .. } | Call::Size)
    }

    fn kind(&self, call: &Call) -> &'static str {
        match call {
            Call::Push(_) => "push",
            Call::Take { .. } => "take",
            Call::Done { .. } => "done",
            Call::Working { .. } => "working",
            Call::Size => "size",
        }
    }

    /// Requests are numbered, so the queue deduplicates them.
    fn may_repeat(&self, _: &Call) -> bool {
        true
    }
}

impl Posted for Tasks {
    const SERVICE: &'static str = "queue";
}

/// The model of one task.
#[derive(Clone, Default, PartialEq, Hash)]
pub struct Task(Model);

impl fmt::Debug for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Object for Task {
    type Step = Step;

    fn after(&self, step: &Step) -> Option<Self> {
        self.0.after(*step).map(Self)
    }
}

impl CheckedWorkload for Tasks {
    type Model = Objects<Task>;

    fn name(&self) -> Option<&'static str> {
        Some("tasks")
    }

    /// Completes the remaining tasks until the queue is empty.
    fn last(&self, client: &mut Worker) -> Option<Call> {
        match (&client.holds, client.left.take()) {
            (Some(offer), _) => Some(done(&mut client.requests, offer)),
            (None, Some(NOTHING_IS_LEFT)) => None,
            (None, Some(_)) => Some(self.take(client)),
            (None, None) => Some(Call::Size),
        }
    }

    fn history(&self, calls: Calls<Self>) -> History<Self> {
        let (ours, mut history) = (self.prefix(), Vec::new());
        for call in &calls {
            let about = proves(call).filter(|(task, _)| task.starts_with(&ours));
            let Some((task, step)) = about else { continue };
            history.push(proven(call, task, step));
            // The worker must hold the task for `relied_on` from the invocation, unless the
            // response came later.
            let until = call.invoked + self.relied_on.as_nanos() as u64;
            if let Step::Offered(attempt) | Step::Held(attempt) = step
                && call.returned.as_ref().is_some_and(|returned| returned.at < until)
            {
                let relied_on = Operation::returned(call.client, until..=until, (), ());
                history.push(proven(&relied_on, task, Step::Held(attempt)));
            }
        }
        // An empty queue proves that every task is gone.
        let empty = calls.iter().filter(|call| call.output() == Some(&NOTHING_IS_LEFT));
        if let Some(empty) = empty.max_by_key(|call| call.invoked) {
            let tasks: BTreeSet<String> =
                history.iter().map(|operation| operation.input.key.clone()).collect();
            history.extend(tasks.iter().map(|task| proven(empty, task, Step::Gone)));
        }
        history
    }
}

/// Returns the task and the step that a call proves, if any.
fn proves(call: &Operation<Call, Answer>) -> Option<(&str, Step)> {
    Some(match (&call.input, call.output()) {
        (Call::Push(push), Some(Answer::Written(Response::Pushed(_))) | None) => {
            (&push.work, Step::Pushed)
        }
        (_, Some(Answer::Written(Response::Offered(offer)))) => {
            (&offer.work, Step::Offered(offer.attempt))
        }
        (Call::Done { done, work }, Some(Answer::Written(Response::Done)) | None) => {
            (work, Step::Done(done.attempt))
        }
        (Call::Done { done, work }, Some(Answer::Written(Response::Over))) => {
            (work, Step::Over(done.attempt))
        }
        (Call::Working { attempt, work }, Some(Answer::Read(QueryAnswer::GoOn))) => {
            (work, Step::Held(*attempt))
        }
        (Call::Working { attempt, work }, Some(Answer::Read(QueryAnswer::Stop))) => {
            (work, Step::Over(*attempt))
        }
        _ => return None,
    })
}
