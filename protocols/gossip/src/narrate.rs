//! Describes a step in one sentence. Calls that bring nothing new are left out.

use alloc::format;
use alloc::string::String;

use synod_engine::{Engine, Input, Scene};

use crate::{Event, Gossip, Message, Rules};

/// The node's action, or `None` if it neither learned a rumor nor stopped spreading one.
pub(crate) fn describe<R: Rules>(scene: &Scene<'_, Gossip<R>>) -> Option<String> {
    let count = |count| if count == 1 { "a rumor".into() } else { format!("{count} rumors") };
    match scene.input {
        Input::Request { .. } => scene.events().find_map(|event| match event {
            Event::Started { .. } => Some("started a rumor".into()),
            Event::Refused { refusal, .. } => Some(format!("refused to start a rumor: {refusal}")),
            Event::Heard(_) | Event::Forgot(_) => None,
        }),
        Input::Message { from, message } => {
            let heard = scene.events().filter(|event| matches!(event, Event::Heard(_))).count();
            let verb = if matches!(message, Message::Answer { .. }) { "pulled" } else { "heard" };
            (heard > 0).then(|| format!("{verb} {} from {from}", count(heard)))
        }
        Input::Timer(_) => {
            let cooled = scene.before.view().hot - scene.after.view().hot;
            (cooled > 0).then(|| format!("lost interest, and stopped spreading {}", count(cooled)))
        }
        _ => None,
    }
}
