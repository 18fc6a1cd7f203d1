//! The narration of a node's steps, for simulations. Entries are numbered from 0, and outputs from 1.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use synod_engine::{Effect, Engine as _, Input, Narrative, Scene, To};

use crate::{Event, Message, Notice, Order, Request, Standing, Vm};

pub(crate) fn narrate(scene: &Scene<'_, Vm>, narrative: &mut Narrative) {
    let mut clauses = Vec::from_iter(ran(scene));
    clauses.extend(scene.effects.iter().filter_map(|effect| performed(scene, effect)));
    if !clauses.is_empty() {
        narrative.action(scene.node, clauses.join(", and "));
    }
}

/// Describes the progress of the guest.
fn ran(scene: &Scene<'_, Vm>) -> Option<String> {
    let Input::Request { request: Request::Ran(progress), .. } = scene.input else { return None };
    let (position, count) = (progress.position, progress.outputs.len());
    let outputs = (count > 0).then(|| span("output", position.outputs + 1 - count as u64, count));
    let replayed = |count: usize| span("entry", position.entries - count as u64, count);
    match (scene.before.view().standing, outputs) {
        (Standing::Primary { .. }, Some(outputs)) => {
            Some(format!("ran the guest, which produced {outputs}"))
        }
        (Standing::Backup | Standing::Joining, Some(outputs)) => {
            Some(format!("replayed the log up to {outputs} without sending it"))
        }
        (Standing::Backup | Standing::Joining, None) if !progress.entries.is_empty() => {
            Some(format!("replayed {}", replayed(progress.entries.len())))
        }
        _ => None,
    }
}

fn performed(scene: &Scene<'_, Vm>, effect: &Effect<Vm>) -> Option<String> {
    let (to, message) = match effect {
        Effect::Send { message: Message::Notice(notice), .. } => return Some(noticed(notice)),
        Effect::Send { to: To::Node(to), message, .. } => (to, message),
        Effect::Emit { event: Event::Output(_), .. } => {
            return Some("passed an output to its client".into());
        }
        Effect::Emit { event: Event::Order(Order::Replay(entries)), .. } => {
            let Input::Message { message: Message::Log { first, .. }, .. } = scene.input else {
                return None;
            };
            return Some(format!(
                "received and acknowledged {}",
                span("entry", *first, entries.len())
            ));
        }
        _ => return None,
    };
    Some(match message {
        Message::Appoint => format!("appointed {to} as the first primary"),
        Message::Follow(_) => format!("asked {to} to become its backup"),
        Message::Unreachable => format!("asked {to} to take over from an unreachable primary"),
        Message::Replaced => format!("refused {to}, which a newer relay has replaced"),
        Message::TakeOver => format!("asked {to} to take over"),
        Message::Inputs { inputs, .. } if !inputs.is_empty() => format!("passed input on to {to}"),
        Message::Log { first, entries, .. } if !entries.is_empty() => {
            format!("sent {} to {to}", span("entry", *first, entries.len()))
        }
        Message::Outputs { first, outputs, .. } if !outputs.is_empty() => {
            format!("released {}", span("output", first + 1, outputs.len()))
        }
        _ => return None,
    })
}

fn noticed(notice: &Notice) -> String {
    match notice {
        Notice::Protects => "caught up and became the backup".into(),
        Notice::Suspects(peer, why) => format!("gave up on {peer} because {why}"),
        Notice::NoArbiter(_) => "got no answer from the arbiter".into(),
        Notice::Live => "continued as the primary, without a backup".into(),
        Notice::Slowed(backup) => format!("slowed its guest down for {backup}"),
        Notice::Halts(why) => format!("halted because {why}"),
    }
}

/// Names `count` consecutive items: "entry 3", or "entries 3 to 5".
fn span(noun: &str, first: u64, count: usize) -> String {
    let last = first + count as u64 - 1;
    match noun.strip_suffix('y') {
        _ if count == 1 => format!("{noun} {first}"),
        Some(stem) => format!("{stem}ies {first} to {last}"),
        None => format!("{noun}s {first} to {last}"),
    }
}
