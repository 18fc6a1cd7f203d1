//! The narration of a node's steps, for simulations.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use synod_engine::{Effect, Engine as _, Input, Narrative, NodeId, Scene, To};

use crate::{Attempt, Doing, End, Fact, Failure, Message, Node, Order, Running, View};

pub(crate) fn narrate(scene: &Scene<'_, Node>, narrative: &mut Narrative) {
    let mut clauses = match (scene.before.view(), scene.after.view()) {
        (View::Worker(old), View::Worker(new)) => Vec::from_iter(worker(&old, &new)),
        (View::Job { workers: old, .. }, View::Job { workers: new, .. }) => {
            let mut clauses = Vec::from_iter(removals(&old, &new));
            clauses.extend(scene.effects.iter().filter_map(recorded));
            clauses.extend(refusal(scene));
            clauses.extend(adoption(scene, &old, &new));
            clauses.extend(assignments(scene, &old, &new));
            clauses
        }
        _ => unreachable!("a node keeps its role"),
    };
    let Some(last) = clauses.pop() else { return };
    match clauses.is_empty() {
        true => narrative.action(scene.node, last),
        false => narrative.action(scene.node, format_args!("{}, and {last}", clauses.join(", "))),
    }
}

/// The live workers and their running attempts.
type Workers = [(NodeId, Option<Running>)];

fn worker(old: &Doing, new: &Doing) -> Option<String> {
    match (old, new) {
        (Doing::Free, Doing::Running(attempt, _)) => Some(format!("started {}", attempt.task)),
        (Doing::Running(..), Doing::Done(attempt, _)) => Some(format!("finished {}", attempt.task)),
        (Doing::Running(..), Doing::Failed(attempt, Failure::Missing(map))) => {
            Some(format!("gave up {} because the output of {} is gone", attempt.task, map.task))
        }
        (Doing::Running(..), Doing::Failed(attempt, _)) => {
            Some(format!("reported that {} failed", attempt.task))
        }
        (Doing::Running(attempt, _), Doing::Free) => Some(format!("stopped {}", attempt.task)),
        _ => None,
    }
}

fn removals<'a>(old: &'a Workers, new: &'a Workers) -> impl Iterator<Item = String> {
    let removed = old.iter().filter(|(node, _)| new.iter().all(|(other, _)| other != node));
    removed.map(|(node, _)| format!("declared {node} dead"))
}

fn recorded(effect: &Effect<Node>) -> Option<String> {
    let Effect::Persist(fact) = effect else { return None };
    Some(match fact {
        Fact::Begun => "took charge of the job".into(),
        Fact::Done { attempt, .. } => format!("recorded the result of {}", attempt.task),
        Fact::Lost(attempt) => format!("recorded that the output of {} is lost", attempt.task),
        Fact::Failed(attempt, _) => format!("counted a failure of {}", attempt.task),
        Fact::Ended(End::Done) => "completed the job".into(),
        Fact::Ended(End::Failed(attempt, _)) => format!("failed the job at {}", attempt.task),
        Fact::Ended(End::Cancelled) => "cancelled the job".into(),
    })
}

/// Describes a reported result that the coordinator did not accept.
fn refusal(scene: &Scene<'_, Node>) -> Option<String> {
    let Input::Message { from, message: Message::Report(_, Doing::Done(attempt, _)) } = scene.input
    else {
        return None;
    };
    let result = scene.after.tasks()?.result(attempt.task);
    let is_refused = result.is_none_or(|(source, _)| source.attempt != *attempt);
    is_refused.then(|| format!("refused the late result of {} from {from}", attempt.task))
}

/// Describes a reported attempt of an earlier coordinator that this one has taken over.
fn adoption(scene: &Scene<'_, Node>, old: &Workers, new: &Workers) -> Option<String> {
    let Input::Message { from, message: Message::Report(_, Doing::Running(attempt, _)) } =
        scene.input
    else {
        return None;
    };
    let is_adopted = !attempts(old).contains(attempt) && attempts(new).contains(attempt);
    is_adopted.then(|| format!("learned that {from} still runs {}", attempt.task))
}

fn attempts(workers: &Workers) -> Vec<Attempt> {
    workers.iter().filter_map(|(_, running)| Some(running.as_ref()?.attempt)).collect()
}

fn assignments(scene: &Scene<'_, Node>, old: &Workers, new: &Workers) -> Vec<String> {
    let (old, new) = (attempts(old), attempts(new));
    let assignment = |(to, message): (To, &Message)| {
        let (To::Node(to), Message::Order(_, Order::Run(work))) = (to, message) else {
            return None;
        };
        let task = work.attempt.task;
        let is_backup = new.iter().filter(|attempt| attempt.task == task).count() > 1;
        (!old.contains(&work.attempt)).then(|| match is_backup {
            true => format!("gave {to} a backup attempt of the slow {task}"),
            false => format!("assigned {task} to {to}"),
        })
    };
    scene.sent().filter_map(assignment).collect()
}
