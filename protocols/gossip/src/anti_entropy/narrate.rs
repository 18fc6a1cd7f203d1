//! Describes a step in one sentence. Comparisons that move no entry are left out.

use alloc::format;
use alloc::string::String;

use synod_engine::{Engine, Input, Scene};

use super::{Entry, Event, Message, Replica, Rules};

/// Longest value that is quoted, in bytes.
const MAX_QUOTED_BYTES: usize = 24;

/// The node's action, or `None` if its table did not change and it mailed nothing.
pub(super) fn describe<R: Rules>(scene: &Scene<'_, Replica<R>>) -> Option<String> {
    let mailed = scene.recipients(|message| matches!(message, Message::Mail(_))).len();
    let peers = if mailed == 1 { "1 peer".into() } else { format!("{mailed} peers") };
    let (before, after) = (scene.before.view(), scene.after.view());
    Some(match (scene.events().next(), scene.input) {
        (Some(Event::Written(_, entry)), _) if mailed > 0 => {
            format!("stored {}, and mailed it to {peers}", name(entry))
        }
        (Some(Event::Written(_, entry)), _) => format!("stored {}", name(entry)),
        (Some(Event::Refused(_, refusal)), _) => format!("refused a write: {refusal}"),
        (Some(Event::Learned(entry)), Input::Message { from, message }) => {
            let learned = scene.events().filter(|event| matches!(event, Event::Learned(_))).count();
            let entries = if learned == 1 { name(entry) } else { format!("{learned} entries") };
            let way = if matches!(message, Message::Mail(_)) { "mail" } else { "anti-entropy" };
            format!("got {entries} from {from} by {way}")
        }
        (Some(Event::Expired(key)), _) => {
            format!("dropped the expired death certificate of {}", key.escape_ascii())
        }
        _ if before.dormant < after.dormant => "kept an expired death certificate dormant".into(),
        _ if before.dormant > after.dormant => "activated a dormant death certificate".into(),
        _ if mailed > 0 => format!("had no receipt from {peers}, and sent the mail again"),
        _ => return None,
    })
}

fn name(entry: &Entry) -> String {
    let key = entry.key.escape_ascii();
    let is_text = |value: &[u8]| value.iter().all(|byte| matches!(byte, b' '..=b'~'));
    match entry.value() {
        None => format!("the deletion of {key}"),
        Some(value) if value.len() <= MAX_QUOTED_BYTES && is_text(value) => {
            format!("{key} = \"{}\"", value.escape_ascii())
        }
        Some(_) => format!("a value of {key}"),
    }
}
