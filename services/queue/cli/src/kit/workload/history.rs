//! Turns the calls of the workload into steps of the model.

use std::collections::BTreeSet;

use synod_check::Operation;
use synod_harness::workload::History;
use synod_harness::workload::objects::proven;
use synod_queue_core::{Action, Answer as QueryAnswer, Name, Question, Response, State};

use super::model::Step;
use super::{Answer, Body, Call, MAX_ATTEMPTS, Tasks};

type Recorded = Operation<Call, Answer>;

pub(super) fn of(workload: &Tasks, calls: &[Recorded]) -> History<Tasks> {
    // The key has the queue's name, so a task that appears in another queue was never pushed.
    let key_of = |queue: &Name, work: &str| format!("{queue}:{work}");
    let given_back = BTreeSet::from_iter(calls.iter().filter_map(|call| match action(call)? {
        Action::Fail(failed) => Some(failed.attempt),
        _ => None,
    }));

    let mut history = Vec::new();
    for call in calls {
        let Some((work, step)) = proves(call, workload) else { continue };
        let key = key_of(&call.input.queue, work);
        history.push(proven(call, &key, step));

        // A worker that gives its task back ends the reservation itself.
        let silence_ms = workload.silence.as_millis() as u64;
        let (attempt, reserved_ms) = match (step, action(call)) {
            (Step::Offered(attempt) | Step::Extended(attempt), _)
                if !given_back.contains(&attempt) =>
            {
                (attempt, silence_ms)
            }
            (_, Some(Action::Push { delay_ms, .. })) => (0, *delay_ms),
            (Step::Failed { attempt, is_dead: Some(false) }, Some(Action::Fail(failed))) => {
                (attempt, failed.delay_ms)
            }
            _ => continue,
        };
        // The period counts from the invocation, and proves nothing if the response came later.
        let until = call.invoked + reserved_ms * 1_000_000 / 100 * workload.relied_on_percent;
        if call.returned.as_ref().is_some_and(|returned| returned.at < until) {
            let relied_on = Operation::returned(call.client, until..=until, (), ());
            history.push(proven(&relied_on, &key, Step::Reserved(attempt)));
        }
    }

    // An empty queue proves that each of its tasks is gone.
    let keys = BTreeSet::from_iter(history.iter().map(|operation| operation.input.key.clone()));
    for queue in &workload.queues {
        let empty = calls.iter().filter(|call| call.input.queue == *queue && shows_no_task(call));
        if let Some(empty) = empty.max_by_key(|call| call.invoked) {
            let prefix = key_of(queue, "");
            let keys = keys.iter().filter(|key| key.starts_with(&prefix));
            history.extend(keys.map(|key| proven(empty, key, Step::Gone)));
        }
    }
    history
}

fn action(call: &Recorded) -> Option<&Action> {
    match &call.input.body {
        Body::Change(request) => Some(&request.action),
        Body::Ask(_) => None,
    }
}

fn shows_no_task(call: &Recorded) -> bool {
    matches!(
        (&call.input.body, call.output()),
        (Body::Ask(Question::List { state: None, .. }), Some(Answer::Read(QueryAnswer::Page { tasks, .. })))
            if tasks.is_empty()
    )
}

/// Returns the task and the step that a call proves, if any. A change without a response may have
/// taken its step.
fn proves<'a>(call: &'a Recorded, workload: &Tasks) -> Option<(&'a str, Step)> {
    let limit = (call.input.queue != workload.queues[0]).then_some(MAX_ATTEMPTS);
    let step = match (&call.input.body, call.output()) {
        (_, Some(Answer::Written(Response::Offered(offer)))) => {
            return Some((&offer.work, Step::Offered(offer.attempt)));
        }
        (_, Some(Answer::Read(QueryAnswer::Page { tasks, .. }))) => {
            let listed = tasks.first()?;
            return Some((&listed.work, Step::Listed { is_dead: listed.state == State::Dead }));
        }
        (Body::Ask(Question::Working { attempt }), Some(Answer::Read(answer))) => match answer {
            QueryAnswer::GoOn => Step::Extended(*attempt),
            _ => Step::Over(*attempt),
        },
        (Body::Change(request), Some(Answer::Written(response))) => {
            step_of(limit, &request.action, Some(response))?
        }
        (Body::Change(request), None) => step_of(limit, &request.action, None)?,
        _ => return None,
    };
    Some((call.input.work.as_deref()?, step))
}

fn step_of(limit: Option<u32>, action: &Action, response: Option<&Response>) -> Option<Step> {
    Some(match (action, response) {
        (Action::Push { .. }, Some(Response::Pushed(_)) | None) => Step::Pushed(limit),
        (Action::Done { attempt }, Some(Response::Done) | None) => Step::Done(*attempt),
        (Action::Done { attempt }, Some(Response::Over)) => Step::Over(*attempt),
        (Action::Fail(failed), Some(Response::Over)) => Step::Over(failed.attempt),
        (Action::Fail(failed), Some(Response::Failed(_)) | None) => {
            let is_dead = response.map(|response| *response == Response::Failed(State::Dead));
            Step::Failed { attempt: failed.attempt, is_dead }
        }
        (Action::Retry { .. }, Some(Response::Retried(0))) => Step::NotRetried,
        (Action::Retry { .. }, Some(Response::Retried(_)) | None) => Step::Retried,
        (Action::Purge { .. }, Some(Response::Purged(0))) => Step::Gone,
        (Action::Purge { .. }, Some(Response::Purged(_)) | None) => Step::Purged,
        _ => return None,
    })
}
