//! The narration of a node's steps, for simulations. Unlike logs, it names keys and values.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use synod_engine::{Effect, Engine, Input, Narrative, NodeId, Scene, To, all};

use crate::{
    Address, Answer, Call, Event, Job, Level, Message, Operation, Outcome, Request, Row, Store,
};

pub(super) fn narrate(scene: &Scene<'_, Store>, narrative: &mut Narrative) {
    let mut clauses = Vec::from_iter(received(scene));
    clauses.extend(asked(scene));
    for effect in scene.effects {
        match effect {
            Effect::StartTask { task, .. } => {
                clauses.extend(task.jobs.iter().filter_map(|(_, job)| stored(job)));
            }
            Effect::Emit { event, .. } => clauses.extend(match event {
                Event::Answered(_, Ok(timed)) => Some(answered(&timed.answer)),
                Event::Answered(_, Err(error)) => {
                    Some(format!("gave the client an error ({error})"))
                }
                Event::Status(..) | Event::Propose(_) => None,
            }),
            _ => {}
        }
    }
    let (old, new) = (&scene.before.cluster.layout.ring, &scene.after.cluster.layout.ring);
    if !old.nodes.keys().eq(new.nodes.keys()) {
        clauses.push(format!("learned that {} hold the data", all(new.nodes.keys().copied())));
    }
    if !clauses.is_empty() {
        narrative.action(scene.node, clauses.join(", and "));
    }
}

/// Describes the input, if it is a call or a reply to one.
fn received(scene: &Scene<'_, Store>) -> Option<String> {
    match scene.input {
        Input::Request { request: Request::Call(timed), .. } => Some(began(&timed.call)),
        Input::Message { from, message: Message::Reply(_, outcome) } => match outcome {
            Outcome::Row(row) => Some(format!("received the copy of {from} ({})", values(row))),
            Outcome::Stored => Some(format!("learned that {from} has the write on its disk")),
            Outcome::Clock(_) => Some(format!("learned which versions {from} has")),
            _ if outcome.unsynced_row().is_some() => {
                Some(format!("received the new version, which {from} has yet to sync"))
            }
            Outcome::Rows(rows, _) if !rows.is_empty() => {
                Some(format!("received {} from {from}", assignments(rows)))
            }
            Outcome::Refused(why) => Some(format!("learned that {from} {why}")),
            _ => None,
        },
        _ => None,
    }
}

fn began(Call { operation, tuning, .. }: &Call) -> String {
    let (w, r) = (level(tuning.w), level(tuning.r));
    match operation {
        Operation::Get(key) => format!("began to read {} with R = {r}", text(key)),
        Operation::Put { key, value: Some(value), .. } => {
            format!("began to write {} = {} with W = {w}", text(key), text(value))
        }
        Operation::Put { key, .. } => format!("began to delete {} with W = {w}", text(key)),
        Operation::Scan { .. } => format!("began a scan with R = {r}"),
    }
}

/// Describes the jobs that the step sent to other nodes. Equal jobs share a clause.
fn asked<E: Engine<Message = Message>>(scene: &Scene<'_, E>) -> impl Iterator<Item = String> {
    let mut groups: Vec<(String, Vec<NodeId>)> = Vec::new();
    for (to, message) in scene.sent() {
        let (To::Node(to), Message::Ask { job, .. }) = (to, message) else { continue };
        let verb = match job {
            Job::Read(_) => "requested the copy of".into(),
            Job::Peek(_) => "requested the versions to replace from".into(),
            Job::Write(..) | Job::WriteHint(..) => "passed the write to".into(),
            Job::Merge(rows) => format!("sent {} to", assignments(rows)),
            Job::Hint(address, row) => format!("sent {} as a hint to", assignment(address, row)),
            _ => continue,
        };
        match groups.iter_mut().find(|(known, _)| *known == verb) {
            Some((_, nodes)) => nodes.push(to),
            None => groups.push((verb, [to].into())),
        }
    }
    groups.into_iter().map(|(verb, nodes)| format!("{verb} {}", all(nodes)))
}

fn stored(job: &Job) -> Option<String> {
    match job {
        Job::Write(address, write) | Job::WriteHint(address, write, _) => {
            Some(match write.content.value() {
                Some(value) => format!("stored {} = {}", text(&address.key), text(value)),
                None => format!("stored the deletion of {}", text(&address.key)),
            })
        }
        Job::Merge(rows) => Some(format!("merged {} into the local copy", assignments(rows))),
        Job::Hint(address, row) => {
            Some(format!("kept {} as a hint for nodes that missed it", assignment(address, row)))
        }
        Job::Unhint(hints) if !hints.is_empty() => Some("removed the delivered hints".into()),
        _ => None,
    }
}

fn answered(answer: &Answer) -> String {
    match &answer.entries[..] {
        [] => "acknowledged the request".into(),
        [entry] => format!("answered {} = {}", text(&entry.key), list(entry.values.iter())),
        entries => format!("answered with {} keys", entries.len()),
    }
}

fn assignments(rows: &[(Address, Row)]) -> String {
    match rows {
        [(address, row)] => assignment(address, row),
        _ => format!("{} rows", rows.len()),
    }
}

fn assignment(address: &Address, row: &Row) -> String {
    format!("{} = {}", text(&address.key), values(row))
}

fn values(row: &Row) -> String {
    list(row.siblings())
}

fn list<'a>(values: impl Iterator<Item = &'a Bytes>) -> String {
    let values: Vec<String> = values.map(text).collect();
    if values.is_empty() { "nothing".into() } else { values.join(" | ") }
}

fn text(bytes: &Bytes) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn level(level: Level) -> String {
    match level {
        Level::Quorum => "quorum".into(),
        Level::All => "all".into(),
        Level::Count(count) => format!("{count}"),
    }
}
